//! One partition that a member owns, with its records, and the session with the broker that
//! assigned it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{BrokerId, ErrorCode, Offset, PartitionId, Term, TopicId};
use tokio::sync::watch;

use crate::consumer::{LeasedRecords, NextRecord, PartitionFeed};
use crate::error::{Error, Result};
use crate::group::progress::{Answer, PartitionProgress, RetryRules};
use crate::group::queue::fetch_round::BrokerFetch;
use crate::group::queue::key_order::KeyQueues;
use crate::group::queue::rate::RateMeter;
use crate::group::queue::transfer_rate::TransferRate;
use crate::record::Record;

pub(super) type PartitionKey = (TopicId, PartitionId);

/// The sessions of a member.
pub(super) type Sessions = BTreeMap<BrokerId, BrokerSession>;

/// A record that is delivered to the application.
#[derive(Debug, Clone)]
pub(super) struct Delivered {
    pub(super) record: Record,
    pub(super) attempt: u32,
    pub(super) partition: PartitionKey,
    /// See [`OwnedPartition::period`].
    pub(super) period: u64,
    /// Distinguishes this delivery from later ones of the same record.
    pub(super) serial: u64,
}

/// Which records may be delivered.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    /// Only from partitions with no record in flight, or with room for one that is sent ahead.
    pub(super) one: bool,
    /// In partition order: only those with at most so many earlier attempts.
    pub(super) attempts_max: u32,
}

/// How the application takes a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Taking {
    Single,
    /// For concurrent handlers: only from partitions with no record in flight.
    Independent,
    /// In a batch, for which the brokers were asked. `several`: it may have more than one record.
    InBatch {
        several: bool,
    },
}

/// What a request for a batch waits for.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchWait {
    /// For the first record, and for the others that wait at the brokers then.
    ForRecords,
    /// For the records that wait at the brokers now. The batch may be empty.
    ForBrokers,
    /// For nothing, but the member keeps asking. The batch has what has arrived, and may be empty.
    Never,
}

/// The result of polling for a record.
pub(super) enum NextDelivery<T = Delivered> {
    Item(Result<T>),
    /// No record is ready. Poll again at this time, if there is one.
    Wait(Option<Duration>),
    Ended,
}

/// Where the records of a partition come from.
#[derive(Debug)]
pub(super) enum PartitionSource {
    /// All records of the partition, in order.
    Followed(PartitionFeed),
    /// Those that a work queue leases to this member.
    Leased(LeasedRecords),
}

impl PartitionSource {
    /// Notes that no record can be delivered now.
    pub(super) fn block(&mut self) {
        if let Self::Followed(feed) = self {
            feed.block();
        }
    }

    /// Whether the partition keeps its turn until the end of its batch. Otherwise the member would
    /// hold a large decompressed batch of every partition.
    pub(super) const fn keeps_turn(&self) -> bool {
        match self {
            Self::Followed(feed) => feed.is_oversized(),
            Self::Leased(records) => records.is_oversized(),
        }
    }
}

/// A partition that the member owns, or of which it gets records.
#[derive(Debug)]
pub(super) struct OwnedPartition {
    pub(super) topic: Arc<str>,
    /// The topic's position in the member's list of topics.
    pub(super) position: usize,
    /// With `group.priority`: the sequence number of this partition's last delivery.
    pub(super) last_turn: u64,
    /// Changes when the member loses the partition and gets it again. Records from before are
    /// redelivered.
    pub(super) period: u64,
    pub(super) progress: PartitionProgress,
    pub(super) source: PartitionSource,
    /// The broker that assigned the partition last.
    pub(super) broker: BrokerId,
    /// The term in which that broker led the partition.
    pub(super) term: Term,
    /// When the assignment expires if that broker no longer confirms it. Later heartbeats do not
    /// extend it.
    pub(super) suspended_until: Option<Duration>,
    /// Whether offsets were skipped because compaction removed them, or parked because they cannot
    /// be decoded. That must be reported to the broker.
    pub(super) skipped: bool,
    /// The half-open range of offsets that are still to be parked, and the reason.
    pub(super) undecodable: Option<((Offset, Offset), Error)>,
    /// Whether the last notice of the partition says that it is assigned.
    pub(super) is_noticed: bool,
    /// The number of a notice that the application has not dropped, and until when deliveries and
    /// the release wait for that.
    pub(super) notice: Option<(u64, Duration)>,
    /// How long a revoked partition waits for the application to commit.
    pub(super) commit_by: Duration,
}

/// The session with one broker.
#[derive(Debug)]
pub(super) struct BrokerSession {
    /// Until this time, the broker does not reassign the member's partitions.
    pub(super) valid_until: Duration,
    /// Incremented when there is something to send.
    pub(super) work: watch::Sender<u64>,
    pub(super) has_work: bool,
    /// Whether the member has given up partitions that the broker may still count as its own.
    pub(super) expired: bool,
    /// Whether the member leaves or has left this broker because its application hangs.
    pub(super) has_stepped_out: bool,
    /// The shortest round-trip time of the stream.
    pub(super) rtt: Duration,
    /// How fast the broker sends records of a work queue.
    pub(super) received: RateMeter,
    pub(super) transfer: TransferRate,
    pub(super) fetch: BrokerFetch,
}

