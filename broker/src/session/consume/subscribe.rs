//! SUBSCRIBE streams: send batches as they are committed, within the subscriber's credit.
//!
//! A subscription has no queue. It waits for the high watermark to rise, and reads one page of
//! stored bytes at a time. Without credit it holds no records.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::memory::MemoryPermit;
use quorate_net::wake_gate::gated;
use quorate_protocol::{
    Audience, Compaction, CreditGrant, End, ErrorCode, Flags, Gap, GapReason, Kind, MarkTimes,
    Message, Offset, PassBoundary, Progress, RecordBatch, RecordFilter, SlowPolicy, Start,
    StreamAccept, StreamOpen, SubscribeParams, Text, TimeMark, Until,
};
use tokio::sync::watch;

use crate::auth::Permission;
use crate::metrics::Trace;
use crate::partition::{
    Leadership, Partition, PartitionReadError, PartitionStatus, SubscriberGuard,
};
use crate::quotas::{Direction, Throttle};
use crate::session::connection::{Session, open};
use crate::session::consume::boundary::BoundaryGate;
use crate::session::consume::cursor::{NextStep, SubscriptionCursor};
use crate::session::consume::filter::SubscriptionFilter;
use crate::session::consume::page::PageSize;
use crate::session::consume::replica::{ServedAs, not_current, resolve_after};
use crate::session::consume::time_marks::TimeMarks;
use crate::session::consume::{filter, page};
use crate::session::stream::credit::{SlowAction, SubscriberCredit};
use crate::session::stream::{Refusal, Stream, StreamError, trace};
use crate::transport::ReceivedFrame;

/// Serves one subscription until either side ends it.
pub(crate) async fn serve(
    session: &Arc<Session>,
    opened: &StreamOpen,
    role: ServedAs,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let params: SubscribeParams = open::params(opened)?;
    let slow = slow_policy(params.slow)?;
    let start = Start::try_from(params.start)
        .map_err(|error| Refusal::new(ErrorCode::INVALID_ARGUMENT, error.to_string()))?;
    let (partition, _grant) = open::target(session, opened, Permission::Subscribe).await?;
    role.admit(session, &partition, opened.deadline_ms).await?;
    // Subscribed before the start is resolved, which needs a leader: a loss of leadership is not
    // missed.
    let leadership = partition.leadership();
    let (next, serving) = match role {
        ServedAs::Leader => {
            let next = partition.resolve_start(start).await;
            (next.map_err(Refusal::from)?, Serving::Leader(leadership))
        }
        ServedAs::Follower(barrier) => {
            let (next, _) = resolve_after(&partition, barrier, start, Until::Never).await?;
            let checks = session.service().metadata().watch_follower(&partition);
            tracing::debug!(partition = partition.spec().label(), %next, "serving a subscription as a follower");
            (next, Serving::Follower(checks))
        }
    };
    let guard = partition.subscriber_joined(next, session.now_micros());
    let PartitionStatus {
        log_start,
        high_watermark,
        ..
    } = partition.describe();
    let accept = StreamAccept {
        start: next,
        log_start,
        high_watermark,
        credit: params.credit,
    };
    stream.send(&accept).await?;
    let subscription = SubscribeStream {
        session: Arc::clone(session),
        stream,
        high_watermark: partition.high_watermark(),
        role,
        serving,
        partition,
        cursor: SubscriptionCursor::new(next, slow, SubscriberCredit::new(params.credit)),
        boundary: BoundaryGate::default(),
        filter: None,
        marks: None,
        compaction: None,
        throttle: session.throttle(Direction::Deliver),
        guard,
        chunks: Vec::new(),
    };
    subscription.run().await
}

fn slow_policy(policy: SlowPolicy) -> Result<SlowAction, Refusal> {
    match policy {
        SlowPolicy::PAUSE => Ok(SlowAction::Pause),
        SlowPolicy::SKIP_TO_LATEST => Ok(SlowAction::SkipToLatest),
        SlowPolicy::DISCONNECT => Ok(SlowAction::Disconnect),
        other => {
            let detail = format!("unknown slow policy {other:?}");
            Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail))
        }
    }
}

/// One open SUBSCRIBE stream.
struct SubscribeStream<'a> {
    session: Arc<Session>,
    stream: &'a mut Stream,
    partition: Partition,
    high_watermark: watch::Receiver<Offset>,
    role: ServedAs,
    serving: Serving,
    cursor: SubscriptionCursor,
    boundary: BoundaryGate,
    /// Which records the subscriber wants, unless it wants all.
    filter: Option<SubscriptionFilter>,
    /// Schedules time marks, if the subscriber has asked for them.
    marks: Option<TimeMarks>,
    /// What the subscriber was last told about the compaction of the partition.
    compaction: Option<Compaction>,
    throttle: Throttle,
    /// Reports the position of the subscriber to the partition's metrics.
    guard: SubscriberGuard,
    /// Frames of the page being sent; empty between pages.
    chunks: Vec<Bytes>,
}

