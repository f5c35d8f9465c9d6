//! One subscriber of one topic. It reads history from the log first, then live events from the
//! feed's shared ring. One that is ordered by time reads only the log.
//!
//! | [`RecordSource`] | becomes | when |
//! |---|---|---|
//! | `Log` | `Ring` | the follower has read its history, and the ring holds every record from its positions on |
//! | `Log` | `Paused` | the subscriber accepts no data, or other readers wait for memory |
//! | `Ring` | `Paused` | the ring has dropped the follower's next entry |
//! | `Paused` | `Log` | there is space for output |
//! | any but `Ordered` | `Ring` | a slow subscriber skips to the latest event |
//!
//! Invariants:
//! * In each partition, each record is either written once, in order, or reported as missing. The
//!   log and the ring overlap, so everything passes `Positions::take`, which drops what the
//!   follower has had.
//! * What was committed when the follower started comes from the log, and before `caught_up`. The
//!   ring does not learn of records that are removed.
//! * The index of a follower is never beyond the end of the ring, where it would skip entries.
//! * A follower that is ordered by time keeps its source: the ring is in the order of arrival.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::{Error, ErrorCode, Gap, GapReason, Record, Start, TopicId};

use crate::clock::ClusterTime;
use crate::feeds::event_format::EventFormat;
use crate::feeds::event_id::LastEventId;
use crate::feeds::feed::{FeedEnd, FeedListener};
use crate::feeds::history::{HistoryReader, HistorySubscription, resuming};
use crate::feeds::notifier::Notifier;
use crate::feeds::ordered_reader::OrderedReader;
use crate::feeds::positions::Positions;
use crate::feeds::ring::{QueueLimit, RingContent};
use crate::feeds::topic_feeds::TopicFeeds;
use crate::problem::Problem;

/// How many records are read from the log before checking whether the ring holds the rest.
const RING_CHECK_INTERVAL: u32 = 256;

/// Where a follower starts.
#[derive(Debug, Clone)]
pub(crate) enum FollowStart {
    /// At this start in the given partitions, or in all partitions if none is given.
    At(Start, Vec<u32>),
    /// At the positions that an earlier stream had reached.
    Resume(LastEventId),
}

impl FollowStart {
    /// Whether partitions that are added to the topic are followed too.
    const fn follows_added(&self) -> bool {
        match self {
            Self::At(_, partitions) => partitions.is_empty(),
            Self::Resume(last) => last.next.follows_added(),
        }
    }
}

/// A range of offsets whose records are missing; `to` is exclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MissingRange {
    pub(crate) partition: u32,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) reason: GapReason,
}

impl From<&Gap> for MissingRange {
    fn from(gap: &Gap) -> Self {
        Self {
            partition: gap.partition.get(),
            from: gap.from.get(),
            to: gap.to.get(),
            reason: gap.reason,
        }
    }
}

/// Writes events in the format of one kind of subscriber. `next` are the follower's positions after
/// the event.
pub(crate) trait EventWriter {
    /// `event` is the result of [`EventFormat::encode`].
    fn write_event(&self, out: &mut Vec<u8>, event: &[u8], next: &Positions);
    fn write_gap(&self, out: &mut Vec<u8>, missing: MissingRange, next: &Positions);
    /// The follower has written all history and continues with live events.
    fn write_caught_up(&self, out: &mut Vec<u8>, next: &Positions);
}

/// A subscriber's position in a topic, and the source of its next events.
#[derive(Debug)]
pub(crate) struct Follower {
    feeds: Arc<TopicFeeds>,
    format: EventFormat,
    listener: FeedListener,
    next: Positions,
    source: RecordSource,
    /// The follower has started with history and has not reported yet that it has caught up.
    catching_up: bool,
    /// The end of the topic at the start. Empty without history, and if it is ordered by time.
    history_end: Positions,
    /// The follower has reached the end of the topic once. From then on the limit on waiting events
    /// applies.
    was_at_end: bool,
}

/// The source of the next events.
#[derive(Debug)]
enum RecordSource {
    /// The ring, from this index on.
    Ring(u64),
    /// The log, until the ring holds the rest.
    Log { log: HistoryReader, read: u32 },
    /// The log, once there is space for output again. No subscription is open meanwhile.
    Paused,
    /// The log, in timestamp order.
    Ordered(Box<OrderedReader>),
}

