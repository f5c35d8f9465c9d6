//! The task that follows one partition for a subscription: keeps a SUBSCRIBE stream, checks what it
//! receives, and resumes after a lost stream.
//!
//! The feed opens a stream, to the leader or to a follower in the client's zone, and reads it until
//! a [`StreamEnd`]: it then ends, opens another one at once, or does so after a backoff.
//! `progress.next` is unknown until a broker has resolved the start. Every later stream starts at
//! that offset, so that a start such as "latest" is resolved only once. An end by time becomes an
//! offset when a later record arrives, or when the time has come and the leader is asked.
//!
//! Invariants:
//! * While a stream is open, `progress.next` is known and never falls; each frame is checked for
//!   that. So offsets in the queue strictly increase. Only `on_truncated` can move a feed back,
//!   when the log ends before its position.
//! * Missing records are queued as a gap in their place, unless the filter has left them out, or
//!   compaction has removed them and the reader has missed no tombstone.
//! * Credit is a total of one stream, and is granted as the prefetch allows.
//! * Unless the feed is cancelled, its last item is `Done` or `Failed`.

mod backlog;
mod boundary;
mod source;
mod stream_end;

pub(super) use backlog::BacklogWatch;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::wake_gate::gated;
use quorate_protocol::internal::millis_u32;
use quorate_protocol::{
    Audience, Body, BrokerId, Credit, CreditGrant, End as EndFrame, EndPosition, ErrorClass,
    ErrorCode, FrameHeader, Gap as GapFrame, GapReason as WireReason, Kind, MarkTimes, Offset,
    Progress, RecordBatch, RecordFilter, SlowPolicy, Start as WireStart, StartPosition,
    StreamAccept, StreamOpen, StreamType, SubscribeParams, Text, TimeMark, TopicId, Until,
};
use tokio::sync::oneshot;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::config::{OnTruncated, WhenSlow};
use crate::connection::{Frame, FrameReceiver, PRIORITY_SUBSCRIBE, Rejected, Stream};
use crate::consumer::feed::backlog::{BacklogEvent, CHECK_INTERVAL};
use crate::consumer::feed::source::{FeedSource, open_follower};
use crate::consumer::feed::stream_end::StreamEnd;
use crate::consumer::feed_progress::{FeedProgress, NEVER};
use crate::consumer::filter::{ReceivedRecords, push_matching};
use crate::consumer::page_memory::ArrivingPage;
use crate::consumer::queue::{PartitionQueue, QueueItem};
use crate::consumer::tombstones::ExpiredTombstones;
use crate::core::Core;
use crate::error::{Error, Result};
use crate::event::{Event, QuotaLimit};
use crate::record::{Gap, GapReason};
use crate::routing::leadership::LeaderAttempts;
use crate::topology::PartitionRef;

/// The shortest and the longest time between two time marks.
const MARK_INTERVALS: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(50));

/// Time marks in the time for which an ordered subscription waits, so that one may be late.
const MARKS_PER_WAIT: u32 = 4;

/// Follows one partition.
#[derive(Debug)]
pub(super) struct Feed {
    pub(super) core: Arc<Core>,
    pub(super) topic: Arc<str>,
    pub(super) topic_id: TopicId,
    pub(super) queue: Arc<PartitionQueue>,
    pub(super) start: StartPosition,
    pub(super) until: EndPosition,
    /// Which records the application wants, unless it wants all.
    pub(super) filter: Option<RecordFilter>,
    pub(super) on_truncated: OnTruncated,
    pub(super) when_slow: WhenSlow,
    pub(super) counted_for: Option<Arc<str>>,
    /// How long records wait for this partition if the subscription is ordered by time; zero: it is
    /// not.
    pub(super) marks_within: Duration,
    /// The consumer group that the records are for.
    pub(super) group: Option<Box<Text<128>>>,
    pub(super) progress: FeedProgress,
    pub(super) backlog: BacklogWatch,
    pub(super) tombstones: ExpiredTombstones,
}

