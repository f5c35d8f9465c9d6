//! The stream of a member with one broker: joins, sends heartbeats, and settles records.
//!
//! | state | ends when | next |
//! |---|---|---|
//! | connecting | the broker accepts the stream | joining |
//! | joining: `joined_at` is set | `GroupJoined` arrives | joined |
//! | joined | the application leaves | leaving |
//! | leaving | all answers are stored, or after `LEAVE_TIME_MAX` | the task ends |
//! | stepped out: it has left because the application hangs | that asks for a record | connecting |
//!
//! An error before the member leaves suspends this broker's partitions, and leads to connecting
//! after a backoff. A final error ends the whole member. What must survive a stream is in
//! [`Assigned`]; a [`Schedule`] belongs to one stream.
//!
//! Invariants:
//! * A session counts from when the join or the ping was *sent*. The broker counts from when it
//!   arrived, so the member gives a partition up before the broker assigns it to another.
//! * A stream that is to be opened again is reset, because finishing it means leaving the group.
//! * The shared state passes its own check at each heartbeat, or the member ends.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::internal::millis_u32;
use quorate_protocol::{
    Assign, AssignDetails, AssignTerm, Backoffs, Body, Bounded, BrokerId, Compaction, Demand, End,
    ErrorClass, ErrorCode, GroupJoin, GroupJoined, GroupOrder, GroupParams, GroupSettings, Kind,
    LeaseGrant, LeasedRecord, MemberId, MemberName, MemberState, MemberWorker, PartitionId, Ping,
    Pong, ProducerEpoch, Recall, ReceiptsFailed, Settled, StreamOpen, StreamType, Suspects, Term,
    Text, TopicId, Unassign, WorkerResumed,
};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::Commit;
use crate::connection::{Frame, FrameReceiver, PRIORITY_GROUP, Stream};
use crate::consumer::ArrivingPage;
use crate::error::{Error, Result};
use crate::event::QuotaLimit;
use crate::group::assigned::Assigned;
use crate::group::heartbeats::{PINGS_PER_SESSION, UnansweredPings};
use crate::group::join_progress::JoinProgress;
use crate::runtime::random::random;
use crate::timeouts::retry::{RETRY_MIN, Retry};

/// How long releasing the partitions may take when the member leaves.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(3);

/// The member's identity, the same for all brokers.
#[derive(Debug, Clone)]
pub(super) struct MemberIdentity {
    pub(super) member: MemberId,
    pub(super) epoch: ProducerEpoch,
    pub(super) topics: Bounded<Text<128>, 64>,
    /// Whether the member keeps its partitions while it is away.
    pub(super) stays: bool,
    /// The process to which it passes all its records.
    pub(super) worker: Option<MemberWorker>,
    pub(super) resumed: Option<Arc<WorkerResumed>>,
}

/// A member's stream to one broker.
#[derive(Debug, Clone)]
pub(super) struct MemberStream {
    pub(super) assigned: Arc<Assigned>,
    pub(super) identity: MemberIdentity,
    pub(super) broker: BrokerId,
    /// Cancelled when the member leaves.
    pub(super) cancel: CancellationToken,
    /// Cancelled before `cancel` if a named member is to release its partitions.
    pub(super) leave: CancellationToken,
    pub(super) joining: watch::Sender<JoinProgress>,
    /// False once the group's settings were changed while the member ran: it continues with the new
    /// ones.
    pub(super) expects_all: bool,
}

/// Why a stream has ended.
enum StreamEnd {
    /// The member has left.
    Left,
    Failed(Error),
}