impl Default for BrokerSession {
    fn default() -> Self {
        Self {
            valid_until: Duration::ZERO,
            work: watch::Sender::new(0),
            has_work: false,
            expired: false,
            has_stepped_out: false,
            rtt: Duration::ZERO,
            received: RateMeter::default(),
            transfer: TransferRate::default(),
            fetch: BrokerFetch::default(),
        }
    }
}

impl BrokerSession {
    /// The broker has answered a heartbeat that was sent at `sent`.
    pub(super) fn confirm(&mut self, sent: Duration, session_time: Duration) {
        // The broker counts from when it received the heartbeat; the last sixth is a margin for
        // clock drift.
        self.valid_until = self.valid_until.max(sent + session_time * 5 / 6);
    }

    /// Notes that there is something to send. It may wait for a flush that is already scheduled.
    pub(super) fn add_work(&mut self) {
        if !self.has_work {
            self.add_urgent_work();
        }
    }

    /// Makes the stream reschedule its flush, because a caller or the broker is waiting.
    pub(super) fn add_urgent_work(&mut self) {
        self.has_work = true;
        self.work.send_modify(|number| *number += 1);
    }
}

impl OwnedPartition {
    /// Until this time, no other member is assigned the partition. `session` is the session with
    /// its broker.
    pub(super) fn valid_until(&self, session: Option<&BrokerSession>) -> Duration {
        let session = session.map(|session| session.valid_until);
        self.suspended_until.or(session).unwrap_or_default()
    }

    /// Whether the partition is revoked, and the application has had its time to commit.
    pub(super) fn is_to_release(&self, now: Duration) -> bool {
        let has_staged = self
            .progress
            .staged
            .as_ref()
            .is_some_and(|staged| !staged.is_empty());
        self.progress.recalled
            && !self.is_noticed
            && self.notice.is_none_or(|(_, until)| now >= until)
            && (!has_staged || now >= self.commit_by)
    }

    /// Returns the prefetched records to the broker, and frees their memory.
    pub(super) fn return_prefetched(&mut self) {
        let PartitionSource::Leased(records) = &mut self.source else {
            return;
        };
        self.progress.return_prefetched();
        // No record can be delivered any more, so only errors are left.
        let errors =
            std::iter::from_fn(|| next_leased(records, &mut self.progress, Duration::ZERO));
        let errors: Vec<_> = errors.filter_map(|next| next.err().map(Err)).collect();
        if let Some(front) = self.progress.front() {
            front.extend(errors);
        }
    }

    /// Committed records that the application did not get yet, as far as the broker has reported.
    pub(super) fn lag(&self) -> u64 {
        match &self.source {
            PartitionSource::Followed(feed) => feed.lag() + self.progress.put_back_count(),
            PartitionSource::Leased(_) => self.progress.prefetched(),
        }
    }

    /// Applies the application's answer for a record. Returns false if the record was no longer in
    /// flight.
    pub(super) fn answer(
        &mut self,
        offset: Offset,
        answer: Answer,
        rules: RetryRules,
        now: Duration,
    ) -> bool {
        if !matches!(answer, Answer::Done) {
            self.find_keys();
        }
        self.progress.answer(offset, answer, rules, now)
    }

    /// Applies another process's answer for a record. Returns false if the record was no longer in
    /// flight.
    pub(super) fn answered_elsewhere(&mut self, offset: Offset, passed: bool) -> bool {
        if !passed {
            self.find_keys();
        }
        let had = self.progress.answered_elsewhere(offset, passed);
        if !had && self.progress.drop_prefetched(offset) && !passed {
            // Later records of its key must not overtake it.
            self.return_prefetched();
        }
        had
    }

    /// Reads the keys of all received records, so that after a failure the later records with the
    /// same key can be returned to the broker.
    pub(super) fn find_keys(&mut self) {
        let PartitionSource::Leased(records) = &mut self.source else {
            return;
        };
        if self.progress.keys().is_none() {
            return;
        }
        while let NextRecord::Ready(item) = records.take() {
            let next = match *item {
                Ok(record) => self.progress.admit_leased(record).map(Ok),
                Err(error) => Some(Err(error)),
            };
            if let Some((keys, next)) = self.progress.keys().zip(next) {
                keys.keep(next);
            }
        }
    }

    /// Parks records that cannot be decoded. Returns false if the rest has to wait: a batch may
    /// have more records than the limit of unsent failures.
    #[cold]
    pub(super) fn park_undecodable(&mut self, rules: RetryRules, now: Duration) -> bool {
        while let Some(((next, end), error)) = &mut self.undecodable
            && *next < *end
        {
            if self.progress.is_congested() || self.progress.recalled {
                return false;
            }
            let is_open = match self.source {
                PartitionSource::Followed(_) => !self.progress.is_settled(*next),
                PartitionSource::Leased(_) => self.progress.is_prefetched(*next),
            };
            if is_open {
                let reason = error.to_string();
                self.progress.deliver(*next, now);
                self.progress
                    .answer(*next, Answer::Reject { reason }, rules, now);
                self.skipped = true;
            }
            *next = next.next();
        }
        self.undecodable = None;
        true
    }

