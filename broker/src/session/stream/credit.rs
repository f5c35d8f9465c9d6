//! Credit: how many bytes a producer may still send, and a subscriber may still be sent. No I/O.
//!
//! All counts are totals since the stream was opened and never decrease, so a lost or repeated
//! grant does no harm. A producer's credit reserves no memory: a batch is counted when it
//! arrives. The credit only shrinks when memory is short, so that fewer batches are sent in vain.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::Credit;

/// The smallest window of a producer stream.
pub(crate) const WINDOW_BYTES_MIN: u64 = 64 * 1024;
/// A window is at most the memory that is left for producers, divided by this.
const ROOM_PART: u64 = 16;

/// A producer began a frame without credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CreditExceeded;

/// The credit of one producer stream.
#[derive(Debug)]
pub(crate) struct ProducerCredit {
    granted: u64,
    received: u64,
    /// Bytes of frames that were settled or discarded.
    settled: u64,
}

impl ProducerCredit {
    /// A producer that may send `window` bytes before one of its batches is settled.
    pub(crate) fn new(window: u64) -> Self {
        Self {
            granted: window,
            received: 0,
            settled: 0,
        }
    }

    /// Deducts one received frame. A frame may begin while any credit is left, and may exceed it.
    pub(crate) fn receive(&mut self, bytes: u64) -> Result<(), CreditExceeded> {
        if self.received >= self.granted {
            return Err(CreditExceeded);
        }
        self.received = self.received.saturating_add(bytes);
        Ok(())
    }

    /// Returns the credit of a settled or discarded frame, so that the producer may have `window`
    /// bytes in flight.
    pub(crate) fn settle(&mut self, bytes: u64, window: u64) {
        self.settled = self.settled.saturating_add(bytes);
        self.granted = self.granted.max(self.settled.saturating_add(window));
    }

    /// The total grant to announce.
    pub(crate) fn granted(&self) -> Credit {
        Credit::new(self.granted)
    }
}

/// What to do with a slow subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SlowAction {
    /// Wait for credit, then continue at the same offset.
    Pause,
    /// Wait for credit, then skip to the newest records and report the gap.
    SkipToLatest,
    /// End the subscription.
    Disconnect,
}

/// The credit of one subscriber.
#[derive(Debug)]
pub(crate) struct SubscriberCredit {
    bytes: u64,
    records: u64,
    sent_bytes: u64,
    sent_records: u64,
}

impl SubscriberCredit {
    /// A subscriber with `bytes` of credit and no limit on records.
    pub(crate) fn new(bytes: Credit) -> Self {
        Self {
            bytes: bytes.get(),
            records: u64::MAX,
            sent_bytes: 0,
            sent_records: 0,
        }
    }

    /// Applies a grant. Totals never decrease, except that the first record grant replaces "no
    /// limit".
    pub(crate) fn raise(&mut self, bytes: Credit, records: Credit) {
        self.bytes = self.bytes.max(bytes.get());
        self.records = match self.records {
            u64::MAX => records.get(),
            granted => granted.max(records.get()),
        };
    }

    /// Bytes that may still be sent; 0 also if the record credit is used up.
    pub(crate) fn balance(&self) -> u64 {
        if self.sent_records >= self.records {
            return 0;
        }
        self.bytes.saturating_sub(self.sent_bytes)
    }

    /// Deducts what was sent.
    pub(crate) fn spend(&mut self, bytes: u64, records: u64) {
        self.sent_bytes = self.sent_bytes.saturating_add(bytes);
        self.sent_records = self.sent_records.saturating_add(records);
    }
}

/// The credit that the producers of one connection may hold.
#[derive(Debug)]
pub(crate) struct CreditBudget {
    total: u64,
    promised: AtomicU64,
    leases: AtomicU64,
}

impl CreditBudget {
    /// A budget of `total` bytes.
    pub(crate) fn new(total: u64) -> Arc<Self> {
        Arc::new(Self {
            total,
            promised: AtomicU64::new(0),
            leases: AtomicU64::new(0),
        })
    }

    /// The open leases, and the bytes that their producers may have sent while the broker reads
    /// none of their streams.
    ///
    /// Each may exceed its credit by a batch. The budget counts twice, because a grant stays valid
    /// when its lease shrinks in favour of newer ones.
    pub(crate) fn unread_max(&self, batch_bytes_max: u64) -> (u64, u64) {
        let leases = self.leases.load(Ordering::Relaxed);
        (leases, 2 * self.total + leases * batch_bytes_max)
    }

    fn left(&self) -> u64 {
        self.total
            .saturating_sub(self.promised.load(Ordering::Relaxed))
    }