/// What ends a subscription because this replica should no longer serve it.
enum Serving {
    Leader(watch::Receiver<Leadership>),
    /// Changes at each check that the follower passes, and closes at the first that it fails.
    Follower(watch::Receiver<()>),
}

impl Serving {
    /// Cancel safe.
    async fn changed(&mut self) -> Option<SubscribeEvent> {
        match self {
            Self::Leader(leadership) => {
                leadership.changed().await.ok()?;
                Some(SubscribeEvent::Leadership(*leadership.borrow_and_update()))
            }
            Self::Follower(checks) => Some(SubscribeEvent::FollowerChecked {
                passed: checks.changed().await.is_ok(),
            }),
        }
    }
}

/// What to record of a page once it is sent.
struct SentPage {
    /// The records that the subscriber has asked for. Their batches may contain others.
    wanted: u64,
    next: Offset,
    /// When its last batch was appended, since the Unix epoch.
    appended_micros: u64,
    traces: Vec<Trace>,
}

/// What a subscription handles next.
enum SubscribeEvent {
    Frame(Option<ReceivedFrame>),
    NewRecords,
    Leadership(Leadership),
    FollowerChecked {
        passed: bool,
    },
    /// The subscriber has been without credit for too long, or must learn of skipped records.
    Timeout,
    Ending,
}

