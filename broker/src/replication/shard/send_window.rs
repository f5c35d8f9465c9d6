//! The send window for one other broker: how many bytes of appends may be in flight to it.
//!
//! All groups of a shard share one ordered lane to that broker, so the answer to an append shows
//! that all earlier ones have arrived. The limit follows from the time that answers take: it grows
//! while they come in time, and shrinks while appends wait in a queue. A slow link is therefore
//! kept full, and a small append waits behind less than a second of large ones, or two batches if
//! these take longer.
//!
//! The normal latency is measured on appends that had no queue before them, so a slow disk or a
//! long round trip does not count as a slow link. A limit that is not used falls back, because the
//! link may have changed.

/// Ticks that an append may wait in queues before the window shrinks. A quarter of a second, at the
/// default tick.
const QUEUE_TICKS: u64 = 5;
/// Up to so many ticks in queues, the limit doubles with each round trip. Beyond them it grows
/// slowly, because its effect shows only a round trip later.
const SHORT_QUEUE_TICKS: u64 = 2;
/// An append that arrives during a flush waits for two, so the base latency is allowed twice, up to
/// so many ticks. A longer one is usually the time of one large batch on the link.
const FLUSH_TICKS_MAX: u64 = 10;
/// Ticks after which a limit that was not used falls back.
const UNUSED_TICKS: u64 = 20;

/// The range of the limit, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct WindowBounds {
    /// The limit of a new connection, and the lowest one.
    pub(super) min: usize,
    /// What an unused limit falls back to, because the link may have become slower.
    pub(super) unused: usize,
    /// What the lane holds without dropping messages.
    pub(super) max: usize,
}

/// An append's place in the lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LanePosition {
    /// The bytes of this append and of all earlier ones.
    end: u64,
    /// The tick at which it was sent.
    sent_at: u64,
    /// Hardly anything was in flight before it, so its latency has no time in a queue.
    is_unqueued: bool,
}

/// Answers that a follower has given.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answered {
    /// The newest append that was answered.
    pub(super) position: LanePosition,
    /// The bytes that the follower has stored. Only these were answered after a flush, so only they
    /// change the limit.
    pub(super) stored_bytes: usize,
}

/// Times are in ticks.
#[derive(Debug)]
pub(super) struct SendWindow {
    bounds: WindowBounds,
    limit: usize,
    sent: u64,
    arrived: u64,
    /// The value of `sent` after the last large append.
    large_end: u64,
    /// Bytes that were granted in this tick, and whose entries are still being read.
    reserved: usize,
    /// The latency without queues: the round trip, one append on the link, and the flush.
    base_latency: u64,
    /// The most bytes in flight since the limit was last compared with them.
    peak: usize,
}

