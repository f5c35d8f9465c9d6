//! The open connections of a broker and of its gateway, and what they do during one second.
//!
//! Connections only keep sums. A measurement reads them twice, so it costs nothing until an
//! operator asks.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::waits::{CAUSES, ClientWaits, PublishWaits, WaitCause, WaitSum};

/// How long a measurement takes.
pub const MEASURED_TIME: Duration = Duration::from_secs(1);
/// Every publish waits a little. A connection is said to wait if its mean waits add up to this. No
/// wait for a quota or for fairness is usual, so for these the time in a second counts.
const WAITED_MIN: Duration = Duration::from_millis(100);
/// Further measurements wait, because each holds about 200 bytes for each connection.
const MEASUREMENTS_MAX: usize = 16;

/// A connection of some transport.
pub trait ListedConnection: Send + Sync {
    /// `None` until the client has authenticated.
    fn names(&self) -> Option<ClientNames>;

    /// The sums since the connection was opened.
    fn traffic(&self) -> ClientTraffic;

    /// Its waits.
    fn waits(&self) -> &ClientWaits;
}

/// Who is at the other end of a connection.
#[derive(Clone, Debug)]
pub struct ClientNames {
    /// `quic` or `http`.
    pub transport: &'static str,
    /// The authenticated principal.
    pub principal: String,
    /// The name that the program has given itself.
    pub client_id: String,
    /// The name and version of its library.
    pub version: String,
    /// Its address now.
    pub address: SocketAddr,
}

/// Bytes of a connection, as the broker sees them.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClientTraffic {
    /// Bytes from the client.
    pub received: u64,
    /// Bytes to the client.
    pub sent: u64,
    /// `None` if the transport does not measure it.
    pub round_trip: Option<Duration>,
}

/// One connection during a measurement.
#[derive(Clone, Debug)]
pub struct MeasuredClient {
    /// Who it is.
    pub names: ClientNames,
    /// The time since it was opened.
    pub age: Duration,
    /// Its bytes per second.
    pub rates: ClientTraffic,
    /// Of the causes with unusual waits, the one with the most time, and its mean wait.
    pub waits_for: Option<(WaitCause, Duration)>,
}

/// The result of a measurement.
#[derive(Debug)]
pub struct MeasuredClients {
    /// The connections that were open at its end, the oldest first.
    pub clients: Vec<MeasuredClient>,
    /// The time per second that all publishes have waited.
    pub publish_waits: Vec<(WaitCause, Duration)>,
}

#[derive(Clone)]
struct RegisteredConnection {
    opened: Duration,
    connection: Arc<dyn ListedConnection>,
}

#[derive(Default)]
struct OpenConnections {
    next_number: u64,
    by_number: BTreeMap<u64, RegisteredConnection>,
}

/// The connections of one broker. Clones share them.
#[derive(Clone)]
pub struct ClientRegistry {
    open: Arc<Mutex<OpenConnections>>,
    measurements: Arc<Semaphore>,
    waits: PublishWaits,
}

impl Default for ClientRegistry {
    fn default() -> Self {
        Self {
            open: Arc::default(),
            measurements: Arc::new(Semaphore::new(MEASUREMENTS_MAX)),
            waits: PublishWaits::default(),
        }
    }
}

impl fmt::Debug for ClientRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientRegistry").finish_non_exhaustive()
    }
}

impl ClientRegistry {
    /// The waits of all publishes.
    #[must_use]
    pub const fn waits(&self) -> &PublishWaits {
        &self.waits
    }

    /// Lists a connection until the result is dropped.
    pub fn add(&self, connection: Arc<dyn ListedConnection>) -> ClientRegistration {
        let opened = self.waits.now();
        let mut open = self.open.lock();
        let number = open.next_number;

        open.next_number += 1;
        open.by_number
            .insert(number, RegisteredConnection { opened, connection });
        ClientRegistration {
            open: Arc::clone(&self.open),
            number,
        }
    }

    /// Watches all connections for [`MEASURED_TIME`]. Cancel-safe.
    pub async fn measure(&self) -> MeasuredClients {
        let _turn = self.measurements.acquire().await;
        let began = self.waits.now();
        let all_before = self.waits.times();
        let before: BTreeMap<_, _> = self
            .snapshot()
            .map(|(number, open)| (number, open.sums(began)))
            .collect();

        tokio::time::sleep(MEASURED_TIME).await;

        let now = self.waits.now();
        let took = now.saturating_sub(began).max(MEASURED_TIME);
        let all = self.waits.times() - all_before;
        let clients = self.snapshot().filter_map(|(number, open)| {
            open.since(before.get(&number).copied().unwrap_or_default(), took, now)
        });
        MeasuredClients {
            clients: clients.collect(),
            publish_waits: WaitCause::ALL
                .map(|cause| (cause, all[cause].div_f64(took.as_secs_f64())))
                .into(),
        }
    }

    /// A copy, so that new connections do not wait while the others are read.
    fn snapshot(&self) -> impl Iterator<Item = (u64, RegisteredConnection)> {
        self.open.lock().by_number.clone().into_iter()
    }
}