    /// See [`PartitionProgress::next_attempts`]. In a work queue, the leader chooses the records.
    #[inline]
    pub(super) fn next_attempts(&self) -> (u32, Duration) {
        match &self.source {
            PartitionSource::Followed(feed) if self.progress.has_failures() => {
                self.progress.next_attempts(feed.position())
            }
            _ => (0, Duration::ZERO),
        }
    }

    pub(super) fn next(
        &mut self,
        key: PartitionKey,
        now: Duration,
        wanted: Wanted,
    ) -> NextDelivery {
        if let Some((_, until)) = self.notice.filter(|(_, until)| now < *until) {
            return NextDelivery::Wait(Some(until));
        }
        let (period, serial) = (self.period, self.progress.last_serial() + 1);
        let delivered = |record, attempt| {
            NextDelivery::Item(Ok(Delivered {
                record,
                attempt,
                partition: key,
                period,
                serial,
            }))
        };

        let (attempts, _) = self.next_attempts();
        if attempts > wanted.attempts_max {
            return NextDelivery::Wait(None);
        }

        let feed = match &mut self.source {
            PartitionSource::Followed(feed) => feed,
            PartitionSource::Leased(records) => {
                return match next_leased(records, &mut self.progress, now) {
                    Some(Ok((record, attempt))) => delivered(record, attempt),
                    Some(Err(error)) => NextDelivery::Item(Err(error)),
                    None => NextDelivery::Wait(None),
                };
            }
        };
        if wanted.one && !self.progress.has_room() {
            return NextDelivery::Wait(None);
        }
        match self.progress.take_retry(now) {
            Some(Ok((record, attempt))) => return delivered(record, attempt),
            Some(Err(due)) => return NextDelivery::Wait(Some(due)),
            None => {}
        }
        while self.progress.may_deliver(feed.position()) {
            let expected = feed.position();
            let taken = feed.take();
            let found = match &taken {
                NextRecord::Ready(item) => match item.as_ref() {
                    Ok(record) => record.offset,
                    // A gap has its own range.
                    Err(error) => error.undecodable().map_or(expected, |(from, _)| from),
                },
                NextRecord::Empty | NextRecord::Done => feed.position(),
            };
            if found > expected {
                self.progress.skip(expected, found);
                self.skipped = true;
            }
            match taken {
                NextRecord::Ready(item) => match *item {
                    Ok(record) if self.progress.is_settled(record.offset) => {}
                    Ok(record) => {
                        if let Some(due) = self.progress.take_backoff(record.offset, now) {
                            self.progress.add_retry(record, due);
                            return NextDelivery::Wait(Some(due));
                        }
                        let attempt = self.progress.deliver(record.offset, now);
                        return delivered(record, attempt);
                    }
                    // The broker revokes the partitions of a deleted topic.
                    Err(error) if error.code() == ErrorCode::UNKNOWN_TOPIC => break,
                    Err(error) => {
                        if let Some(gap) = error.gap() {
                            self.progress.skip(gap.from, gap.to);
                        }
                        return NextDelivery::Item(Err(error));
                    }
                },
                NextRecord::Empty | NextRecord::Done => break,
            }
        }
        NextDelivery::Wait(None)
    }
}

/// The next prefetched record, with its attempt number.
fn next_leased(
    records: &mut LeasedRecords,
    progress: &mut PartitionProgress,
    now: Duration,
) -> Option<Result<(Record, u32)>> {
    loop {
        let kept = progress
            .front()
            .and_then(VecDeque::pop_front)
            .or_else(|| progress.keys().and_then(KeyQueues::take));
        let next = match kept {
            Some(next) => next,
            None => match records.take() {
                NextRecord::Ready(item) => *item,
                NextRecord::Empty | NextRecord::Done => return None,
            },
        };
        match next {
            Ok(record) => {
                if let Some(record) = progress.admit_leased(record) {
                    let attempt = progress.deliver(record.offset, now);
                    return Some(Ok((record, attempt)));
                }
            }
            Err(error) => return Some(Err(error)),
        }
    }
}

/// The error for an answer to a record of a partition that the member has lost.
pub(super) fn lost(place: &str) -> Error {
    let message = format!("{place} is assigned to another member, which gets the record again");
    Error::new(ErrorCode::STALE_GENERATION, message)
}

/// The error for an answer that comes after `group.handle_timeout_ms`.
pub(super) fn late(place: &str) -> Error {
    let message = format!(
        "the answer for a record of {place} came after group.handle_timeout_ms; the record is delivered again"
    );
    Error::new(ErrorCode::STALE_GENERATION, message)
}
