//! Consumes work queues on behalf of callers that keep no connection.
//!
//! The gateway joins the consumer group, with a separate member for each caller. It returns each
//! record with a receipt, by which any gateway can settle it. The brokers store the lease, so it
//! survives a crash of the gateway. A record whose lease expires is redelivered.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_core::Stream;
use parking_lot::Mutex;
use quorate::{ErrorCode, Group, GroupRecord, InheritedSetting, LoanReceipt, Record};
use tokio::sync::{Mutex as AsyncMutex, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::clients::caller_clients::CallerClients;
use crate::clock::GatewayClock;
use crate::problem::Problem;

/// The maximum number of members, over all consumer groups.
const MEMBERS_MAX: usize = 1_000;
/// The maximum number of event streams, over all consumer groups.
const STREAMS_MAX: usize = 1_000;
/// A response ends with the record that reaches this size.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// How long a member without records stays after its last use.
const IDLE_MAX: Duration = Duration::from_secs(30);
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
    pub(crate) receipt: LoanReceipt,
}

#[derive(Debug)]
struct QueueMember {
    /// None before the first use, and after the membership has ended.
    group: AsyncMutex<Option<Group>>,
    /// When it was used last.
    used: Mutex<Duration>,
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

    /// Waits at most `wait` for a record, and returns up to `max` of those that are there then,
    /// with the settings that the member inherits from its group.
    ///
    /// If this future is dropped while it waits, no record is taken.
    pub(crate) async fn take(
        &self,
        key: &MemberKey,
        max: usize,
        wait: Duration,
    ) -> Result<(Vec<TakenRecord>, Vec<InheritedSetting>), Problem> {
        let (mut taken, inherited) = self.receive(key, max, wait).await?;
        let receipts = taken.iter().map(|taken| taken.receipt);
        let holding = receipts.fold(
            self.clients.named(&key.principal).settle(&key.group),
            |all, receipt| all.hold(receipt, key.hold),
        );
        match holding.await {
            Ok(held) => taken.retain(|taken| !held.lost.contains(&taken.receipt)),
            // The member keeps the leases that the brokers did not store, so the receipts stay
            // valid while it lives.
            Err(error) => {
                tracing::warn!(group = key.group, %error, "could not store the leases of taken records")
            }
        }
        Ok((taken, inherited))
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

    async fn receive(
        &self,
        key: &MemberKey,
        max: usize,
        wait: Duration,
    ) -> Result<(Vec<TakenRecord>, Vec<InheritedSetting>), Problem> {
        let member = self.member(key)?;
        let until = self.clock.monotonic() + wait;
        // Other callers may wait for records of the same member.
        let Ok(mut group) = tokio::time::timeout(wait, member.group.lock()).await else {
            return Ok(Default::default());
        };
        let joined = match group.take() {
            Some(joined) => group.insert(joined),
            None => group.insert(self.join(key, None).await?),
        };
        let left = until.saturating_sub(self.clock.monotonic());
        let taken = match tokio::time::timeout(left, joined.next()).await {
            Err(_) => Ok(Vec::new()),
            Ok(None) => Err(Problem::not_found("the consumer group has ended")),
            Ok(Some(Err(error))) if error.gap().is_some() => Ok(Vec::new()),
            Ok(Some(Err(error))) => Err(Problem::from(error)),
            Ok(Some(Ok(first))) => Ok(with_ready(joined, first, max).await),
        };
        let inherited = joined.inherited();
        if taken.is_err() {
            *group = None;
        }
        *member.used.lock() = self.clock.monotonic();
        Ok((taken?, inherited))
    }

    fn member(&self, key: &MemberKey) -> Result<Arc<QueueMember>, Problem> {
        let mut all = self.all.lock();
        if let Some(member) = all.get(key) {
            return Ok(Arc::clone(member));
        }
        if all.len() >= MEMBERS_MAX {
            let detail = format!("this gateway takes records for {MEMBERS_MAX} groups already");
            return Err(Problem::overloaded(detail));
        }
        let member = Arc::new(QueueMember {
            group: AsyncMutex::new(None),
            used: Mutex::new(self.clock.monotonic()),
        });
        all.insert(key.clone(), Arc::clone(&member));
        Ok(member)
    }

    /// Joins a group. With `max`, the member has at most that many unsettled records.
    pub(crate) async fn join(&self, key: &MemberKey, max: Option<usize>) -> Result<Group, Problem> {
        let hold = key.hold.as_millis().to_string();
        let joining = self
            .clients
            .named(&key.principal)
            .group(&key.group)
            .topics(&key.topics);
        let mut joining = joining.set("group.handle_timeout_ms", &hold);
        if let Some(max) = max {
            joining = joining.in_flight_max(max);
        }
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
                    // Below feature level 3 the member keeps the leases of the records that it has
                    // returned.
                    let group = member.group.try_lock();
                    let has_records = group.is_ok_and(|group| {
                        group.as_ref().is_some_and(|group| group.in_flight() > 0)
                    });
                    let hold = if has_records {
                        key.hold
                    } else {
                        Duration::ZERO
                    };
                    let end = *member.used.lock() + hold + IDLE_MAX;
                    now < end || Arc::strong_count(member) > 1
                });
            }
        };
        // Ends with the gateway.
        let _stopped = stop.run_until_cancelled(sweeping).await;
    }
}

/// The first record, and those that are available without waiting.
pub(crate) async fn with_ready(
    group: &mut Group,
    first: GroupRecord,
    max: usize,
) -> Vec<TakenRecord> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    let mut next = Some(first);
    while let Some(record) = next.take() {
        let parts = [record.value.as_deref(), record.key.as_deref()];
        bytes += parts.into_iter().flatten().map(<[u8]>::len).sum::<usize>();
        let copy = (*record).clone();
        let attempt = record.attempt();
        // Only work queues are joined, whose records have receipts.
        if let Ok(receipt) = record.into_receipt() {
            taken.push(TakenRecord {
                record: copy,
                attempt,
                receipt,
            });
        }
        if taken.len() < max && bytes < RESPONSE_BYTES_MAX {
            let ready = poll_fn(|cx| match Pin::new(&mut *group).poll_next(cx) {
                Poll::Ready(ready) => Poll::Ready(ready),
                Poll::Pending => Poll::Ready(None),
            });
            // An error comes again with the next request, or the group continues after it.
            next = ready.await.and_then(Result::ok);
        }
    }
    taken
}
