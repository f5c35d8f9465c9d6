//! Throttles one stream: decides when its next bytes may pass, and which `Throttled` notices its
//! client gets meanwhile.

use std::sync::Arc;
use std::time::Duration;

use quorate_net::waits::{ClientWaits, CountedWait, WaitCause, WaitScope};
use quorate_protocol::internal::millis_u32;
use quorate_protocol::{Text, Throttled};

use crate::auth::Principal;
use crate::metrics::PrincipalMeter;
use crate::quotas::fairness::StreamShare;
use crate::quotas::pacer::QueueNumber;
use crate::quotas::table::Direction;
use crate::quotas::usage::{QuotaTraffic, Quotas, count_bytes, limited_name};

/// A stream that waits asks again after this time at the latest, and so follows a change of the
/// quotas.
const DELAY_MAX: Duration = Duration::from_millis(250);
/// A notice covers this much more than the delay, so that the next one arrives before it expires.
const NOTICE_MARGIN: Duration = Duration::from_millis(250);
/// A page holds at most this fraction of one second's bytes, so that the streams of a quota
/// interleave finely.
const PAGES_PER_SECOND: u64 = 10;

/// The bytes must wait.
#[derive(Debug)]
pub struct Delay {
    /// When to ask again.
    pub time: Duration,
    /// The frame to send to the client first, if one is due.
    pub notice: Option<Throttled>,
}

/// Applies the quota of a principal to one stream. Dropping it gives up its place in the queue.
#[derive(Debug)]
pub struct Throttle {
    quotas: Arc<Quotas>,
    /// `None`: no quota applies, whatever the table says.
    principal: Option<Arc<str>>,
    meter: Option<Arc<PrincipalMeter>>,
    direction: Direction,
    /// Whether delays come with notices, which only the streams of QUIC can carry.
    notifies: bool,
    /// The version of the table in which `traffic` was looked up.
    version: u64,
    traffic: Option<Arc<QuotaTraffic>>,
    queued: Option<QueueNumber>,
    share: Option<Box<StreamShare>>,
    /// The end of the delay that was reported to the client.
    noticed_until: Duration,
    waits: Option<ClientWaits>,
    wait: Option<CountedWait>,
}

impl Throttle {
    /// The throttle of a stream. Without a principal it delays nothing. `notifies`: delays come
    /// with notices.
    #[must_use]
    pub fn new(
        quotas: &Arc<Quotas>,
        principal: Option<&Principal>,
        direction: Direction,
        notifies: bool,
    ) -> Self {
        let name = principal.and_then(limited_name);
        Self {
            quotas: Arc::clone(quotas),
            meter: name.as_ref().map(|name| quotas.meter(name)),
            principal: name.map(Arc::from),
            direction,
            notifies,
            version: 0,
            traffic: None,
            queued: None,
            share: None,
            noticed_until: Duration::ZERO,
            waits: None,
            wait: None,
        }
    }

    /// Counts its delays as waits of a connection.
    pub(crate) fn counted_in(mut self, waits: &ClientWaits) -> Self {
        self.waits = Some(waits.clone());
        self
    }

    /// Another throttle of the same stream, for a task of its own; `None` if it has no principal.
    pub(crate) fn fork(&mut self) -> Option<Self> {
        self.follow_table();
        Some(Self {
            meter: Some(self.meter.clone()?),
            traffic: self.traffic.clone(),
            quotas: Arc::clone(&self.quotas),
            principal: self.principal.clone(),
            queued: None,
            share: None,
            waits: self.waits.clone(),
            wait: None,
            ..*self
        })
    }

    /// Requests permission to send `bytes`. `None`: they are counted and may pass. After a delay
    /// the caller asks again for the same bytes, which keep their place in the queue.
    #[inline]
    pub fn poll(&mut self, bytes: u64) -> Option<Delay> {
        self.follow_table();
        let is_paced = self.share.as_ref().is_some_and(|share| share.is_paced());
        if bytes > 0
            && (self.traffic.is_some() || is_paced)
            && let Some(delay) = self.poll_pacers(bytes)
        {
            return Some(delay);
        }

        self.wait = None;
        if let Some(meter) = &self.meter {
            count_bytes(meter, self.direction, bytes);
        }
        None
    }