impl SendWindow {
    pub(super) const fn new(bounds: WindowBounds) -> Self {
        Self {
            bounds,
            limit: bounds.min,
            sent: 0,
            arrived: 0,
            large_end: 0,
            reserved: 0,
            base_latency: 0,
            peak: 0,
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        usize::try_from(self.sent - self.arrived).expect("the bytes in flight are in memory")
    }

    /// The size of a large append. Some are on the link while the follower flushes another.
    pub(super) fn append_bytes(&self) -> usize {
        (self.limit / 4).max(self.bounds.min / 2)
    }

    /// Whether the lane can take another append.
    pub(super) fn has_capacity(&self) -> bool {
        self.in_flight() < self.bounds.max
    }

    /// Whether a large append may be sent. One always may, so that small ones cannot take the whole
    /// link.
    pub(super) fn admits_large(&self) -> bool {
        let is_only = self.large_end <= self.arrived && self.reserved == 0;
        self.has_capacity() && (is_only || self.in_flight() + self.reserved < self.limit)
    }

    /// Whether a small append may be sent. Those have room of their own beyond the limit.
    pub(super) fn admits_small(&self) -> bool {
        self.has_capacity() && self.in_flight() + self.reserved < 2 * self.limit
    }

    pub(super) const fn reserve(&mut self, bytes: usize) {
        self.reserved += bytes;
    }

    /// Ends a reservation, unless a tick has done so.
    pub(super) const fn unreserve(&mut self, bytes: usize) {
        self.reserved = self.reserved.saturating_sub(bytes);
    }

    pub(super) fn send(&mut self, bytes: usize, is_large: bool, now: u64) -> LanePosition {
        let is_unqueued = self.in_flight() < self.bounds.min;
        self.sent += bytes as u64;
        if is_large {
            self.large_end = self.sent;
        }
        self.peak = self.peak.max(self.in_flight());
        LanePosition {
            end: self.sent,
            sent_at: now,
            is_unqueued,
        }
    }

    pub(super) fn arrive(&mut self, answered: Answered, now: u64) {
        let (position, bytes) = (answered.position, answered.stored_bytes);
        assert!(position.end <= self.sent, "only what was sent arrives");
        self.arrived = self.arrived.max(position.end);
        if bytes == 0 {
            return;
        }
        let latency = now - position.sent_at;
        // A slow disk makes the limit fall until appends are unqueued, and then raises this.
        if position.is_unqueued || latency < self.base_latency {
            self.base_latency = latency;
        }
        let queued = latency - self.base_latency;
        // One batch can be larger than the whole window, and take seconds on the link.
        let is_quick = self.base_latency <= FLUSH_TICKS_MAX;
        let growth = bytes.min(if is_quick {
            self.limit
        } else {
            self.append_bytes()
        });
        let limit = if queued > self.base_latency.min(FLUSH_TICKS_MAX) + QUEUE_TICKS {
            self.limit.saturating_sub(bytes / 2)
        } else if queued > SHORT_QUEUE_TICKS {
            self.limit + growth / 4
        } else {
            self.limit + growth
        };
        self.limit = limit.clamp(self.bounds.min, self.bounds.max);
    }

    /// The connection has ended: nothing is in flight, and the next one may be slower.
    pub(super) const fn restart(&mut self) {
        self.arrived = self.sent;
        self.limit = self.bounds.min;
    }

    pub(super) fn tick(&mut self, bounds: WindowBounds, now: u64) {
        self.bounds = bounds;
        self.reserved = 0;
        if now.is_multiple_of(UNUSED_TICKS) {
            self.limit = self.limit.min(bounds.unused.max(2 * self.peak));
            self.peak = self.in_flight();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const KB: usize = 1_000;
    const BOUNDS: WindowBounds = WindowBounds {
        min: 128 * KB,
        unused: 2_000 * KB,
        max: 22_000 * KB,
    };
    const TICK_MS: u64 = 50;

    /// A sender that always has more, on a link with a rate, and a fixed delay after it.
    struct Transfer {
        window: SendWindow,
        /// No append is smaller.
        batch_bytes: usize,
        now_ms: u64,
        link_free_ms: u64,
        answers: VecDeque<(u64, Answered)>,
    }

    impl Transfer {
        fn new() -> Self {
            Self {
                window: SendWindow::new(BOUNDS),
                batch_bytes: 1,
                now_ms: 0,
                link_free_ms: 0,
                answers: VecDeque::new(),
            }
        }

        /// Returns the share of the link that was used in a minute, and the longest queue in ms.
        fn run(&mut self, kb_per_ms: usize, delay_ms: u64) -> (f64, u64) {
            let (mut stored, mut longest) = (0, 0);
            for _ in 0..60_000 {
                self.now_ms += 1;
                let tick = self.now_ms / TICK_MS;
                if self.now_ms.is_multiple_of(TICK_MS) {
                    self.window.tick(BOUNDS, tick);
                }
                while let Some((_, answered)) =
                    self.answers.pop_front_if(|due| due.0 <= self.now_ms)
                {
                    stored += answered.stored_bytes;
                    self.window.arrive(answered, tick);
                }
                while self.window.admits_large() {
                    let stored_bytes = self
                        .window
                        .append_bytes()
                        .clamp(self.batch_bytes, 1_000 * KB);
                    let position = self.window.send(stored_bytes, true, tick);
                    let on_link_ms = stored_bytes.div_ceil(kb_per_ms * KB) as u64;
                    self.link_free_ms = self.link_free_ms.max(self.now_ms) + on_link_ms;
                    longest = longest.max(self.link_free_ms - self.now_ms);
                    let answered = Answered {
                        position,
                        stored_bytes,
                    };
                    self.answers
                        .push_back((self.link_free_ms + delay_ms, answered));
                }
            }
            let kb = |bytes: usize| f64::from(u32::try_from(bytes / KB).unwrap());
            (kb(stored) / kb(60_000 * kb_per_ms * KB), longest)
        }
    }

    #[test]
    fn link_is_full_and_its_queue_short() {
        for kb_per_ms in [1, 5, 12, 100] {
            for delay_ms in [1, 20, 100] {
                let (share, queue_ms) = Transfer::new().run(kb_per_ms, delay_ms);
                let case = format!("{kb_per_ms} MB/s, {delay_ms} ms: {share}, {queue_ms} ms");
                assert!(share > 0.95 && queue_ms < 1_000, "{case}");
            }
        }
    }

    #[test]
    fn large_batches_are_queued_two_at_a_time() {
        let mut transfer = Transfer::new();
        transfer.batch_bytes = 1_000 * KB;
        let (share, queue_ms) = transfer.run(1, 20);
        assert!(share > 0.95 && queue_ms <= 2_000, "{share}, {queue_ms} ms");
    }

    #[test]
    fn link_stays_full_when_flushes_become_slow() {
        let mut transfer = Transfer::new();
        transfer.run(5, 1);
        let (share, _) = transfer.run(5, 900);
        assert!(share > 0.75, "{share}");
    }

    #[test]
    fn queue_becomes_short_when_the_link_becomes_slow() {
        let mut transfer = Transfer::new();
        transfer.run(100, 1);
        transfer.run(1, 1);
        let (share, queue_ms) = transfer.run(1, 1);
        assert!(share > 0.95 && queue_ms < 1_000, "{share}, {queue_ms} ms");
    }

    #[test]
    fn nothing_is_admitted_beyond_the_capacity() {
        let mut window = SendWindow::new(BOUNDS);
        window.limit = BOUNDS.max;
        window.send(BOUNDS.max - 1, false, 0);
        assert!(window.admits_small() && window.admits_large());
        window.send(1, false, 0);
        assert!(!window.admits_small() && !window.admits_large());
        window.restart();
        assert_eq!((window.in_flight(), window.limit), (0, BOUNDS.min));
    }

    #[test]
    fn neither_size_of_append_shuts_out_the_other() {
        let mut window = SendWindow::new(BOUNDS);
        window.send(BOUNDS.min, true, 0);
        assert!(window.admits_small() && !window.admits_large());
        let mut window = SendWindow::new(BOUNDS);
        window.send(2 * BOUNDS.min, false, 0);
        assert!(!window.admits_small() && window.admits_large());
    }

    #[test]
    fn unused_limit_falls_back() {
        let mut window = SendWindow::new(BOUNDS);
        window.limit = BOUNDS.max;
        window.tick(BOUNDS, UNUSED_TICKS - 1);
        assert_eq!(window.limit, BOUNDS.max);
        window.tick(BOUNDS, UNUSED_TICKS);
        assert_eq!(window.limit, BOUNDS.unused);
    }
}