impl From<Error> for StreamEnd {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// When heartbeats and settled records are sent.
struct Schedule {
    ping_at: Duration,
    /// None while there is nothing to send.
    flush_at: Option<Duration>,
    /// When the member asked to join, until that is answered.
    joined_at: Option<Duration>,
    pings: UnansweredPings,
    /// The term of the next Assign frame.
    term: Term,
    /// What the next Records frame holds, and when it began to arrive.
    grant: Option<(LeaseGrant, Duration)>,
    /// What has come before the next Assign or LeaseGrant frame.
    details: Vec<AssignDetails>,
    suspects: Vec<Suspects>,
    backoffs: Vec<Backoffs>,
    compaction: Compaction,
    /// What has come before the next LeaseNotice frame.
    failures: Vec<LeasedRecord>,
    broker_name: Arc<str>,
    /// The last demand that was sent.
    demand: Option<Demand>,
    /// The state that the broker knows.
    state: MemberState,
    /// LeaseNotice frames with failed records that the member has not confirmed.
    unconfirmed: usize,
    /// When to check for long-running and unused records.
    watch_at: Option<Duration>,
    /// When to check for expired handle timeouts.
    expire_at: Option<Duration>,
}

impl Schedule {
    /// When there is something to do.
    fn next(&self) -> Duration {
        let others = [self.flush_at, self.expire_at, self.watch_at];
        others
            .into_iter()
            .flatten()
            .fold(self.ping_at, Duration::min)
    }
}

/// Fails the callers that wait for a broker's confirmation, however the stream's task ends.
struct GiveUpOnDrop(Arc<Assigned>, BrokerId);

impl Drop for GiveUpOnDrop {
    fn drop(&mut self) {
        self.0.give_up(self.1);
    }
}

impl MemberStream {
    /// Keeps the stream until the member leaves or cannot continue.
    pub(super) async fn run(mut self) {
        let core = Arc::clone(&self.assigned.core);
        let _give_up = GiveUpOnDrop(Arc::clone(&self.assigned), self.broker);
        let _user = core.pool.register_user();
        let mut retry = Retry::new(core.options.client.reconnect_max);
        let mut lost_leaders = self.assigned.lost_leaders();

        loop {
            let since = core.clock.monotonic();
            lost_leaders.mark_unchanged();
            let ended = tokio::select! {
                biased;
                () = core.cancel.cancelled() => {
                    self.assigned.fail(Error::closed("client"));
                    return;
                }
                ended = self.connect() => ended,
            };
            self.assigned.suspend(self.broker);

            let error = match ended {
                StreamEnd::Left if self.assigned.has_stepped_out(self.broker) => {
                    tokio::select! {
                        biased;
                        () = self.cancel.cancelled() => return,
                        () = core.cancel.cancelled() => return self.assigned.fail(Error::closed("client")),
                        () = self.assigned.wait_for_application(self.broker) => continue,
                    }
                }
                StreamEnd::Left => return,
                StreamEnd::Failed(error) => error,
            };

            // The settings matched when the member first joined, so the group was changed since.
            // The member tries once more, expecting only the settings that cannot change.
            let was_changed =
                error.code() == ErrorCode::ALREADY_EXISTS && self.joining.borrow().is_decided;
            if was_changed && take(&mut self.expects_all) {
                continue;
            }
            if is_final(&error) && !core.pool.may_recover(&error) {
                let error = error.at(format_args!("group {}", self.assigned.name));
                self.assigned.fail(error);
                self.note(JoinProgress::note_decision);
                return;
            }

            self.note(JoinProgress::note_failure);
            tracing::debug!(group = self.assigned.name, broker = %self.broker, %error, "member disconnected");
            let lasted = core.clock.monotonic().saturating_sub(since);
            retry.ended(lasted > self.assigned.options.session_timeout, lasted);

            let pause = pause(error.retry_after(), retry.wait(random()), &mut lost_leaders);
            tokio::select! {
                () = pause => self.assigned.expire(),
                () = core.pool.reconnected() => self.assigned.expire(),
                () = self.cancel.cancelled() => return,
                () = core.cancel.cancelled() => {
                    self.assigned.fail(Error::closed("client"));
                    return;
                }
            }
        }
    }

    fn note(&self, step: fn(&mut JoinProgress, BrokerId)) {
        self.joining
            .send_modify(|joining| step(joining, self.broker));
    }

    async fn connect(&self) -> StreamEnd {
        let pool = &self.assigned.core.pool;
        let open = self.stream_open();
        let opening = pool.open(Some(self.broker), &open, PRIORITY_GROUP);
        let opened = tokio::select! {
            opened = opening => opened,
            () = self.cancel.cancelled() => return StreamEnd::Left,
        };
        let mut guard = match opened {
            Ok(stream) => ResetOnDrop {
                stream,
                has_left: false,
            },
            Err(rejected) => return rejected.error.into(),
        };

        self.note(JoinProgress::note_opened);
        let served = self.serve(&mut guard.stream).await;
        guard.has_left = served.as_ref().err().is_none_or(is_final);
        served.map_or_else(StreamEnd::from, |()| StreamEnd::Left)
    }