impl Follower {
    /// Starts to follow a topic. `notifier` is notified when there are new events. With
    /// `ordered_within`, the events of all partitions come in timestamp order, and take the memory
    /// of the given principal.
    pub(crate) async fn start(
        feeds: &Arc<TopicFeeds>,
        topic: &str,
        format: EventFormat,
        start: FollowStart,
        ordered_within: Option<(Duration, &str)>,
        notifier: &Arc<Notifier>,
    ) -> Result<Self, Problem> {
        // Joins the feed first, so that the ring holds all records after the end of the log.
        let listener = feeds.listen(topic, format, notifier).await?;
        if matches!(&start, FollowStart::Resume(last) if last.is_foreign_to(listener.feed.id)) {
            let detail = format!(
                "the id of the last event belongs to another topic, or `{topic}` was deleted and created again: open the stream \
                 without it"
            );
            return Err(Problem::of(ErrorCode::TOPIC_MISMATCH, detail));
        }

        let follows_added = start.follows_added();
        if let Some(wait) = ordered_within {
            let mut follower = Self::start_ordered(feeds, listener, format, start, wait).await?;
            follower.next.follow_added(follows_added);
            return Ok(follower);
        }

        let (mut next, reader) = match start {
            FollowStart::At(Start::Latest, partitions) => {
                (feeds.tails(&listener.feed, &partitions).await?, None)
            }
            FollowStart::At(start, partitions) => {
                let reader = HistorySubscription::open(feeds, topic, start, &partitions).await?;
                (reader.position(), Some(reader))
            }
            // If records were removed since, the reader reports them as missing.
            FollowStart::Resume(LastEventId { next, .. }) => {
                let reader = HistorySubscription::resume(feeds, &listener.feed, &next).await?;
                (next, Some(reader))
            }
        };
        next.follow_added(follows_added);

        let mut follower = Self {
            feeds: Arc::clone(feeds),
            format,
            listener,
            next,
            catching_up: reader.is_some(),
            history_end: reader
                .as_ref()
                .map(HistorySubscription::end)
                .unwrap_or_default(),
            source: reader.map_or(RecordSource::Paused, |reader| RecordSource::Log {
                log: HistoryReader::Open(Box::new(reader)),
                read: 0,
            }),
            was_at_end: false,
        };
        // If the ring has moved on meanwhile, the first write reads the log.
        follower.switch_to_ring();
        Ok(follower)
    }

    async fn start_ordered(
        feeds: &Arc<TopicFeeds>,
        listener: FeedListener,
        format: EventFormat,
        start: FollowStart,
        (wait, principal): (Duration, &str),
    ) -> Result<Self, Problem> {
        let topic = &listener.feed.topic;
        let catching_up = !matches!(start, FollowStart::At(Start::Latest, _));
        let (subscribe, resumed) = match start {
            FollowStart::At(start, partitions) => {
                let subscribe = feeds.client.subscribe(topic).from(start);
                (subscribe.partitions(partitions), None)
            }
            FollowStart::Resume(last) => {
                (resuming(feeds, &listener.feed, &last.next), Some(last.next))
            }
        };
        let reader = OrderedReader::open(feeds, subscribe.counted_for(principal), wait).await?;
        Ok(Self {
            feeds: Arc::clone(feeds),
            format,
            listener,
            next: resumed.unwrap_or_else(|| reader.position()),
            source: RecordSource::Ordered(Box::new(reader)),
            catching_up,
            history_end: Positions::default(),
            was_at_end: false,
        })
    }

    pub(crate) fn topic_id(&self) -> TopicId {
        self.listener.feed.id
    }

    /// The offsets of the next records.
    pub(crate) const fn next(&self) -> &Positions {
        &self.next
    }

