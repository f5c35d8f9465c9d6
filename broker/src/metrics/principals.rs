//! Connections and traffic of each principal, for the dashboard. They are not exported as metrics,
//! because each principal would add time series.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{Bounded, PeerClients, PrincipalCounters, Text};

/// Principals with a meter of their own. [`PeerClients`] has room for these and for [`OTHERS`].
const LISTED_MAX: usize = 2_047;
// Compiles only if the message has exactly that much room.
const _: fn(PeerClients) -> Bounded<PrincipalCounters, { LISTED_MAX + 1 }> = |all| all.principals;
/// The name of the meter that all further principals share.
const OTHERS: &str = "";
/// How long an unused meter stays. Gateways read the list several times within it.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The least time between two searches for unused meters.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The counters of one principal.
#[derive(Debug, Default)]
pub(crate) struct PrincipalMeter {
    connections: AtomicU64,
    streams: AtomicU64,
    pub(crate) requests: AtomicU64,
    pub(crate) published: AtomicU64,
    pub(crate) delivered: AtomicU64,
}

/// How a client is connected.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ClientTransport {
    Quic,
    /// An event stream or a WebSocket.
    Http,
}

/// Counts as an open connection until it is dropped.
#[derive(Debug)]
pub(crate) struct MeteredConnection(Arc<PrincipalMeter>, ClientTransport);

impl MeteredConnection {
    pub(crate) fn new(meter: Arc<PrincipalMeter>, transport: ClientTransport) -> Self {
        let connection = Self(meter, transport);
        connection.open().fetch_add(1, Ordering::Relaxed);
        connection
    }

    fn open(&self) -> &AtomicU64 {
        match self.1 {
            ClientTransport::Quic => &self.0.connections,
            ClientTransport::Http => &self.0.streams,
        }
    }
}

impl Drop for MeteredConnection {
    fn drop(&mut self) {
        self.open().fetch_sub(1, Ordering::Relaxed);
    }
}

/// The meters of all principals. Each method takes the monotonic time.
#[derive(Debug, Default)]
pub(crate) struct PrincipalMeters(Mutex<MeterList>);

#[derive(Debug, Default)]
struct MeterList {
    /// Each meter with the time at which it was last known to be in use.
    meters: BTreeMap<String, (Arc<PrincipalMeter>, Duration)>,
    swept: Duration,
}

impl MeterList {
    fn sweep(&mut self, now: Duration) {
        if now < self.swept + SWEEP_INTERVAL {
            return;
        }
        self.swept = now;
        self.meters.retain(|_, (meter, used)| {
            if Arc::strong_count(meter) > 1 {
                *used = now;
            }
            now < *used + IDLE_MAX
        });
    }
}

impl PrincipalMeters {
    /// The meter of a principal such as `client/billing`.
    pub(crate) fn of(&self, principal: &str, now: Duration) -> Arc<PrincipalMeter> {
        let mut list = self.0.lock();
        if let Some((meter, used)) = list.meters.get_mut(principal) {
            *used = now;
            return Arc::clone(meter);
        }
        list.sweep(now);
        let has_room = list.meters.len() < LISTED_MAX;
        let name = if has_room { principal } else { OTHERS };
        let (meter, used) = list.meters.entry(name.to_owned()).or_default();
        *used = now;
        Arc::clone(meter)
    }

    pub(crate) fn report(&self, now: Duration) -> PeerClients {
        let mut list = self.0.lock();
        list.sweep(now);
        let principals = list
            .meters
            .iter()
            .map(|(name, (meter, _))| PrincipalCounters {
                principal: Text::clipped(name),
                connections: meter.connections.load(Ordering::Relaxed),
                streams: meter.streams.load(Ordering::Relaxed),
                requests: meter.requests.load(Ordering::Relaxed),
                published: meter.published.load(Ordering::Relaxed),
                delivered: meter.delivered.load(Ordering::Relaxed),
            });
        PeerClients {
            principals: Bounded::clipped(principals),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_is_listed_until_a_minute_after_it_has_left() {
        let meters = PrincipalMeters::default();
        let open = |seconds| {
            let listed = meters.report(Duration::from_secs(seconds)).principals;
            listed.first().map(|own| (own.connections, own.streams))
        };
        let meter = || meters.of("client/a", Duration::ZERO);
        let quic = MeteredConnection::new(meter(), ClientTransport::Quic);
        let http = MeteredConnection::new(meter(), ClientTransport::Http);
        assert_eq!(open(100), Some((1, 1)));
        drop(quic);
        assert_eq!(open(200), Some((0, 1)));
        drop(http);
        assert_eq!((open(259), open(260)), (Some((0, 0)), None));
    }

    #[test]
    fn principals_beyond_the_limit_share_one_meter() {
        let meters = PrincipalMeters::default();
        for number in 0..LISTED_MAX + 2 {
            let meter = meters.of(&format!("client/{number}"), Duration::ZERO);
            meter.requests.fetch_add(1, Ordering::Relaxed);
        }
        let listed = meters.report(Duration::ZERO).principals;
        assert_eq!(listed.len(), LISTED_MAX + 1);
        assert_eq!((listed[0].principal.as_str(), listed[0].requests), ("", 2));
    }
}