impl Feed {
    /// Follows the partition until its end. `started` gets the result of the first attempt that is
    /// accepted or final.
    pub(super) async fn run(
        mut self,
        cancel: CancellationToken,
        started: oneshot::Sender<Result<()>>,
    ) {
        let mut started = Some(started);
        let client = self.core.cancel.clone();
        let cancelled = pin!(cancel.cancelled());
        let client_closed = pin!(client.cancelled());
        let last = tokio::select! {
            last = self.follow(&mut started) => last,
            () = gated(cancelled) => return,
            () = gated(client_closed) => QueueItem::Failed(Error::closed("client")),
        };
        if let (Some(started), QueueItem::Failed(error)) = (started, &last) {
            // The caller may have stopped waiting.
            let _ = started.send(Err(error.clone()));
        }
        self.queue.push(last);
    }

    async fn follow(&mut self, started: &mut Option<oneshot::Sender<Result<()>>>) -> QueueItem {
        let _user = self.core.pool.register_user();
        let mut attempts = LeaderAttempts::new(&self.core);
        if let Ok(Until::Time(micros)) = Until::try_from(self.until) {
            self.progress.until_us = micros;
        }
        loop {
            let ended = match self.open(&mut attempts).await {
                Ok((stream, source)) => {
                    *self.queue.last_failure.lock() = None;
                    if let Some(started) = started.take() {
                        let _ = started.send(Ok(()));
                    }
                    let since = self.core.clock.monotonic();
                    let broker = stream.broker;
                    let ended = self.run_stream(stream, source).await;
                    self.queue.share.close();
                    self.forget_boundary();
                    attempts.stream_ended(since, self.progress.received > 0);
                    match ended {
                        // A follower's error says nothing about the partition, so another replica
                        // is tried at once. Being too slow is the application's own matter.
                        StreamEnd::Interrupted(Rejected { error, .. })
                            if source == FeedSource::Follower
                                && error.code() != ErrorCode::SLOW_CONSUMER =>
                        {
                            self.core.note_follower_error(broker, &error);
                            StreamEnd::Reopen
                        }
                        ended => ended,
                    }
                }
                Err(rejected) => {
                    self.report_unreachable(&rejected.error);
                    StreamEnd::Interrupted(rejected)
                }
            };
            let rejected = match ended {
                StreamEnd::Final(item) => return item,
                StreamEnd::Reopen => continue,
                StreamEnd::Interrupted(rejected) => rejected,
            };
            *self.queue.last_failure.lock() = rejected.failure();
            if let Err(error) = self.check_resumable(&rejected) {
                return QueueItem::Failed(error.at(self.place()).in_topic(&self.topic));
            }
            let Rejected { error, leader } = rejected;
            match error.code() {
                // The feed has a new start, which the same leader can serve at once.
                ErrorCode::OFFSET_OUT_OF_RANGE => continue,
                ErrorCode::DATA_UNAVAILABLE => self.publish_unavailable(&error),
                _ => {}
            }
            attempts.wait(self.partition_ref(), &error, leader).await;
        }
    }

    fn place(&self) -> String {
        format!("{}/{}", self.topic, self.queue.id)
    }

    /// Returns an error if the feed cannot resume after this one.
    fn check_resumable(&mut self, rejected: &Rejected) -> Result<()> {
        let error = &rejected.error;
        match error.code() {
            ErrorCode::OFFSET_OUT_OF_RANGE => self.handle_truncation(error),
            ErrorCode::SLOW_CONSUMER if self.when_slow == WhenSlow::Disconnect => {
                Err(error.clone())
            }
            code if code.is_retryable() || self.core.pool.may_recover(error) => Ok(()),
            code if code.class() == ErrorClass::Local && code != ErrorCode::IDENTITY_FILES => {
                match code {
                    // If the client itself was closed, `run` ends the feed.
                    ErrorCode::CLOSED => Ok(()),
                    _ => Err(error.clone()),
                }
            }
            _ => Err(error.clone()),
        }
    }