    /// Writes all available events until `out` has `bytes_max` bytes. Ready when no more events
    /// will ever follow. Pending until `notifier` is notified, the log has more records, or there
    /// is space in `out` again.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        writer: &impl EventWriter,
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Poll<FeedEnd> {
        self.end_turn_if_due(cx);
        while out.len() < bytes_max {
            let progress = match self.source {
                RecordSource::Ring(index) => self.write_from_ring(index, writer, out, bytes_max),
                RecordSource::Log { .. } => self.poll_write_from_log(cx, writer, out),
                RecordSource::Ordered(_) => self.poll_write_ordered(cx, writer, out),
                RecordSource::Paused => {
                    // The ring needs no wait for memory.
                    if self.switch_to_ring() {
                        continue;
                    }
                    let log = HistoryReader::resume(&self.feeds, &self.listener.feed, &self.next);
                    self.source = RecordSource::Log { log, read: 0 };
                    continue;
                }
            };
            match progress {
                WriteProgress::More => {}
                WriteProgress::UpToDate if self.end_turn_if_due(cx) => {}
                WriteProgress::UpToDate => return Poll::Pending,
                WriteProgress::Ended(why) => return Poll::Ready(why),
            }
        }
        Poll::Pending
    }

    /// Closes a history subscription whose turn has ended; returns whether it did.
    fn end_turn_if_due(&mut self, cx: &mut Context<'_>) -> bool {
        let RecordSource::Log { log, .. } = &mut self.source else {
            return false;
        };
        let is_due = log.poll_turn_end(cx, &self.feeds.account).is_ready();
        if is_due {
            self.pause();
        }
        is_due
    }

    fn write_from_ring(
        &mut self,
        mut index: u64,
        writer: &impl EventWriter,
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) -> WriteProgress {
        let state = self.listener.feed.state();
        assert!(
            index <= state.ring.end_index(),
            "a follower is within the ring"
        );
        let Some(entries) = state.ring.entries_from(index) else {
            // The follower was too slow for the ring, but the log may still have its records.
            drop(state);
            self.source = RecordSource::Paused;
            return WriteProgress::More;
        };
        for entry in entries {
            if out.len() >= bytes_max {
                self.source = RecordSource::Ring(index);
                return WriteProgress::More;
            }
            index += 1;
            let Some(from) = self.next.take(entry.partition, entry.from, entry.to) else {
                continue;
            };
            match &entry.content {
                RingContent::Event(event) => writer.write_event(out, event, &self.next),
                RingContent::Expiring(expiring) => {
                    let now = ClusterTime::of(&self.feeds.client).since_epoch();
                    if let Some(event) = expiring.at(now) {
                        writer.write_event(out, event, &self.next);
                    }
                }
                RingContent::Gap(reason) => {
                    let missing = MissingRange {
                        partition: entry.partition,
                        from,
                        to: entry.to,
                        reason: *reason,
                    };
                    writer.write_gap(out, missing, &self.next);
                }
            }
        }
        self.source = RecordSource::Ring(index);
        if std::mem::take(&mut self.catching_up) {
            writer.write_caught_up(out, &self.next);
        }
        state
            .ended
            .clone()
            .map_or(WriteProgress::UpToDate, WriteProgress::Ended)
    }

    fn poll_write_from_log(
        &mut self,
        cx: &mut Context<'_>,
        writer: &impl EventWriter,
        out: &mut Vec<u8>,
    ) -> WriteProgress {
        let RecordSource::Log { log, read } = &mut self.source else {
            unreachable!("the source is the log");
        };
        // With a busy topic the log is never pending, so the ring is also tried in between.
        *read = read.wrapping_add(1);
        let look = read.is_multiple_of(RING_CHECK_INTERVAL);
        let Poll::Ready(item) = log.poll_next(cx) else {
            // No event moves the positions past records that have expired or were compacted.
            if let Some(end) = log.position_at_end() {
                self.next.skip_to(&end);
            }
            return if self.switch_to_ring() {
                WriteProgress::More
            } else {
                WriteProgress::UpToDate
            };
        };

        let progress = self.write_item(item, writer, out);
        if look && matches!(progress, WriteProgress::More) {
            self.switch_to_ring();
        }
        progress
    }

    fn poll_write_ordered(
        &mut self,
        cx: &mut Context<'_>,
        writer: &impl EventWriter,
        out: &mut Vec<u8>,
    ) -> WriteProgress {
        let RecordSource::Ordered(reader) = &mut self.source else {
            unreachable!("the source is ordered by time");
        };
        if let Poll::Ready(item) = reader.poll_next(cx) {
            return self.write_item(item, writer, out);
        }
        if self.catching_up && reader.poll_caught_up(cx) {
            self.catching_up = false;
            writer.write_caught_up(out, &self.next);
        }
        WriteProgress::UpToDate
    }