impl RegisteredConnection {
    fn sums(&self, now: Duration) -> (ClientTraffic, [WaitSum; CAUSES]) {
        let connection = &self.connection;
        (connection.traffic(), connection.waits().sums(now))
    }

    fn since(
        &self,
        (traffic_before, waits_before): (ClientTraffic, [WaitSum; CAUSES]),
        took: Duration,
        now: Duration,
    ) -> Option<MeasuredClient> {
        let (traffic, waits) = self.sums(now);
        let rate = |bytes: u64| {
            u64::try_from(u128::from(bytes) * 1_000 / took.as_millis()).unwrap_or(u64::MAX)
        };

        Some(MeasuredClient {
            names: self.connection.names()?,
            age: now.saturating_sub(self.opened),
            rates: ClientTraffic {
                received: rate(traffic.received.saturating_sub(traffic_before.received)),
                sent: rate(traffic.sent.saturating_sub(traffic_before.sent)),
                round_trip: traffic.round_trip,
            },
            waits_for: unusual_wait(waits_before, waits),
        })
    }
}

/// The cause with the most time and its mean wait, if the waits between two sums are unusual.
fn unusual_wait(
    before: [WaitSum; CAUSES],
    after: [WaitSum; CAUSES],
) -> Option<(WaitCause, Duration)> {
    let sums = WaitCause::ALL
        .into_iter()
        .zip(before.into_iter().zip(after));
    let causes = sums.map(|(cause, (before, after))| {
        let waited = after.waited.saturating_sub(before.waited);
        let begun = after.begun.wrapping_sub(before.begun);
        (
            cause,
            waited,
            waited / begun.saturating_add(before.waiting).max(1),
        )
    });

    // A batch meets the causes one after another.
    let is_slow = causes.clone().map(|(.., mean)| mean).sum::<Duration>() >= WAITED_MIN;
    let unusual = causes.filter(|(cause, waited, _)| {
        let is_limit = matches!(cause, WaitCause::Quota | WaitCause::Fairness);
        is_slow || (is_limit && *waited >= WAITED_MIN)
    });
    let (cause, _, mean) = unusual.max_by_key(|(_, waited, _)| *waited)?;
    Some((cause, mean))
}

/// Keeps a connection in the list.
#[must_use = "the connection is listed until this is dropped"]
pub struct ClientRegistration {
    open: Arc<Mutex<OpenConnections>>,
    number: u64,
}

impl fmt::Debug for ClientRegistration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientRegistration").finish_non_exhaustive()
    }
}

impl Drop for ClientRegistration {
    fn drop(&mut self) {
        // The connection is dropped after the lock.
        let _removed = self.open.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;
    use crate::waits::WaitScope;

    /// Receives a byte each millisecond.
    struct SteadyConnection(PublishWaits, ClientWaits);

    impl ListedConnection for SteadyConnection {
        fn names(&self) -> Option<ClientNames> {
            Some(ClientNames {
                transport: "quic",
                principal: "client/a".to_owned(),
                client_id: String::new(),
                version: String::new(),
                address: ([127, 0, 0, 1], 1).into(),
            })
        }

        fn traffic(&self) -> ClientTraffic {
            ClientTraffic {
                received: self.0.now().as_millis().try_into().unwrap(),
                ..ClientTraffic::default()
            }
        }

        fn waits(&self) -> &ClientWaits {
            &self.1
        }
    }

    #[tokio::test(start_paused = true)]
    async fn measurement_has_only_its_own_second() {
        let registry = ClientRegistry::default();
        let waits = registry.waits().of_new_client();
        let connection = SteadyConnection(registry.waits().clone(), waits.clone());
        let listed = registry.add(Arc::new(connection));

        for (cause, batches, millis, is_listed) in [
            (WaitCause::Disk, 1, 100, true),
            (WaitCause::Disk, 1, 99, false),
            (WaitCause::Follower, 300, 99, false),
            (WaitCause::Follower, 300, 100, true),
            (WaitCause::Quota, 10, 10, true),
            (WaitCause::Quota, 9, 11, false),
        ] {
            let time = Duration::from_millis(millis);
            let waiting = (0..batches).map(|_| async {
                drop(waits.begin(WaitScope::Publish, cause));
                let _wait = waits.resume(WaitScope::Connection, cause);
                tokio::time::sleep(time).await;
            });
            let (measured, _) = tokio::join!(biased; registry.measure(), join_all(waiting));

            let expected = is_listed.then_some((cause, time));
            assert_eq!(measured.clients[0].waits_for, expected);
            assert_eq!(measured.clients[0].rates.received, 1_000);
        }

        drop(listed);
        assert!(registry.measure().await.clients.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn measurement_beyond_the_limit_waits() {
        for (count, rounds) in [(MEASUREMENTS_MAX, 1), (MEASUREMENTS_MAX + 1, 2)] {
            let registry = ClientRegistry::default();
            join_all((0..count).map(|_| registry.measure())).await;
            assert_eq!(registry.waits().now(), rounds * MEASURED_TIME);
        }
    }
}
