//! Consumes work queues on behalf of callers that keep no connection.
//!
//! The gateway joins the consumer group, with a separate member for each caller. It returns each
//! record with a receipt, by which any gateway can settle it. The brokers store the lease before
//! that, so it survives a crash of the gateway. A record whose lease expires is redelivered.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{
    BatchWait, ErrorCode, Gap, Group, GroupRecord, InheritedSetting, LoanReceipt, MessageId, Record,
};
use quorate_net::memory::{MemoryPermit, Purpose};
use quorate_protocol::internal::MEMBER_RECORDS_MAX;
use quorate_protocol::{HoldMode, MemberWorker, RemoteWorker};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::clients::caller_clients::CallerClients;
use crate::clock::GatewayClock;
use crate::memory::{CONSUMER_BYTES, CallerMemory, record_bytes};
use crate::problem::Problem;

/// The maximum number of members, over all consumer groups. Each has a stream to every broker.
const MEMBERS_MAX: usize = 1_000;
/// The maximum number of event streams, over all consumer groups.
const STREAMS_MAX: usize = 1_000;
/// A response ends with the record that reaches this size.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// What is reserved for a record until its size is known.
const RECORD_BYTES_ESTIMATE: usize = 64 << 10;
/// The records that a member may hold until the brokers have stored their leases: the largest
/// `group.in_flight_max`, so that concurrent requests do not shorten each other's responses.
const IN_FLIGHT_MAX: usize = MEMBER_RECORDS_MAX;
/// How long after its `wait_ms` a request waits for other requests that are getting records.
const TURN_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a member without records stays after its last use.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a gap waits for the next request, after its member has left the group.
const GAP_WAIT_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// How long an empty response waits to learn whether its topics exist.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(2);
/// How often idle members are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// What requests must have in common to share a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberKey {
    /// The member has the rights of this caller.
    pub(crate) principal: String,
    pub(crate) group: String,
    /// Names and patterns, sorted.
    pub(crate) topics: Vec<String>,
    /// `none` or `key`. Without one, that of the group; a new group gets `none`.
    pub(crate) order: Option<&'static str>,
    /// The lease time of a record.
    pub(crate) hold: Duration,
}

/// A leased record and its receipt.
#[derive(Debug)]
pub(crate) struct TakenRecord {
    pub(crate) record: Record,
    pub(crate) attempt: u32,
    pub(crate) result_id: MessageId,
    pub(crate) receipt: LoanReceipt,
}

impl From<(GroupRecord, LoanReceipt)> for TakenRecord {
    fn from((record, receipt): (GroupRecord, LoanReceipt)) -> Self {
        let taken = Self {
            record: (*record).clone(),
            attempt: record.attempt(),
            result_id: record.result_id(0),
            receipt,
        };
        record.leave_to_receipt();
        taken
    }
}

/// Resolves to the records whose leases the brokers have stored. Dropping it gives them back.
pub(crate) type StoringLeases =
    Pin<Box<dyn Future<Output = quorate::Result<Vec<(GroupRecord, LoanReceipt)>>> + Send>>;

/// Whether a member continues after it could not store leases. It may have other topics than a
/// deleted one.
pub(crate) fn may_store_later(error: &quorate::Error) -> bool {
    error.is_retryable() || matches!(error.code(), ErrorCode::TIMEOUT | ErrorCode::UNKNOWN_TOPIC)
}

/// The records of one response.
pub(crate) struct TakenBatch {
    pub(crate) records: StoringLeases,
    pub(crate) inherited: Vec<InheritedSetting>,
    pub(crate) permit: MemoryPermit,
}

#[derive(Debug)]
struct QueueMember {
    _permit: MemoryPermit,
    /// None before the first use, and after the membership has ended.
    group: AsyncMutex<Option<Group>>,
    /// When it was used last.
    used: Mutex<Duration>,
    /// Whether the caller that has `group` has found no records, and waits for new ones.
    is_empty: watch::Sender<bool>,
    /// The gaps that no response has had yet. The brokers report each only once.
    gaps: Mutex<Vec<Gap>>,
}

impl QueueMember {
    /// Waits for the callers before this one. After `wait`, gives up as soon as one of them has
    /// found the queue empty.
    async fn lock(&self, wait: Duration) -> Option<MutexGuard<'_, Option<Group>>> {
        let mut is_empty = self.is_empty.subscribe();
        let giving_up = async {
            tokio::time::sleep(wait).await;
            let emptied = async { is_empty.wait_for(|is_empty| *is_empty).await.is_ok() };
            let _ = tokio::time::timeout(TURN_TIME_MAX, emptied).await;
        };
        let group = tokio::select! {
            biased;
            group = self.group.lock() => group,
            () = giving_up => return None,
        };
        // The last caller may have disconnected while it waited.
        self.is_empty.send_replace(false);
        Some(group)
    }

    /// Leaves the group, and keeps the gaps that have arrived since it was last read.
    fn leave(&self, group: &mut Option<Group>) {
        let Some(mut group) = group.take() else {
            return;
        };

        let mut cx = Context::from_waker(Waker::noop());
        while let Poll::Ready(Some(next)) = group.poll_batch(&mut cx, 1, 1, BatchWait::Never) {
            match next {
                Ok(records) => return records.into_iter().for_each(GroupRecord::requeue),
                Err(error) => match error.gap() {
                    Some(gap) => self.gaps.lock().push(gap.clone()),
                    None => return,
                },
            }
        }
    }

    fn has_gaps(&self) -> bool {
        !self.gaps.lock().is_empty()
    }
}