    /// Writes what a subscription has returned.
    fn write_item(
        &mut self,
        item: Option<Result<Record, Error>>,
        writer: &impl EventWriter,
        out: &mut Vec<u8>,
    ) -> WriteProgress {
        match item {
            Some(Ok(record)) => self.write_record(&record, writer, out),
            // A subscription reports a gap as an error, and continues after it.
            Some(Err(error)) => match error.gap() {
                Some(gap) => {
                    let partition = gap.partition.get();
                    let (from, to) = (gap.from.get(), gap.to.get());
                    self.write_gap_from_log(partition, from, to, gap.reason, writer, out);
                }
                None => return WriteProgress::Ended(FeedEnd::Failed(error)),
            },
            None => return WriteProgress::Ended(FeedEnd::Stopped),
        }
        WriteProgress::More
    }

    fn write_record(&mut self, record: &Record, writer: &impl EventWriter, out: &mut Vec<u8>) {
        let (partition, offset) = (record.partition.get(), record.offset.get());
        let after = offset.saturating_add(1);
        if self.next.take(partition, offset, after).is_some() {
            writer.write_event(out, &self.format.encode(record), &self.next);
        }
    }

    fn write_gap_from_log(
        &mut self,
        partition: u32,
        from: u64,
        to: u64,
        reason: GapReason,
        writer: &impl EventWriter,
        out: &mut Vec<u8>,
    ) {
        if let Some(from) = self.next.take(partition, from, to) {
            let missing = MissingRange {
                partition,
                from,
                to,
                reason,
            };
            writer.write_gap(out, missing, &self.next);
        }
    }

    fn has_history_left(&self) -> bool {
        let mut ends = self.history_end.iter();
        ends.any(|(partition, end)| self.next.wants(partition, end))
    }

    /// Continues with the ring if the history is read and no later record is missing there; returns
    /// whether it did.
    fn switch_to_ring(&mut self) -> bool {
        if self.has_history_left() {
            return false;
        }
        let Some(index) = self.listener.feed.state().ring.start_index(&self.next) else {
            return false;
        };

        self.source = RecordSource::Ring(index);
        self.was_at_end = true;
        true
    }

    /// Whether more events wait for the subscriber than `limit` allows. Always `false` before the
    /// follower has reached the end of the topic, and if it is ordered by time.
    pub(crate) fn is_lagging(&self, limit: QueueLimit) -> bool {
        if self.has_history_left() {
            return false;
        }

        match self.source {
            RecordSource::Ring(index) => {
                let state = self.listener.feed.state();
                state.ring.exceeds(index, &self.next, limit)
            }
            // It has fallen out of the ring, unless it is still reading its history.
            RecordSource::Log { .. } | RecordSource::Paused => self.was_at_end,
            RecordSource::Ordered(_) => false,
        }
    }

    /// Skips all waiting events and reports them as missing.
    pub(crate) fn skip_to_latest(&mut self, writer: &impl EventWriter, out: &mut Vec<u8>) {
        assert!(
            !matches!(self.source, RecordSource::Ordered(_)),
            "a follower that is ordered by time never lags"
        );
        let state = self.listener.feed.state();
        let skipped = self.next.skip_to(state.ring.end_positions());
        self.source = RecordSource::Ring(state.ring.end_index());
        for (partition, from, to) in skipped {
            let missing = MissingRange {
                partition,
                from,
                to,
                reason: GapReason::Slow,
            };
            writer.write_gap(out, missing, &self.next);
        }
    }

    /// Closes the history subscription while the subscriber accepts no data, so that other readers
    /// can use its permit.
    pub(crate) fn pause(&mut self) {
        if matches!(self.source, RecordSource::Log { .. }) {
            self.source = RecordSource::Paused;
        }
    }
}

/// How far a write has come.
enum WriteProgress {
    /// There may be more events.
    More,
    /// All available events were written.
    UpToDate,
    Ended(FeedEnd),
}