    fn stream_open(&self) -> StreamOpen {
        let core = &self.assigned.core;
        let params = GroupParams {
            group: Text::clipped(&self.assigned.name),
            member: self.identity.member,
            epoch: self.identity.epoch,
            session_ms: millis_u32(self.assigned.options.session_timeout),
            stays: self.identity.stays,
        };
        let Ok(params) = params.to_blob() else {
            unreachable!("the parameters of a group are far below the limit of a blob");
        };
        core.stream_open(
            StreamType::GROUP,
            TopicId::new(0),
            PartitionId::new(0),
            params,
        )
    }

    async fn serve(&self, stream: &mut Stream) -> Result<()> {
        let clock = self.assigned.core.clock;
        let options = &self.assigned.options;
        let began = clock.monotonic();
        let settings = options.expected(self.assigned.core.cluster_clock.micros());
        let expected = settings.iter().filter(|setting| {
            self.expects_all || !GroupSettings::can_change(setting.name.as_str())
        });
        let join = GroupJoin {
            topics: self.identity.topics.clone(),
            settings: Bounded::clipped(expected.cloned()),
        };

        if let Some(name) = &options.member {
            let name = Text::clipped(name);
            stream.sender.send(&MemberName { name }).await?;
        } else if let Some(worker) = &self.identity.worker {
            stream.sender.send(worker).await?;
        }
        stream.sender.send(&join).await?;
        if let Some(resumed) = &self.identity.resumed {
            stream.sender.send_optional(&**resumed).await?;
        }

        self.assigned.connect(self.broker, stream.rtt);
        let mut work = self.assigned.work_for(self.broker);
        // Answers and the demand may be left from the stream before.
        work.mark_changed();
        let mut schedule = Schedule {
            ping_at: began + options.session_timeout / PINGS_PER_SESSION,
            flush_at: None,
            joined_at: Some(began),
            pings: UnansweredPings::default(),
            term: Term::default(),
            grant: None,
            broker_name: Arc::clone(&stream.name),
            details: Vec::new(),
            suspects: Vec::new(),
            backoffs: Vec::new(),
            compaction: Compaction::default(),
            failures: Vec::new(),
            demand: None,
            state: MemberState::default(),
            unconfirmed: 0,
            watch_at: None,
            expire_at: self.assigned.expire_handlers(),
        };

        let mut page = ArrivingPage::default();
        loop {
            tokio::select! {
                frame = self.receive(&mut stream.receiver, &mut page) => match frame? {
                    Some(frame) => self.take(&frame, &mut schedule)?,
                    None => return self.leave_without_memory(stream, &mut schedule).await,
                },
                Ok(()) = work.changed() => {
                    let wait = self.assigned.commit_wait(self.broker);
                    if wait.is_zero() {
                        // A timer would be up to a millisecond late.
                        self.flush(stream, &mut schedule, false).await?;
                        continue;
                    }
                    let due = clock.monotonic() + wait;
                    schedule.flush_at = Some(schedule.flush_at.map_or(due, |at| at.min(due)));
                }
                () = clock.sleep_until(schedule.next()) => {
                    self.send_due(stream, &mut schedule).await?;
                    if self.assigned.step_out(self.broker) {
                        return self.leave(stream, &mut schedule).await;
                    }
                }
                () = self.cancel.cancelled() => return self.leave(stream, &mut schedule).await,
            }
        }
    }

    /// The next frame, or `None` if there is no memory for it. Cancel-safe.
    async fn receive(
        &self,
        receiver: &mut FrameReceiver,
        page: &mut ArrivingPage,
    ) -> Result<Option<Frame>> {
        let core = &self.assigned.core;
        if let Some(header) = receiver.peek().await?
            && !page.admit(core, &header, false)
        {
            return Ok(None);
        }
        let frame = receiver.next().await?.ok_or_else(ended_by_broker)?;
        // The first header may have been that of a skipped frame.
        Ok(page
            .admit(core, &frame.header, false)
            .then(|| page.attach(frame)))
    }