    /// Handles a start that is no longer in the log.
    fn handle_truncation(&mut self, error: &Error) -> Result<()> {
        let Some((start, end)) = error.offsets() else {
            return Err(error.clone());
        };
        let from = match (self.progress.next, WireStart::try_from(self.start)) {
            (Some(next), _) => next,
            (None, Ok(WireStart::Offset(offset))) => offset,
            (None, _) => start,
        };
        let to = match self.on_truncated {
            OnTruncated::Error => return Err(error.clone()),
            // The position is beyond the log, so these records were not removed by retention.
            OnTruncated::SkipRemoved if from > end => return Err(error.clone()),
            OnTruncated::Earliest | OnTruncated::SkipRemoved => start,
            OnTruncated::Latest => end,
        };
        if from < to {
            self.queue.start_at_gap(from);
            self.missing(from, to, GapReason::Retention);
        }
        self.progress.next = Some(to);
        Ok(())
    }

    /// Publishes an event if there is no connection to the leader.
    fn report_unreachable(&self, error: &Error) {
        if error.code() == ErrorCode::CONNECT || self.core.pool.may_recover(error) {
            self.publish_unavailable(error);
        }
    }

    fn publish_unavailable(&self, error: &Error) {
        self.core.events.publish(Event::Unavailable {
            topic: Arc::clone(&self.topic),
            partition: self.queue.id,
            error: error.clone(),
        });
    }