/// The consumer group members that this gateway runs.
#[derive(Debug)]
pub(crate) struct QueueMembers {
    clients: Arc<CallerClients>,
    clock: GatewayClock,
    all: Mutex<BTreeMap<MemberKey, Arc<QueueMember>>>,
    /// For streams, each of which is a member of its own.
    streams: Arc<Semaphore>,
}

impl QueueMembers {
    pub(crate) fn new(clients: Arc<CallerClients>, clock: GatewayClock) -> Self {
        Self {
            clients,
            clock,
            all: Mutex::new(BTreeMap::new()),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        }
    }

    /// Counts a stream until the permit is dropped.
    pub(crate) fn count_stream(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let permit = Arc::clone(&self.streams).try_acquire_owned();
        permit.map_err(|_| {
            let detail =
                format!("this gateway sends records to {STREAMS_MAX} event streams already");
            Problem::overloaded(detail)
        })
    }

    /// Why a member gets no records of some of its topics.
    pub(crate) async fn warnings(&self, key: &MemberKey) -> Vec<String> {
        let member = self.all.lock().get(key).cloned();
        let Some(missing) = member
            .and_then(|member| Some(member.group.try_lock().ok()?.as_ref()?.missing_topics()))
        else {
            return Vec::new();
        };
        // A slow broker does not delay an empty response.
        let missing = tokio::time::timeout(LOOK_UP_TIME_MAX, missing)
            .await
            .unwrap_or_default();
        missing.iter().map(ToString::to_string).collect()
    }

    /// Removes the gaps that a member has found, for a response.
    pub(crate) fn take_gaps(&self, key: &MemberKey) -> Vec<Gap> {
        let all = self.all.lock();
        let gaps = all.get(key).map(|member| member.gaps.lock().split_off(0));
        gaps.unwrap_or_default()
    }

    /// Returns up to `max` of the records that wait at the brokers, with the settings that the
    /// member inherits from its group. If there are none, waits at most `wait` for the first one
    /// or for a gap.
    ///
    /// If this future is dropped while it waits, no record is taken.
    pub(crate) async fn take(
        &self,
        key: &MemberKey,
        worker: &RemoteWorker,
        max: usize,
        wait: Duration,
        memory: &CallerMemory,
    ) -> Result<TakenBatch, Problem> {
        let member = self.member(key, memory)?;
        let until = self.clock.monotonic() + wait;
        let Some(mut group) = member.lock(wait).await else {
            return Ok(TakenBatch {
                records: Box::pin(async { Ok(Vec::new()) }),
                inherited: Vec::new(),
                permit: memory.account.charge(Purpose::HttpPages, 0),
            });
        };
        let joined = match group.take() {
            Some(joined) => group.insert(joined),
            None => group.insert(self.join(key, IN_FLIGHT_MAX, None).await?),
        };
        let estimate = (max * RECORD_BYTES_ESTIMATE).min(RESPONSE_BYTES_MAX);
        let mut permit = memory.take(Purpose::HttpPages, estimate as u64).await?;
        let left = until.saturating_sub(self.clock.monotonic());
        let taken = next_batch(joined, max, left, &member, memory, &mut permit).await;
        let taken =
            taken.map(|records| joined.store_leases(records, HoldMode::TAKE, key.hold, worker));

        let inherited = joined.inherited();
        if taken.is_err() {
            member.leave(&mut group);
        }
        *member.used.lock() = self.clock.monotonic();
        Ok(TakenBatch {
            records: Box::pin(taken?),
            inherited,
            permit,
        })
    }

    fn member(&self, key: &MemberKey, memory: &CallerMemory) -> Result<Arc<QueueMember>, Problem> {
        let mut all = self.all.lock();
        if let Some(member) = all.get(key) {
            return Ok(Arc::clone(member));
        }
        if all.len() >= MEMBERS_MAX {
            let detail = format!("this gateway takes records for {MEMBERS_MAX} groups already");
            return Err(Problem::overloaded(detail));
        }
        let member = Arc::new(QueueMember {
            _permit: memory.admit(CONSUMER_BYTES)?,
            group: AsyncMutex::new(None),
            used: Mutex::new(self.clock.monotonic()),
            is_empty: watch::Sender::new(false),
            gaps: Mutex::default(),
        });
        all.insert(key.clone(), Arc::clone(&member));
        Ok(member)
    }