impl SubscribeStream<'_> {
    async fn run(mut self) -> Result<(), StreamError> {
        self.send_progress().await?;
        self.report_compaction().await?;

        let session = Arc::clone(&self.session);
        let ending = pin!(session.ending());
        let mut ending = gated(ending);
        loop {
            let now = self.session.monotonic();
            let high_watermark = *self.high_watermark.borrow_and_update();
            let step = (!self.boundary.is_holding()).then(|| self.cursor.poll(now, high_watermark));
            let event = match step {
                None => Box::pin(self.wait_at_boundary(now, &mut ending)).await?,
                Some(NextStep::Read { from, bytes_max }) => {
                    if let Some(end) = self.send_page(from, bytes_max).await? {
                        return self.end(end).await;
                    }
                    self.poll_event(&mut ending).await?
                }
                Some(NextStep::Skip { from, to }) => {
                    self.handle_slow();
                    self.send_gap(from, to, GapReason::SLOW).await?;
                    continue;
                }
                Some(NextStep::Disconnect) => {
                    self.handle_slow();
                    return self.end(too_slow()).await;
                }
                Some(NextStep::Wait) => {
                    let report = self.report_skipped(now, true).await?;
                    let mark = self.send_time_mark(now).await?;
                    let next = report.into_iter().chain(mark).min();
                    let timeout = next.map(|time| time.saturating_sub(now));
                    Some(self.wait_event(true, timeout, &mut ending).await?)
                }
                Some(NextStep::Stalled { until }) => {
                    let report = self.report_skipped(now, false).await?;
                    let next = until.into_iter().chain(report).min();
                    let timeout = next.map(|time| time.saturating_sub(now));
                    Some(self.wait_event(false, timeout, &mut ending).await?)
                }
            };
            // The client leaves a follower that is silent.
            if matches!(
                event,
                Some(SubscribeEvent::FollowerChecked { passed: true })
            ) {
                self.send_progress().await?;
            }
            if let Some(event) = event
                && let Some(end) = self.handle(event)?
            {
                return self.end(end).await;
            }
        }
    }

    /// Passes the boundary, or waits for an event until the next attempt.
    async fn wait_at_boundary(
        &mut self,
        now: Duration,
        ending: impl Future<Output = ()>,
    ) -> Result<Option<SubscribeEvent>, StreamError> {
        // Another partition may wait until the subscriber has come as far as this boundary.
        let report = self.report_skipped(now, true).await?;

        let (session, next) = (&self.session, self.cursor.next());
        let advancing = self
            .boundary
            .advance(session, &self.partition, next, self.stream);
        let Some(pause) = advancing.await? else {
            return Ok(None);
        };
        let timeout = report.map_or(pause, |time| pause.min(time.saturating_sub(now)));
        Ok(Some(self.wait_event(false, Some(timeout), ending).await?))
    }

    /// Waits for the next event, at most for `timeout`. New records count as an event only if the
    /// subscriber has `caught_up`.
    async fn wait_event(
        &mut self,
        caught_up: bool,
        timeout: Option<Duration>,
        ending: impl Future<Output = ()>,
    ) -> Result<SubscribeEvent, StreamError> {
        let Self {
            stream,
            high_watermark,
            serving,
            ..
        } = self;
        let event = tokio::select! {
            biased;
            frame = stream.receiver.next() => SubscribeEvent::Frame(frame?),
            () = ending => SubscribeEvent::Ending,
            Ok(()) = high_watermark.changed(), if caught_up => SubscribeEvent::NewRecords,
            Some(event) = serving.changed() => event,
            () = tokio::time::sleep(timeout.unwrap_or_default()), if timeout.is_some() => {
                SubscribeEvent::Timeout
            }
        };
        Ok(event)
    }

    /// Yields to other tasks between two pages, and returns an event that is ready. A subscriber
    /// that is far behind never waits otherwise, and a broker that has lost the leadership must
    /// stop serving it.
    async fn poll_event(
        &mut self,
        ending: impl Future<Output = ()>,
    ) -> Result<Option<SubscribeEvent>, StreamError> {
        let Self {
            stream, serving, ..
        } = self;
        let event = tokio::select! {
            biased;
            frame = stream.receiver.next() => Some(SubscribeEvent::Frame(frame?)),
            () = ending => Some(SubscribeEvent::Ending),
            Some(event) = serving.changed() => Some(event),
            () = tokio::task::yield_now() => None,
        };
        Ok(event)
    }

    /// Handles an event. Returns the reason if the subscription ends.
    fn handle(&mut self, event: SubscribeEvent) -> Result<Option<Refusal>, StreamError> {
        match event {
            SubscribeEvent::NewRecords => {
                self.guard.mark_caught_up(self.session.now_micros());
                Ok(None)
            }
            SubscribeEvent::Timeout => Ok(None),
            SubscribeEvent::Frame(Some(frame)) if frame.header.kind == Kind::CREDIT => {
                let grant = CreditGrant::decode_frame(&frame.header, &frame.body)?;
                self.cursor.credit.raise(grant.bytes, grant.records);
                Ok(None)
            }
            SubscribeEvent::Frame(Some(frame)) if frame.header.kind == Kind::AUDIENCE => {
                let audience = Audience::decode_frame(&frame.header, &frame.body)?;
                self.guard.set_audience(audience.subscribers);
                Ok(None)
            }
            SubscribeEvent::Frame(Some(frame)) if frame.header.kind == Kind::FILTER => {
                let filter = RecordFilter::decode_frame(&frame.header, &frame.body)?;
                if self.filter.is_some() {
                    let detail = "a SUBSCRIBE stream has at most one filter";
                    return Err(StreamError::fault(ErrorCode::PROTOCOL_VIOLATION, detail));
                }
                let next = self.cursor.next();
                let now = self.session.monotonic();
                self.filter = Some(SubscriptionFilter::new(filter, next, now));
                Ok(None)
            }
            SubscribeEvent::Frame(Some(frame)) if frame.header.kind == Kind::MARK_TIMES => {
                let wanted = MarkTimes::decode_frame(&frame.header, &frame.body)?;
                self.marks = Some(TimeMarks::new(wanted, self.session.monotonic()));
                Ok(None)
            }
            SubscribeEvent::Frame(Some(frame)) if frame.header.kind == Kind::PASS_BOUNDARY => {
                let answer = PassBoundary::decode_frame(&frame.header, &frame.body)?;
                self.boundary.take_answer(answer);
                Ok(None)
            }
            SubscribeEvent::Frame(Some(frame)) => {
                Err(StreamError::unexpected(frame.header.kind, "SUBSCRIBE"))
            }
            SubscribeEvent::Frame(None) => Ok(Some(Refusal::new(
                ErrorCode::OK,
                "closed by the subscriber",
            ))),
            SubscribeEvent::Ending => Ok(Some(self.session.expiry_reason())),
            SubscribeEvent::FollowerChecked { passed } => {
                let serves = passed && self.partition.followers_may_serve();
                Ok((!serves).then(|| not_current(&self.partition)))
            }
            SubscribeEvent::Leadership(now) => {
                let lost = !now.ready;
                Ok(lost.then(|| open::not_serving(&self.session, &self.partition, now)))
            }
        }
    }

    /// Sends one page. Returns the reason if the subscription ends before it is sent.
    async fn send_page(
        &mut self,
        from: Offset,
        bytes: u64,
    ) -> Result<Option<Refusal>, StreamError> {
        let bytes = bytes.min(self.throttle.page_bytes_max());
        let bytes_max = match self.filter {
            None => self.session.page_bytes(bytes),
            Some(_) => self.session.page_bytes(bytes).min(filter::PAGE_BYTES_MAX),
        };
        let (session, partition, until) = (&self.session, &self.partition, Offset::new(u64::MAX));
        let memory = match partition.page_memory(session.holder(), from, until, bytes_max) {
            Ok(memory) => Some(memory),
            Err(request) => Box::pin(session.await_memory(request, self.stream)).await?,
        };
        let Some(mut memory) = memory else {
            return Ok(Some(session.expiry_reason()));
        };
        let read = partition.read_until(from, until, bytes_max, &memory).await;
        memory.resize(read.as_deref().map_or(0, page::bytes_of));
        let mut batches = match read {
            Ok(batches) => batches,
            Err(PartitionReadError::OutOfRange { start, .. }) if start > from => {
                self.send_gap(from, start, GapReason::RETENTION).await?;
                return Ok(None);
            }
            Err(error) => {
                page::log_damage(&self.session, &self.partition, &error);
                return Ok(Some(error.into()));
            }
        };
        // After the read, so that the limit is that of each boundary among these records.
        let Some(limit) = self.boundary.limit(session, partition, from) else {
            return Ok(None);
        };
        batches.retain(|batch| batch.base_offset() < limit);
        // Before the read, the report could lack a pass that has removed records of this page.
        self.report_compaction().await?;
        if batches.is_empty() && self.partition.is_compacted() {
            let end = *self.high_watermark.borrow();
            self.send_gap(from, end, GapReason::FILTERED).await?;
            return Ok(None);
        }
        let Some(last) = batches.last() else {
            let detail = "committed records are missing in the log";
            return Ok(Some(Refusal::new(ErrorCode::DATA_UNAVAILABLE, detail)));
        };
        if self.filter.is_some() {
            return self.send_matching(&batches, memory).await;
        }
        let wanted = |batch: &RecordBatch| {
            batch
                .next_offset()
                .distance_from(batch.base_offset().max(from))
        };
        let sent = SentPage {
            wanted: batches.iter().map(wanted).sum(),
            next: last.next_offset(),
            appended_micros: last.append_time().micros(),
            traces: self.traces_of(&batches),
        };
        let page = page::append_with_gaps(&mut self.chunks, from, batches);
        if let Some(end) = self.await_quota(page.bytes).await? {
            return Ok(Some(end));
        }
        self.cursor.sent(sent.next, page.bytes, page.records);
        let progress = self.progress();
        self.chunks.push(progress.to_frame());
        self.stream
            .sender
            .send_page(&mut self.chunks, memory)
            .await?;
        self.handle_sent(page, sent);
        Ok(None)
    }

    /// Tells the subscriber of a compacted topic what is removed: at first, and whenever further
    /// tombstones have expired.
    async fn report_compaction(&mut self) -> Result<(), StreamError> {
        if !self.partition.is_compacted() {
            return Ok(());
        }
        let compaction = self.partition.log().compaction();
        let told = self.compaction.replace(compaction);
        if told.is_some_and(|told| told.tombstones_end == compaction.tombstones_end) {
            return Ok(());
        }

        self.chunks.push(compaction.to_frame_with(Flags::NONE));
        Ok(self.stream.sender.send_all(&mut self.chunks).await?)
    }

    /// Waits until the quota allows a page. Returns the reason if the subscription ends first.
    async fn await_quota(&mut self, bytes: u64) -> Result<Option<Refusal>, StreamError> {
        let turn = self
            .session
            .await_quota(&mut self.throttle, self.stream, bytes);
        Ok((!turn.await?).then(|| self.session.expiry_reason()))
    }

    /// Sends the records of a page that match the filter, and notes how far the others go. Returns
    /// the reason if the subscription ends first.
    async fn send_matching(
        &mut self,
        batches: &[RecordBatch],
        memory: MemoryPermit,
    ) -> Result<Option<Refusal>, StreamError> {
        let now = self.session.monotonic();
        let Some(filter) = &mut self.filter else {
            return Ok(None);
        };
        let decompressed = self.partition.decompressed();
        let page = filter.append(&mut self.chunks, batches, decompressed, now);
        if let Some(end) = self.await_quota(page.size.bytes).await? {
            return Ok(Some(end));
        }
        self.cursor
            .sent(page.next, page.size.bytes, page.size.records);
        if !self.chunks.is_empty() {
            let progress = self.progress();
            self.chunks.push(progress.to_frame());
            self.stream
                .sender
                .send_page(&mut self.chunks, memory)
                .await?;
        }
        if page.matching.is_empty() {
            self.guard.handle_sent(page.next, page.appended_micros);
            return Ok(None);
        }
        let sent = SentPage {
            wanted: page.matches,
            next: page.next,
            appended_micros: page.appended_micros,
            traces: self.traces_of(&page.matching),
        };
        self.handle_sent(page.size, sent);
        Ok(None)
    }

    /// Reports skipped offsets if that is due. Returns when the next report is. `at_end`: all
    /// records were read.
    async fn report_skipped(
        &mut self,
        now: Duration,
        at_end: bool,
    ) -> Result<Option<Duration>, StreamError> {
        let next = self.cursor.next();
        let Some(filter) = &mut self.filter else {
            return Ok(None);
        };
        match filter.report_time(next, at_end) {
            Some(time) if time <= now => {
                self.chunks.extend(filter.report(next, now));
                let progress = self.progress();
                self.chunks.push(progress.to_frame());
                self.stream.sender.send_all(&mut self.chunks).await?;
                Ok(None)
            }
            later => Ok(later),
        }
    }

    /// Sends a time mark to a caught-up subscriber if one is due. Returns when the next one is.
    async fn send_time_mark(&mut self, now: Duration) -> Result<Option<Duration>, StreamError> {
        let Some(marks) = &mut self.marks else {
            return Ok(None);
        };
        let due = marks.take_due(now);
        let next = marks.next();
        let time = self.partition.later_than(self.session.now_micros());
        // A record that was committed meanwhile may have an earlier time than the mark.
        let sent_all = self.cursor.next() == *self.high_watermark.borrow();
        if let Some(time) = time.filter(|_| due && sent_all) {
            self.stream.send(&TimeMark { time }).await?;
        }
        Ok(Some(next))
    }

    /// The traces of these batches. Only deliveries to a caught-up subscriber are traced, not reads
    /// of history.
    fn traces_of(&self, batches: &[RecordBatch]) -> Vec<Trace> {
        if self.cursor.had_caught_up() {
            trace::traces_of(&self.partition, batches)
        } else {
            Vec::new()
        }
    }

    fn handle_sent(&self, page: PageSize, sent: SentPage) {
        let partition = &self.partition;
        let service = self.session.service();
        let records = sent.wanted.saturating_mul(self.guard.recipients());
        partition.meter().delivered.add(records, page.bytes);
        self.role
            .count_delivered(&self.session, partition, page.bytes);
        self.guard.handle_sent(sent.next, sent.appended_micros);
        if !self.cursor.had_caught_up() {
            return;
        }
        let now = self.session.now_micros();
        let age = now.saturating_sub(sent.appended_micros);
        service
            .metrics()
            .handle_delivery(Duration::from_micros(age));
        if let Some(tracer) = service.tracer() {
            for trace in sent.traces {
                trace::record_delivered(
                    tracer,
                    partition,
                    trace,
                    self.session.id(),
                    sent.appended_micros,
                    now,
                );
            }
        }
    }

    fn handle_slow(&self) {
        let metrics = self.session.service().metrics();
        metrics.handle_slow(self.cursor.slow_action());
    }

    async fn send_gap(
        &mut self,
        from: Offset,
        to: Offset,
        reason: GapReason,
    ) -> Result<(), StreamError> {
        tracing::debug!(%from, %to, ?reason, "subscriber skips records");
        if let Some(filter) = &mut self.filter {
            let now = self.session.monotonic();
            self.chunks.extend(filter.report(from, now));
            self.stream.sender.send_all(&mut self.chunks).await?;
            filter.jump(to);
        }
        self.cursor.jump(to);
        self.stream.send(&Gap { from, to, reason }).await?;
        self.send_progress().await
    }

    fn progress(&self) -> Progress {
        let high_watermark = *self.high_watermark.borrow();
        Progress {
            high_watermark,
            lag: high_watermark.distance_from(self.cursor.next()),
        }
    }

    async fn send_progress(&mut self) -> Result<(), StreamError> {
        let progress = self.progress();
        self.stream.send(&progress).await
    }

    async fn end(self, reason: Refusal) -> Result<(), StreamError> {
        let end = End {
            code: reason.code,
            detail: Text::clipped(&reason.detail),
        };
        self.stream.send(&end).await?;
        self.stream.finish().await
    }
}

fn too_slow() -> Refusal {
    let detail = "the subscriber gave no credit for too long: subscribe again from the last offset it processed";
    Refusal::new(ErrorCode::SLOW_CONSUMER, detail)
}