    fn partition_ref(&self) -> PartitionRef<'_> {
        PartitionRef {
            name: &self.topic,
            topic: self.topic_id,
            partition: self.queue.id,
        }
    }

    async fn open(
        &mut self,
        attempts: &mut LeaderAttempts,
    ) -> Result<(Stream, FeedSource), Rejected> {
        attempts.begin();
        let topic = self.core.topic(&self.topic, false).await?;
        if topic.id != self.topic_id {
            let message = "the topic was deleted and created again; subscribe again";
            return Err(Error::new(ErrorCode::UNKNOWN_TOPIC, message).into());
        }
        let leader = attempts.leader(self.partition_ref())?;
        let time_has_come = self.progress.ends_at_a_time()
            && self.progress.until_us <= self.core.cluster_clock.micros();
        if time_has_come || self.ends_at_unconfirmed_tail() {
            // Records that are appended from now on are later. The leader confirms the latest
            // offset with a majority, so no earlier record is missing.
            let mut end = StartPosition::from(WireStart::Latest);
            if time_has_come && self.filter.is_some() {
                // Records that are skipped do not show their time.
                end = StartPosition::from(WireStart::Time(self.progress.until_us));
            }
            // This stream is opened only for the offset in its acceptance.
            let mut stream = self.open_with(leader, end, 1).await?;
            self.progress.until = stream.accept.start;
            stream.receiver.stop();
            stream.sender.finish();
        }
        let start = match self.progress.next {
            Some(_) if self.backlog.is_skipping => StartPosition::from(WireStart::Latest),
            Some(next) => StartPosition::from(WireStart::Offset(next)),
            None => self.start,
        };
        let first_credit = self.first_credit(start);
        let credit = first_credit as u64;
        // Only a leader sends the time marks that an ordered subscription needs.
        let near = if self.marks_within.is_zero() && !self.core.options.client.zone.is_empty() {
            Box::pin(open_follower(
                &self.core,
                self.partition_ref(),
                leader,
                self.stream_open(start, credit),
            ))
            .await
        } else {
            Err(FeedSource::Leader)
        };
        let (stream, source) = match near {
            Ok(stream) => (stream, FeedSource::Follower),
            Err(source) => (self.open_with(leader, start, credit).await?, source),
        };
        self.accepted(&stream.accept, credit);
        self.queue
            .share
            .open(stream.broker, first_credit, self.backlog.is_behind);
        Ok((stream, source))
    }

    fn first_credit(&self, start: StartPosition) -> usize {
        // The broker must send no record before it has the filter.
        if self.filter.is_some() {
            return 0;
        }
        let is_behind = match WireStart::try_from(start) {
            Ok(WireStart::Latest) => Some(false),
            _ => self.progress.accepted.then_some(self.backlog.is_behind),
        };
        self.queue.share.first_credit(is_behind)
    }

    /// Whether the end is the latest offset, and accepting the stream may not confirm it: brokers
    /// of the first version confirm it only if the start depends on it.
    fn ends_at_unconfirmed_tail(&self) -> bool {
        let start = WireStart::try_from(self.start);
        let known = matches!(start, Ok(WireStart::Earliest | WireStart::Offset(_)));
        let tail = matches!(Until::try_from(self.until), Ok(Until::Tail));
        known && tail && self.progress.until == NEVER
    }

    async fn open_with(
        &self,
        leader: BrokerId,
        start: StartPosition,
        credit: u64,
    ) -> Result<Stream, Rejected> {
        let open = self.stream_open(start, credit);
        self.core
            .open_to_leader(self.partition_ref(), leader, &open, PRIORITY_SUBSCRIBE)
            .await
    }

    fn stream_open(&self, start: StartPosition, credit: u64) -> StreamOpen {
        let params = SubscribeParams {
            start,
            slow: match self.when_slow {
                WhenSlow::Pause => SlowPolicy::PAUSE,
                WhenSlow::SkipToLatest => SlowPolicy::SKIP_TO_LATEST,
                WhenSlow::Disconnect => SlowPolicy::DISCONNECT,
            },
            credit: Credit::new(credit),
        };
        // The parameters are far below the limit of a blob, and a broker refuses an empty one.
        let params = params.to_blob().unwrap_or_default();
        self.core
            .stream_open(StreamType::SUBSCRIBE, self.topic_id, self.queue.id, params)
    }

    fn accepted(&mut self, accept: &StreamAccept, credit: u64) {
        self.progress.received = 0;
        self.progress.granted = credit;
        // Only the first stream sets the end. Otherwise the tail would move with each new stream.
        if !std::mem::replace(&mut self.progress.accepted, true) {
            match Until::try_from(self.until) {
                Ok(Until::Offset(offset)) => self.progress.until = offset,
                Ok(Until::Time(_) | Until::Never) => {}
                _ if self.progress.until == NEVER => self.progress.until = accept.high_watermark,
                _ => {}
            }
        }
        let from = *self.progress.next.get_or_insert(accept.start);
        if std::mem::take(&mut self.backlog.is_skipping) {
            self.take_gap(&GapFrame {
                from,
                to: accept.start,
                reason: WireReason::SLOW,
            });
        }
        self.backlog
            .begin_stream(accept.start < accept.high_watermark);
        self.queue.accepted(accept.start, accept.high_watermark);
    }

    async fn run_stream(&mut self, mut stream: Stream, source: FeedSource) -> StreamEnd {
        let (core, queue) = (Arc::clone(&self.core), Arc::clone(&self.queue));
        let name = Arc::clone(&self.topic);
        let partition_ref = PartitionRef {
            name: &name,
            topic: self.topic_id,
            partition: queue.id,
        };
        let silence = core.silence_timer();
        if source == FeedSource::Follower {
            stream.receiver.report_to(&silence);
        }
        let moved = source.change(&core, partition_ref, stream.broker, &silence);
        let time_reached = core.cluster_clock.reaches(self.progress.until_us);
        let check = sleep(CHECK_INTERVAL);
        tokio::pin!(moved, time_reached, check);
        let mut moved = gated(moved);
        let mut audience = queue.signals.audience.subscribe();
        // The broker assumes one subscriber until it is told otherwise.
        if *audience.borrow() != 1 {
            audience.mark_changed();
        }
        if let Err(error) = self.send_options(&mut stream).await {
            return error.into();
        }
        let mut page = ArrivingPage::counted_for(self.counted_for.clone());
        loop {
            if self.progress.is_done() {
                stream.receiver.stop();
                stream.sender.finish();
                return StreamEnd::Final(QueueItem::Done);
            }
            let has_credit = self.progress.granted > self.progress.received;
            let is_watched =
                self.backlog.is_behind && (has_credit || self.when_slow != WhenSlow::Pause);
            tokio::select! {
                frame = self.receive(&mut stream.receiver, &mut page) => {
                    if source == FeedSource::Follower {
                        silence.note_progress();
                    }
                    let taken = frame.and_then(|frame| match frame.header.kind {
                        Kind::BOUNDARY => Ok(self.take_boundary(&frame, stream.broker)?),
                        _ => self.take(frame, &stream.name),
                    });
                    if let Err(ended) = taken {
                        stream.receiver.stop();
                        return ended;
                    }
                }
                () = queue.passed.notified(), if self.progress.is_held => {
                    if let Err(error) = self.pass_boundary(&mut stream.sender).await {
                        return error.into();
                    }
                }
                () = &mut check, if is_watched => {
                    if let Err(ended) = self.check_backlog() {
                        stream.receiver.stop();
                        return ended;
                    }
                    check.set(sleep(CHECK_INTERVAL));
                }
                () = queue.share.raised.notified() => {
                    // Like a broker, the feed skips only when the application reads again.
                    if self.backlog.is_skipping {
                        stream.receiver.stop();
                        return StreamEnd::Reopen;
                    }
                    if let Some(grant) = self.grant()
                        && let Err(error) = stream.sender.send(&grant).await
                    {
                        return error.into();
                    }
                }
                Ok(()) = audience.changed() => {
                    let subscribers = *audience.borrow_and_update();
                    if let Err(error) = stream.sender.send(&Audience { subscribers }).await {
                        return error.into();
                    }
                }
                change = &mut moved => {
                    stream.receiver.stop();
                    return change.into();
                }
                () = &mut time_reached, if self.progress.ends_at_a_time() => {
                    stream.receiver.stop();
                    return StreamEnd::Reopen;
                }
            }
        }
    }

    /// The next frame. Cancel-safe.
    async fn receive(
        &mut self,
        receiver: &mut FrameReceiver,
        page: &mut ArrivingPage,
    ) -> Result<Frame, StreamEnd> {
        // The pages of many streams arrive interleaved, so each counts from its header on. The
        // second check is for a page that follows a skipped frame.
        if let Some(header) = receiver.peek().await? {
            self.admit(&header)?;
            self.take_memory(&header, page)?;
        }
        let Some(frame) = receiver.next().await? else {
            let message = "the broker ended the subscription";
            return Err(Error::new(ErrorCode::LEADER_UNKNOWN, message).into());
        };
        self.admit(&frame.header)?;
        self.take_memory(&frame.header, page)?;
        Ok(page.attach(frame))
    }

    /// Ends the stream at a page without memory, which would otherwise wait in QUIC's window.
    fn take_memory(
        &mut self,
        header: &FrameHeader,
        page: &mut ArrivingPage,
    ) -> Result<(), StreamEnd> {
        let is_ordered = !self.marks_within.is_zero();
        if page.admit(&self.core, header, is_ordered) {
            return Ok(());
        }
        if is_ordered {
            // It frees no page before it has one of each partition, so waiting could deadlock.
            return Err(StreamEnd::Final(QueueItem::Failed(ArrivingPage::refusal())));
        }
        self.backlog.note_progress(true);
        Err(ArrivingPage::refusal().into())
    }

    /// Ends the stream at a page for which the prefetch has no room. The next stream gets the page
    /// in its turn.
    fn admit(&mut self, header: &FrameHeader) -> Result<(), StreamEnd> {
        if header.kind != Kind::RECORDS || self.queue.share.admit(header.body_len_usize()) {
            return Ok(());
        }
        self.backlog.note_progress(true);
        // An ordered subscription must wait for these records.
        if let Some(next) = self.progress.next {
            self.queue.committed(next.next());
        }
        Err(StreamEnd::Reopen)
    }

    fn note_progress(&mut self, is_behind: bool) {
        if is_behind != self.backlog.is_behind {
            self.queue.share.set_behind(is_behind);
        }
        self.backlog.note_progress(is_behind);
    }

    fn check_backlog(&mut self) -> Result<(), StreamEnd> {
        let now = self.core.clock.monotonic();
        let has_policy = self.when_slow != WhenSlow::Pause;
        match self.backlog.check(now, &self.queue.share, has_policy) {
            None => {}
            Some(BacklogEvent::TurnUnused) => {
                // Until the broker reports a lag again, the credit is like that of a partition that
                // has caught up.
                self.backlog.is_behind = false;
                self.queue.share.set_behind(false);
            }
            Some(BacklogEvent::ReplaceStream) => return Err(StreamEnd::Reopen),
            Some(BacklogEvent::Slow) if self.when_slow == WhenSlow::Disconnect => {
                let message = "the program read too slowly: subscribe again from the last offset it processed";
                return Err(Error::new(ErrorCode::SLOW_CONSUMER, message).into());
            }
            Some(BacklogEvent::Slow) => self.backlog.is_skipping = true,
        }
        Ok(())
    }

    /// Asks for time marks, and sends the filter and the first credit after it, if the subscription
    /// needs them.
    async fn send_options(&mut self, stream: &mut Stream) -> Result<()> {
        if !self.marks_within.is_zero() {
            let every =
                (self.marks_within / MARKS_PER_WAIT).clamp(MARK_INTERVALS.0, MARK_INTERVALS.1);
            let every_ms = millis_u32(every);
            stream.sender.send_optional(&MarkTimes { every_ms }).await?;
        }
        let Some(filter) = &self.filter else {
            return Ok(());
        };
        stream.sender.send_optional(filter).await?;
        match self.grant() {
            Some(grant) => stream.sender.send(&grant).await,
            None => Ok(()),
        }
    }

    /// The credit to grant, if it has grown.
    fn grant(&mut self) -> Option<CreditGrant> {
        let free = self.queue.share.credit() as u64;
        let target = self.progress.received.saturating_add(free);
        if free == 0 || target <= self.progress.granted {
            return None;
        }
        self.progress.granted = target;
        Some(CreditGrant {
            bytes: Credit::new(target),
            records: Credit::new(u64::MAX),
        })
    }

    /// Takes a frame, and ends the feed if records could be delivered twice after it.
    fn take(&mut self, frame: Frame, broker: &Arc<str>) -> Result<(), StreamEnd> {
        let before = self.progress.next;
        self.take_frame(frame, broker)?;
        if before.is_none() || self.progress.next < before {
            let defect = Error::defect("the position of an open feed is known and never falls");
            return Err(StreamEnd::Final(QueueItem::Failed(defect)));
        }
        Ok(())
    }

    fn take_frame(&mut self, frame: Frame, broker: &Arc<str>) -> Result<(), StreamEnd> {
        match frame.header.kind {
            Kind::RECORDS => self.take_records(frame.body, broker),
            Kind::PROGRESS => {
                let progress: Progress = frame.decode()?;
                self.queue.committed(progress.high_watermark);
                self.note_progress(progress.lag > 0 && !self.progress.is_held);
                Ok(())
            }
            Kind::THROTTLED => {
                self.core
                    .report_quota(QuotaLimit::Deliver, &frame.decode()?);
                Ok(())
            }
            Kind::TIME_MARK => {
                let mark: TimeMark = frame.decode()?;
                self.queue.note_mark(mark.time);
                Ok(())
            }
            Kind::COMPACTION => {
                self.tombstones.note(frame.decode()?);
                Ok(())
            }
            Kind::GAP => {
                let gap: GapFrame = frame.decode()?;
                match gap.reason {
                    WireReason::FILTERED => self.skip(&gap),
                    _ => self.take_gap(&gap),
                }
                Ok(())
            }
            Kind::END => {
                let EndFrame { code, detail } = frame.decode()?;
                let detail = detail.as_str();
                let detail = if detail.is_empty() {
                    code.name()
                } else {
                    detail
                };
                Err(Error::new(code, detail).into())
            }
            kind => {
                let message = format!("{kind:?} does not belong on a SUBSCRIBE stream");
                Err(Error::new(ErrorCode::PROTOCOL_VIOLATION, message).into())
            }
        }
    }

    fn take_records(&mut self, mut body: Bytes, broker: &Arc<str>) -> Result<(), StreamEnd> {
        let page = body.len();
        let len = page as u64;
        self.progress.received = self.progress.received.saturating_add(len);
        let counters = &self.core.counters;
        counters.bytes_received.add(len);
        while !body.is_empty() {
            let batch = RecordBatch::split_first(&mut body).map_err(|error| {
                let place = self.place();
                Error::new(
                    ErrorCode::DATA_UNAVAILABLE,
                    format!("{place}: damaged batch: {error}"),
                )
            })?;
            self.core
                .counters
                .records_received
                .add(u64::from(batch.record_count()));
            if self.take_batch(batch, broker) {
                break;
            }
        }
        self.queue.share.spend(page);
        Ok(())
    }

    /// Queues a batch. Returns whether the end is reached.
    fn take_batch(&mut self, batch: RecordBatch, broker: &Arc<str>) -> bool {
        let next = self.progress.next.unwrap_or_else(|| batch.base_offset());
        // A broker sends whole stored batches, so one can begin before the position.
        if batch.attributes().control || batch.next_offset() <= next {
            return false;
        }
        // Append times never fall within a partition, so all later batches are beyond the end too.
        if batch.append_time().micros() >= self.progress.until_us {
            self.progress.until = next;
            return true;
        }
        if batch.base_offset() > next {
            self.missing(next, batch.base_offset(), GapReason::Unexplained);
        }
        let after = batch.next_offset();
        self.queue.committed(after);
        let received = ReceivedRecords {
            batch,
            from: next,
            until: self.progress.until,
            broker: Arc::clone(broker),
            arrived: self.core.clock.monotonic(),
        };
        match &self.filter {
            None => self.queue.push(received.into()),
            Some(filter) => push_matching(&self.queue, filter, received),
        }
        self.progress.next = Some(after);
        self.progress.is_done()
    }

    fn take_gap(&mut self, gap: &GapFrame) {
        let from = self.progress.next.unwrap_or(gap.from).max(gap.from);
        if gap.to <= from {
            return;
        }
        let reason = match gap.reason {
            WireReason::RETENTION => GapReason::Retention,
            WireReason::SLOW => GapReason::Slow,
            WireReason::DATA_LOSS => GapReason::DataLoss,
            _ => GapReason::Unexplained,
        };
        if reason == GapReason::Slow {
            self.core.events.publish(Event::Lagging {
                topic: Arc::clone(&self.topic),
                partition: self.queue.id,
                lag: gap.to.distance_from(from),
            });
        }
        self.missing(from, gap.to, reason);
        self.progress.next = Some(gap.to);
    }

    /// Moves past records that the broker left out because they do not match the filter, or because
    /// compaction has removed them.
    fn skip(&mut self, gap: &GapFrame) {
        let next = self.progress.next.unwrap_or(gap.from);
        if gap.to <= next {
            return;
        }
        if gap.from > next {
            self.missing(next, gap.from, GapReason::Unexplained);
        }
        self.queue.committed(gap.to);
        let from = next.max(gap.from);
        let to = gap.to.min(self.progress.until);
        if from < to && self.tombstones.take_gap(from) {
            self.missing(from, to, GapReason::Retention);
        } else {
            self.queue.skip_to(to);
        }
        self.progress.next = Some(gap.to);
    }

    fn missing(&self, from: Offset, to: Offset, reason: GapReason) {
        self.queue.push(QueueItem::Missing(Gap {
            topic: Arc::clone(&self.topic),
            partition: self.queue.id,
            from,
            to,
            reason,
        }));
    }
}

#[cfg(test)]
mod tests;