    /// Waiting would hold up the heartbeats behind the page. The member leaves all brokers in
    /// order, so that its records are leased again without a failed attempt.
    async fn leave_without_memory(
        &self,
        stream: &mut Stream,
        schedule: &mut Schedule,
    ) -> Result<()> {
        self.flush(stream, schedule, false).await?;
        self.assigned.fail(ArrivingPage::refusal());
        self.cancel.cancel();
        self.leave(stream, schedule).await
    }

    async fn send_due(&self, stream: &mut Stream, schedule: &mut Schedule) -> Result<()> {
        let now = self.assigned.core.clock.monotonic();
        if schedule.expire_at.is_some_and(|at| at <= now) {
            schedule.expire_at = self.assigned.expire_handlers();
        }
        // Without records from this broker, the check runs with each heartbeat.
        let is_watched = schedule.watch_at.unwrap_or(schedule.ping_at) <= now;
        if is_watched {
            schedule.watch_at = self.assigned.check_in_flight(self.broker);
        }
        // An application that has become slow returns its prefetched records, and one that keeps a
        // revoked partition for too long loses it.
        let has_changed =
            is_watched && (self.assigned.is_work_queue() || self.assigned.is_recalled(self.broker));
        if has_changed || schedule.flush_at.is_some_and(|at| at <= now) {
            self.flush(stream, schedule, false).await?;
        }
        if schedule.ping_at <= now {
            self.assigned.check();
            self.assigned.warn_of_held_record();
            self.assigned.expire();
            // The broker may still count these partitions as assigned. It assigns them again only
            // on a new stream.
            if self.assigned.take_expired(self.broker) {
                if let Some((_, began)) = schedule.grant {
                    self.assigned.note_transfer(self.broker, None, began);
                }
                let message = "no heartbeat was answered within group.session_timeout_ms";
                return Err(Error::new(ErrorCode::SESSION_EXPIRED, message));
            }
            schedule.ping_at = now + self.assigned.options.session_timeout / PINGS_PER_SESSION;
            let nonce = schedule.pings.add(now);
            stream.sender.send(&Ping { nonce }).await?;
        }
        Ok(())
    }

    async fn flush(
        &self,
        stream: &mut Stream,
        schedule: &mut Schedule,
        release: bool,
    ) -> Result<()> {
        schedule.flush_at = None;
        let demand = self
            .assigned
            .is_work_queue()
            .then(|| self.assigned.demand(self.broker));
        if let Some((state, changes_at)) = self.assigned.member_state() {
            schedule.flush_at = changes_at;
            if std::mem::replace(&mut schedule.state, state) != state {
                stream.sender.send(&state).await?;
            }
        }

        let before = std::mem::replace(&mut schedule.demand, demand);
        let mut demand = demand.filter(|demand| Some(*demand) != before);

        // The broker leases again as soon as it has the answers, so it gets a narrower demand
        // first.
        let is_narrower = |demand: &mut Demand| {
            before.is_some_and(|before| {
                demand.records < before.records || demand.untried || demand.standby
            })
        };
        send_demand(stream, demand.take_if(is_narrower)).await?;

        // Each repetition of the last demand confirms one frame: the demand does not count its
        // records, so the broker may use their capacity again.
        let last = if demand.is_some() {
            before
        } else {
            schedule.demand
        };
        for _ in 0..take(&mut schedule.unconfirmed) {
            send_demand(stream, last).await?;
        }

        for report in self.assigned.receipt_reports(self.broker) {
            stream.sender.send(&report).await?;
        }

        // A claim comes after failures, and before other answers.
        loop {
            for request in self.assigned.requests(self.broker, release) {
                stream.sender.send(&request).await?;
            }
            let claims = self.assigned.claims(self.broker);
            if claims.is_empty() {
                break;
            }
            for claim in claims {
                stream.sender.send(&claim).await?;
            }
        }

        if let Some(running) = self.assigned.announcement(self.broker) {
            stream.sender.send(&running).await?;
        }

        // A wider demand comes last, and a Fetch carries its own.
        let Some(fetch) = self.assigned.take_fetch(self.broker) else {
            return send_demand(stream, demand).await;
        };
        schedule.demand = Some(fetch.demand);
        stream.sender.send(&fetch).await
    }