    /// The bytes wait for the quota first, and then for the share of their identity.
    fn poll_pacers(&mut self, bytes: u64) -> Option<Delay> {
        let now = self.quotas.clock.monotonic();
        let is_past_quota = self.share.as_ref().is_some_and(|share| share.is_queued());
        if let Some(traffic) = self.traffic.as_ref().filter(|_| !is_past_quota) {
            let mut pacer = traffic.pacer.lock();
            let wait = pacer.take_turn(now, bytes, &mut self.queued, &traffic.throttled);
            let rate = pacer.rate();
            drop(pacer);
            if let Some(wait) = wait {
                let quota = Arc::clone(&traffic.quota);
                self.count_wait(WaitCause::Quota);
                return Some(self.delay(now, wait, &quota, rate));
            }
            traffic.count(now, bytes);
        }
        let share = self.share.as_mut().filter(|share| share.is_paced())?;
        let (wait, rate) = share.wait(now, bytes)?;
        self.count_wait(WaitCause::Fairness);
        Some(self.delay(now, wait, "", rate))
    }

    fn count_wait(&mut self, cause: WaitCause) {
        let scope = match self.direction {
            Direction::Publish => WaitScope::Publish,
            Direction::Deliver => WaitScope::Connection,
        };
        self.wait = self.waits.as_ref().map(|waits| waits.begin(scope, cause));
    }

    fn delay(&mut self, now: Duration, wait: Duration, quota: &str, rate: u64) -> Delay {
        let time = wait.min(DELAY_MAX);
        let is_due = self.notifies && now + time + NOTICE_MARGIN / 2 > self.noticed_until;
        let notice = is_due.then(|| {
            self.noticed_until = now + time + NOTICE_MARGIN;
            Throttled {
                quota: Text::clipped(quota),
                rate,
                wait_ms: millis_u32(time + NOTICE_MARGIN),
            }
        });
        Delay { time, notice }
    }

    /// Makes the batches of a producer stream also wait for the share of their identity.
    pub(crate) fn with_share(mut self, share: StreamShare) -> Self {
        self.share = Some(Box::new(share));
        self
    }

    /// Notes a batch that was acknowledged `took` after it passed the throttle.
    pub(crate) fn note_ack(&mut self, now: Duration, bytes: u64, took: Duration) {
        if let Some(share) = &mut self.share {
            share.note_ack(now, bytes, took);
        }
    }

    /// Maximum number of bytes to read per poll.
    #[inline]
    pub(crate) fn page_bytes_max(&mut self) -> u64 {
        self.follow_table();
        let traffic = self.traffic.as_ref();
        match traffic.map_or(0, |traffic| traffic.pacer.lock().rate()) {
            0 => u64::MAX,
            rate => rate.div_ceil(PAGES_PER_SECOND),
        }
    }

    /// Gives up the place in the queue: the bytes will not be sent.
    pub(crate) fn cancel(&mut self) {
        self.wait = None;
        if let Some(share) = &mut self.share {
            share.cancel();
        }
        if let Some((number, traffic)) = self.queued.take().zip(self.traffic.as_ref()) {
            traffic.pacer.lock().cancel(number);
        }
    }

    #[inline]
    fn follow_table(&mut self) {
        let version = self.quotas.version();
        if version != self.version {
            self.look_up(version);
        }
    }

    #[cold]
    fn look_up(&mut self, version: u64) {
        self.version = version;
        let principal = self.principal.as_ref();
        let traffic = principal.and_then(|name| self.quotas.traffic(name, self.direction));
        if traffic.as_ref().map(Arc::as_ptr) != self.traffic.as_ref().map(Arc::as_ptr) {
            self.cancel();
            self.traffic = traffic;
        }
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.cancel();
    }
}