    /// The budget divided by the number of open leases.
    fn share(&self) -> u64 {
        self.total / self.leases.load(Ordering::Relaxed).max(1)
    }

    fn promise(&self, old: u64, new: u64) {
        self.promised.fetch_add(new, Ordering::Relaxed);
        self.promised.fetch_sub(old, Ordering::Relaxed);
    }
}

/// The window of one producer stream. Dropping the lease returns it to its connection.
#[derive(Debug)]
pub(crate) struct CreditLease {
    connection: Arc<CreditBudget>,
    account: MemoryAccount,
    window_max: u64,
    held: u64,
}

impl CreditLease {
    /// Takes a window of at most `window_max` bytes.
    pub(crate) fn open(
        connection: &Arc<CreditBudget>,
        account: &MemoryAccount,
        window_max: u64,
    ) -> Self {
        connection.leases.fetch_add(1, Ordering::Relaxed);
        let mut lease = Self {
            connection: Arc::clone(connection),
            account: account.clone(),
            window_max,
            held: 0,
        };
        lease.resize();
        lease
    }

    /// Adjusts the window to the number of streams and the remaining memory, and returns it.
    pub(crate) fn resize(&mut self) -> u64 {
        let connection = self.connection.left().saturating_add(self.held);
        let broker = self.account.room(Purpose::Producers) / ROOM_PART;
        let window = self
            .window_max
            .min(self.connection.share())
            .min(connection)
            .min(broker)
            .max(WINDOW_BYTES_MIN);
        if window != self.held {
            self.hold(window);
        }
        window
    }

    fn hold(&mut self, window: u64) {
        self.connection.promise(self.held, window);
        self.held = window;
    }

    /// The window as last adjusted.
    pub(crate) fn window(&self) -> u64 {
        self.held
    }
}

impl Drop for CreditLease {
    fn drop(&mut self) {
        self.hold(0);
        self.connection.leases.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn frame_may_exceed_the_credit_once() {
        let mut credit = ProducerCredit::new(100);
        assert_eq!(credit.receive(99), Ok(()));
        assert_eq!(credit.receive(500), Ok(()));
        assert_eq!(credit.receive(1), Err(CreditExceeded));
        credit.settle(599, 100);
        assert_eq!(credit.receive(1), Ok(()));
    }

    #[test]
    fn subscriber_without_record_credit_has_no_balance() {
        let mut credit = SubscriberCredit::new(Credit::new(1000));
        assert_eq!(credit.balance(), 1000);
        credit.raise(Credit::new(1000), Credit::new(2));
        credit.spend(10, 2);
        assert_eq!(credit.balance(), 0);
        credit.raise(Credit::new(0), Credit::new(3));
        assert_eq!(credit.balance(), 990);
    }

    #[test]
    fn streams_share_the_budget_of_their_connection() {
        let connection = CreditBudget::new(16 * MIB);
        let broker = MemoryAccount::default();
        let mut leases: Vec<_> = (0..33)
            .map(|_| CreditLease::open(&connection, &broker, 4 * MIB))
            .collect();
        assert!(connection.promised.load(Ordering::Relaxed) <= 16 * MIB + 33 * WINDOW_BYTES_MIN);
        for lease in &mut leases {
            lease.resize();
        }
        let smallest = leases.iter_mut().map(|lease| lease.resize()).min();
        assert_eq!(smallest, Some(16 * MIB / 33));
        drop(leases);
        assert_eq!(connection.promised.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn window_follows_the_use_of_memory_and_not_the_promises() {
        let account = MemoryAccount::new(128 * MIB);
        let open = |_| CreditLease::open(&CreditBudget::new(16 * MIB), &account, 4 * MIB);
        let mut idle: Vec<_> = (0..1000).map(open).collect();
        assert_eq!(idle[999].window(), 4 * MIB);
        let mut used = account.charge(Purpose::Producers, 48 * MIB);
        assert_eq!(idle[0].resize(), MIB);
        used.resize(65 * MIB);
        assert_eq!(idle[0].resize(), WINDOW_BYTES_MIN);
    }

    proptest! {
        #[test]
        fn grants_never_decrease_and_bytes_in_flight_are_bounded(
            frames in proptest::collection::vec((1_u64..300, any::<bool>(), 50_u64..200), 1..200),
        ) {
            let mut credit = ProducerCredit::new(200);
            let mut waiting = 0_u64;
            let mut last = credit.granted();
            for (bytes, settle, window) in frames {
                if credit.receive(bytes).is_ok() {
                    waiting += bytes;
                }
                prop_assert!(waiting < 200 + 300);
                if settle {
                    credit.settle(waiting, window);
                    waiting = 0;
                }
                prop_assert!(credit.granted() >= last);
                last = credit.granted();
            }
        }
    }
}