    fn take_settings(&self, joined: &GroupJoined, schedule: &mut Schedule) -> Result<()> {
        let mut settings = GroupSettings::default();
        let applied = settings.apply(&joined.settings);
        applied.map_err(|error| Error::new(ErrorCode::UNSUPPORTED_VERSION, error.to_string()))?;
        self.check_order(settings.order)?;
        self.assigned.set_settings(&settings);
        // The first of these frames answers the join. Later ones have changed settings.
        if let Some(sent) = schedule.joined_at.take() {
            self.assigned.confirm_session(self.broker, sent);
        }
        self.note(JoinProgress::note_decision);
        Ok(())
    }

    fn take(&self, frame: &Frame, schedule: &mut Schedule) -> Result<()> {
        match frame.header.kind {
            Kind::INHERITED => self.assigned.inherit(frame.decode()?),
            Kind::GROUP_JOINED => self.take_settings(&frame.decode()?, schedule)?,
            Kind::PONG => {
                let Pong { nonce } = frame.decode()?;
                if let Some(sent) = schedule.pings.answer(nonce) {
                    self.assigned.confirm_session(self.broker, sent);
                }
            }
            Kind::NUMBER_DELIVERIES => self.assigned.begin_numbering(frame.decode()?),
            Kind::ASSIGN_TERM => schedule.term = frame.decode::<AssignTerm>()?.term,
            Kind::ASSIGN => {
                let assign: Assign = frame.decode()?;
                let details = take(&mut schedule.details);
                let suspects = take(&mut schedule.suspects);
                let backoffs = take(&mut schedule.backoffs);
                self.assigned.assign(
                    self.broker,
                    schedule.term,
                    &assign,
                    &details,
                    &suspects,
                    &backoffs,
                    take(&mut schedule.compaction),
                )?;
            }
            Kind::ASSIGN_DETAILS => schedule.details.push(frame.decode()?),
            Kind::BACKOFFS => schedule.backoffs.push(frame.decode()?),
            Kind::COMPACTION => schedule.compaction = frame.decode()?,
            Kind::SUSPECTS => schedule.suspects.push(frame.decode()?),
            Kind::RECALL => {
                let Recall { assignment } = frame.decode()?;
                self.assigned.recall(self.broker, assignment);
            }
            Kind::UNASSIGN => {
                let Unassign { assignment, code } = frame.decode()?;
                self.assigned.unassign(self.broker, assignment, code);
            }
            Kind::RECEIPTS_FAILED => {
                schedule.failures = frame.decode::<ReceiptsFailed>()?.records.into_vec()
            }
            Kind::LEASE_NOTICE => {
                let answered = frame.decode()?;
                self.assigned.take_lease_answers(
                    self.broker,
                    &answered,
                    &take(&mut schedule.failures),
                );
                schedule.unconfirmed += usize::from(!answered.failed.is_empty());
            }
            Kind::MISSED => self.assigned.missed(self.broker, &frame.decode()?),
            Kind::THROTTLED => self
                .assigned
                .core
                .report_quota(QuotaLimit::Deliver, &frame.decode()?),
            Kind::LEASE_GRANT => {
                schedule.grant = Some((frame.decode()?, self.assigned.core.clock.monotonic()))
            }
            Kind::RECORDS => {
                // Records that no LeaseGrant frame has announced are not leased to this member.
                if let Some((grant, began)) = schedule.grant.take() {
                    self.assigned
                        .note_transfer(self.broker, Some(&grant), began);
                    let suspects = take(&mut schedule.suspects);
                    self.assigned.receive_leases(
                        self.broker,
                        &grant,
                        &suspects,
                        frame.body.clone(),
                        &schedule.broker_name,
                    )?;
                    schedule
                        .watch_at
                        .get_or_insert_with(|| self.assigned.offer_end());
                }
            }
            Kind::SETTLED => {
                let settled: Settled = frame.decode()?;
                self.assigned.answered(self.broker, &settled)?;
            }
            Kind::END => {
                let End { code, detail } = frame.decode()?;
                return Err(Error::new(code, detail.as_str()));
            }
            kind => {
                let message = format!("{kind:?} does not belong on a GROUP stream");
                return Err(Error::new(ErrorCode::PROTOCOL_VIOLATION, message));
            }
        }
        Ok(())
    }