    /// Joins a group. The member has at most `max` unsettled records.
    pub(crate) async fn join(
        &self,
        key: &MemberKey,
        max: usize,
        worker: Option<MemberWorker>,
    ) -> Result<Group, Problem> {
        let hold = key.hold.as_millis().to_string();
        let joining = self
            .clients
            .named(&key.principal)
            .group(&key.group)
            .topics(&key.topics);
        let joining = joining.set("group.handle_timeout_ms", &hold);
        let joining = joining
            .in_flight_max(max)
            .forwarding()
            .stores_leases(true)
            .worker(worker);
        match joining
            .clone()
            .set("group.order", key.order.unwrap_or("none"))
            .await
        {
            Err(error) if key.order.is_none() && error.code() == ErrorCode::ALREADY_EXISTS => {
                let by_key = joining.set("group.order", "key").await;
                by_key.map_err(|other| match other.code() {
                    ErrorCode::ALREADY_EXISTS => Problem::of(
                        error.code(),
                        format!("group {} is no work queue: join it over a WebSocket, or name another group", key.group),
                    ),
                    _ => other.into(),
                })
            }
            joined => Ok(joined?),
        }
    }

    /// Leaves groups that no caller has used for a while, until `stop` is cancelled.
    pub(crate) async fn sweep(&self, stop: CancellationToken) {
        let sweeping = async {
            loop {
                tokio::time::sleep(SWEEP_INTERVAL).await;
                let now = self.clock.monotonic();
                let mut all = self.all.lock();
                all.retain(|key, member| {
                    let is_in_use = Arc::strong_count(member) > 1;
                    let (false, Ok(mut group)) = (is_in_use, member.group.try_lock()) else {
                        return true;
                    };

                    // A record whose lease has not moved to the brokers would be lost with the
                    // member.
                    let has_records = group.as_ref().is_some_and(|group| group.in_flight() > 0);
                    let hold = if has_records {
                        key.hold
                    } else {
                        Duration::ZERO
                    };
                    let used = *member.used.lock();
                    if now < used + hold + IDLE_MAX {
                        return true;
                    }

                    member.leave(&mut group);
                    member.has_gaps() && now < used + GAP_WAIT_MAX
                });
            }
        };
        // Ends with the gateway.
        let _ = stop.run_until_cancelled(sweeping).await;
    }
}

/// Up to `max` records. If none waits at the brokers, waits at most `wait` for the first one or for
/// a gap.
async fn next_batch(
    group: &mut Group,
    max: usize,
    wait: Duration,
    member: &QueueMember,
    memory: &CallerMemory,
    permit: &mut MemoryPermit,
) -> Result<Vec<GroupRecord>, Problem> {
    let timeout = tokio::time::sleep(wait);
    let mut taken = next_records(group, max, BatchWait::ForBrokers, member, memory).await?;
    if taken.is_empty() && !wait.is_zero() && !member.has_gaps() {
        // A caller that waits for new records holds no memory for them.
        permit.resize(0);
        member.is_empty.send_replace(true);
        let waited = tokio::select! {
            biased;
            taken = next_records(group, max, BatchWait::ForRecords, member, memory) => Some(taken),
            () = timeout => None,
        };
        member.is_empty.send_replace(false);
        taken = match waited {
            Some(taken) => taken?,
            // This also withdraws the demand, so that no record waits here for an absent caller.
            None => next_records(group, max, BatchWait::ForBrokers, member, memory).await?,
        };
    }
    let bytes: usize = taken.iter().map(|record| record_bytes(record)).sum();
    // The decompressed records, and their JSON.
    let bytes = 2 * bytes as u64;
    let more = bytes.saturating_sub(permit.bytes());
    if let Err(refusal) = memory.grow(Purpose::HttpPages, permit, more) {
        // Their leases could expire during a wait, which would count as an attempt.
        for record in taken {
            record.requeue();
        }
        return Err(refusal);
    }
    permit.resize(bytes);
    Ok(taken)
}

async fn next_records(
    group: &mut Group,
    max: usize,
    mut wait: BatchWait,
    member: &QueueMember,
    memory: &CallerMemory,
) -> Result<Vec<GroupRecord>, Problem> {
    loop {
        let batch = poll_fn(|cx| {
            // With its JSON, a response takes about half of the room.
            let room = usize::try_from(memory.account.room(Purpose::HttpPages) / 4);
            let bytes = room
                .unwrap_or(usize::MAX)
                .clamp(RECORD_BYTES_ESTIMATE, RESPONSE_BYTES_MAX);
            group.poll_batch(cx, max, bytes, wait)
        });
        match batch.await {
            None => return Err(Problem::not_found("the consumer group has ended")),
            Some(Ok(records)) => return Ok(records),
            Some(Err(error)) if error.code() == ErrorCode::OVERLOADED => {
                return Err(Problem::overloaded(error.to_string()));
            }
            Some(Err(error)) => {
                let Some(gap) = error.gap() else {
                    return Err(error.into());
                };
                member.gaps.lock().push(gap.clone());
                wait = BatchWait::ForBrokers;
            }
        }
    }
}

/// Up to `max` records that fit a response. `None` after the end of the group. Cancel-safe.
pub(crate) async fn next_or_gap(
    group: &mut Group,
    max: usize,
    wait: BatchWait,
) -> Option<quorate::Result<Vec<GroupRecord>>> {
    poll_fn(|cx| group.poll_batch(cx, max, RESPONSE_BYTES_MAX, wait)).await
}