    /// Refuses options that have no meaning in a group with this order.
    fn check_order(&self, order: GroupOrder) -> Result<()> {
        if order != GroupOrder::Partition && self.assigned.options.commit == Commit::Manual {
            return Err(Error::invalid(
                "group.commit = manual needs a group with the order `partition`",
            ));
        }
        Ok(())
    }

    /// Commits the answers, releases the partitions, and ends the stream.
    async fn leave(&self, stream: &mut Stream, schedule: &mut Schedule) -> Result<()> {
        let is_aborted = self.assigned.is_aborted();
        // After a crash nothing is released, so that the broker treats the records in flight as
        // suspects. A named member keeps its partitions for its next process.
        let release = !is_aborted
            && (!self.identity.stays
                || self.leave.is_cancelled()
                || self.assigned.has_stepped_out(self.broker));

        // A dead letter may still be on its way.
        let mut work = self.assigned.work_for(self.broker);
        let finishing = async {
            // The end of the stream alone would say neither that the application has crashed, nor
            // that a named member does not return.
            if is_aborted || (release && self.identity.stays) {
                let code = if is_aborted {
                    ErrorCode::SESSION_EXPIRED
                } else {
                    ErrorCode::OK
                };
                let detail = Text::default();
                stream.sender.send(&End { code, detail }).await?;
            }
            loop {
                self.flush(stream, schedule, release).await?;
                if self.assigned.is_finished(self.broker, release) {
                    return Ok(());
                }
                tokio::select! {
                    frame = stream.receiver.next() => match frame? {
                        Some(frame) => self.take(&frame, schedule)?,
                        None => return Err(ended_by_broker()),
                    },
                    Ok(()) = work.changed() => {}
                }
            }
        };

        // What is not stored in time is redelivered.
        let finished = timeout(LEAVE_TIME_MAX, finishing).await;
        if let Ok(Err(error)) = &finished {
            tracing::debug!(group = self.assigned.name, %error, "could not leave the group in order");
        }

        stream.sender.finish();
        let closing = async { while let Ok(Some(_)) = stream.receiver.next().await {} };
        // The broker notices the end of the stream also without this.
        let _ = timeout(LEAVE_TIME_MAX, closing).await;
        Ok(())
    }
}

/// A dropped stream is finished, which tells the broker that the member has left in order. That is
/// not true while it reconnects, or when its client is closed while handlers still run.
struct ResetOnDrop {
    stream: Stream,
    has_left: bool,
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if !self.has_left {
            self.stream.sender.reset();
        }
    }
}

/// Waits for the time that a broker has `requested`, or else for the backoff. That ends early when
/// a partition loses its leader: the next one may be the broker that was away, and it has to hear
/// from the member within the session timeout.
async fn pause(
    requested: Option<Duration>,
    backoff: Duration,
    lost_leaders: &mut watch::Receiver<()>,
) {
    if let Some(requested) = requested {
        return sleep(requested).await;
    }

    let leader_lost = async {
        sleep(RETRY_MIN).await;
        lost_leaders.changed().await
    };
    tokio::select! {
        biased;
        () = sleep(backoff) => {}
        Ok(()) = leader_lost => {}
    }
}

async fn send_demand(stream: &mut Stream, demand: Option<Demand>) -> Result<()> {
    match demand {
        Some(demand) => stream.sender.send(&demand).await,
        None => Ok(()),
    }
}

fn ended_by_broker() -> Error {
    Error::new(ErrorCode::LEADER_UNKNOWN, "the broker ended the stream")
}

/// Whether the member cannot continue with any broker.
fn is_final(error: &Error) -> bool {
    let code = error.code();
    match code.class() {
        ErrorClass::Fault | ErrorClass::Fenced | ErrorClass::Auth => !code.is_retryable(),
        ErrorClass::Throttled => code == ErrorCode::QUOTA_EXCEEDED,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3_600);

    #[tokio::test(start_paused = true)]
    async fn lost_leader_ends_a_backoff_but_no_requested_wait() {
        for (requested, is_lost, ends) in [
            (None, true, true),
            (None, false, false),
            (Some(LONG), true, false),
        ] {
            let (lost, mut lost_leaders) = watch::channel(());
            lost.send_if_modified(|()| is_lost);

            let paused = timeout(LONG / 2, pause(requested, LONG, &mut lost_leaders)).await;
            assert_eq!(paused.is_ok(), ends);
        }
    }
}
