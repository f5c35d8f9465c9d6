//! The balancer's task, and its answers to other brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Alarm, BalanceReport, Body, BrokerId, ErrorCode, MoveReason, Op, PeerLoad, ShowBalance,
};
use quorate_storage::{IoPool, Storage};
use tokio::sync::{Mutex, oneshot};
use tokio::time::timeout;

use crate::alarms::AlarmKind;
use crate::clock::Clock;
use crate::metadata::balancer::command::{AutomaticStep, BalanceCommand, STEPS_PER_COMMAND_MAX};
use crate::metadata::balancer::observations::{BalancerTimes, Observations};
use crate::metadata::balancer::planner::{Allowed, plan};
use crate::metadata::balancer::survey::ClusterSurvey;
use crate::metadata::error::MetadataError;
use crate::metadata::history::state::HistoryEntry;
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::new_replicas::DiskRooms;
use crate::metadata::reconciler::safety::broker_list;
use crate::metadata::state::command::Command;
use crate::metrics::{Metrics, float};
use crate::peers::{BoxFuture, PeerError, RequestHandler};

/// How long the leader of group 0 may take for a report.
const REPORT_TIME_MAX: Duration = Duration::from_secs(20);

/// The balancer of one broker. It acts while that broker leads group 0. Clones share the same
/// state.
#[derive(Clone)]
pub(crate) struct Balancer {
    context: ReconcilerContext,
    clock: Arc<dyn Clock>,
    storage: Arc<dyn Storage>,
    metrics: Arc<Metrics>,
    /// Locked during a survey, so that only one of them needs memory at a time.
    seen: Arc<Mutex<Observations>>,
}

impl fmt::Debug for Balancer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balancer").finish_non_exhaustive()
    }
}

/// What a round has decided.
#[derive(Default)]
struct RoundResult {
    steps: Vec<AutomaticStep>,
    alarms: Vec<Alarm>,
    moves: usize,
    stalled: usize,
}

impl Balancer {
    pub(crate) fn new(
        context: ReconcilerContext,
        clock: Arc<dyn Clock>,
        storage: Arc<dyn Storage>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            context,
            clock,
            storage,
            metrics,
            seen: Arc::default(),
        }
    }

    /// Runs the rounds; never returns.
    pub(crate) async fn run(self) {
        let mut topology = self.context.applied.topology.subscribe();
        let mut term = None;
        loop {
            let settings = self.context.topology().balancing.settings.clone();
            self.context
                .registry
                .space()
                .copy_throttle()
                .set_rate(settings.rate);
            let leading = self
                .leads()
                .then(|| self.context.proposer.group().status().term);
            if std::mem::replace(&mut term, leading) != leading {
                *self.seen.lock().await = Observations::default();
            }
            let result = match leading {
                Some(_) => self.round().await.unwrap_or_default(),
                None => RoundResult::default(),
            };
            self.publish(&result);
            self.take(&result.steps).await;
            let changed = topology.wait_for(|now| now.balancing.settings != settings);
            drop(timeout(BalancerTimes::of(&settings).round, changed).await);
        }
    }

    fn leads(&self) -> bool {
        *self.context.applied.ready.borrow()
    }

    /// Observes the brokers, then calls `work` on a thread for blocking work. `None` if the broker
    /// stops, or if `work` panics, which that thread logs.
    async fn with_observations<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ReconcilerContext, &mut Observations, Duration) -> T + Send + 'static,
    ) -> Option<T> {
        let mut seen = Arc::clone(&self.seen).lock_owned().await;
        let context = self.context.clone();
        let now = self.clock.monotonic();
        let up = context.liveness.up();
        let reports = context.liveness.leaders.broker_reports();
        // Uptime is reported in whole seconds, about once a second.
        let uptime = |id| {
            reports.get(id).map_or(Duration::ZERO, |report| {
                Duration::from_secs(report.uptime_s.saturating_add(2))
            })
        };
        let topology = context.topology();
        let members = topology
            .brokers
            .keys()
            .map(|id| (*id, up.contains(id).then(|| uptime(id))));
        seen.record_brokers(now, &members.collect());
        let (sender, result) = oneshot::channel();
        let work = move || drop(sender.send(work(&context, &mut seen, now)));
        self.storage.submit(IoPool::Read, Box::new(work));
        result.await.ok()
    }

    async fn round(&self) -> Option<RoundResult> {
        let loads = self.context.fetch_loads().await;
        self.with_observations(move |context, seen, now| {
            let times = BalancerTimes::of(&context.topology().balancing.settings);
            seen.record_loads(now, &loads, times);
            let survey = ClusterSurvey::take(context, seen, now);
            let result = decide(&survey);
            let marks = survey.move_marks();
            seen.record_moves(now, marks);
            result
        })
        .await
    }

    fn publish(&self, result: &RoundResult) {
        let full = result
            .alarms
            .iter()
            .filter(|alarm| AlarmKind::ClusterFull.matches(alarm));
        let metrics = &self.metrics;
        metrics
            .balancer_full_brokers
            .set(float(full.count() as u64));
        metrics.balancer_moves.set(float(result.moves as u64));
        metrics
            .balancer_stalled_moves
            .set(float(result.stalled as u64));
        self.context
            .registry
            .space()
            .set_balancer_alarms(result.alarms.clone());
    }

    /// Proposes the steps, with a line in the history for each reason.
    async fn take(&self, steps: &[AutomaticStep]) {
        let mut by_reason: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for step in steps {
            by_reason.entry(step.reason).or_default().push(step.clone());
        }
        for (reason, steps) in &by_reason {
            for steps in steps.chunks(STEPS_PER_COMMAND_MAX) {
                let entry = self.history_entry(*reason, steps);
                let command = Command::Balance(BalanceCommand::Steps(steps.to_vec()));
                if let Err(error) = self
                    .context
                    .proposer
                    .propose(&command.noted(Some(&entry)))
                    .await
                {
                    return tracing::debug!(%error, "the balancer's steps were not taken; will plan again");
                }
                tracing::info!(
                    action = entry.action,
                    detail = entry.detail,
                    "the balancer has taken steps"
                );
                let name = reason.name().unwrap_or_default().to_ascii_lowercase();
                self.metrics
                    .balancer_steps
                    .of("reason", &name)
                    .add(steps.len() as u64);
                self.seen
                    .lock()
                    .await
                    .record_steps(self.clock.monotonic(), steps);
            }
        }
    }

    fn history_entry(&self, reason: MoveReason, steps: &[AutomaticStep]) -> HistoryEntry {
        let list = |of: fn(&AutomaticStep) -> BrokerId| {
            broker_list(steps.iter().map(of).collect::<BTreeSet<_>>())
        };
        let from = list(|step| step.from);
        let to = list(|step| step.to);
        let moves =
            |why, what| format!("{why}: {} from {from} to {to}", counted(steps.len(), what));
        let (action, detail) = match reason {
            MoveReason::REPAIR => ("repair", moves("a broker is lost", "replica")),
            MoveReason::ZONES => ("zones", moves("too many replicas in one zone", "replica")),
            MoveReason::DISK => ("disk", moves("a disk is nearly full", "replica")),
            MoveReason::LEADERS => ("leaders", moves("uneven leaders", "leadership")),
            MoveReason::CANCELLED => (
                "cancel",
                format!(
                    "a target is down or drained: {} to {from}",
                    counted(steps.len(), "move")
                ),
            ),
            _ => ("replicas", moves("uneven load", "replica")),
        };
        let entry = HistoryEntry {
            time_us: self.clock.now_micros(),
            principal: "balancer".to_owned(),
            action: format!("balance.{action}"),
            on: String::new(),
            detail,
        };
        entry.clipped()
    }

    /// The room that the running moves leave on the brokers that report their disks now. Any broker
    /// can ask.
    pub(crate) async fn disk_rooms(&self) -> Result<DiskRooms, MetadataError> {
        let loads = self.context.fetch_loads().await;
        let rooms = self.with_observations(move |context, seen, now| {
            seen.record_loads(
                now,
                &loads,
                BalancerTimes::of(&context.topology().balancing.settings),
            );
            let survey = ClusterSurvey::take(context, seen, now);
            let disks = survey.brokers.iter().zip(survey.input.disks_after_moves());
            let reported = disks.filter(|(id, _)| loads.contains_key(id));
            reported
                .filter_map(|(id, disk)| Some((*id, disk?)))
                .collect()
        });
        let stopped = || {
            MetadataError::new(
                ErrorCode::DRAINING,
                "the broker is shutting down".to_owned(),
            )
        };
        rooms.await.ok_or_else(stopped)
    }

    /// The report of the balancer that is acting, on whichever broker that is.
    pub(crate) async fn report(
        &self,
        request: ShowBalance,
    ) -> Result<BalanceReport, MetadataError> {
        let proposer = &self.context.proposer;
        let Some(leader) = proposer.leader().filter(|id| *id != self.context.own_id()) else {
            return self.own_report(request).await;
        };
        let asked = proposer.directory().request(
            leader,
            Op::PEER_BALANCE,
            request.to_bytes(),
            REPORT_TIME_MAX,
        );
        let answer = asked.await.map_err(|error| {
            let detail = format!(
                "broker {leader}, which runs the balancer, did not answer: {}",
                error.detail
            );
            MetadataError::new(ErrorCode::LEADER_UNKNOWN, detail)
        })?;
        BalanceReport::from_bytes(&answer).map_err(|error| {
            MetadataError::new(
                ErrorCode::INTERNAL,
                format!("broker {leader} sent an invalid report: {error}"),
            )
        })
    }

    async fn own_report(&self, request: ShowBalance) -> Result<BalanceReport, MetadataError> {
        let unavailable = || {
            let detail =
                "the metadata group has no leader that is ready, so the balancer is not running"
                    .to_owned();
            MetadataError::new(ErrorCode::LEADER_UNKNOWN, detail)
        };
        if !self.leads() {
            return Err(unavailable());
        }
        // A broker that has started since the last round has not reported its disk yet.
        let up = self.context.liveness.up();
        let seen = self.seen.lock().await;
        let is_known = up.iter().all(|id| {
            seen.brokers
                .get(id)
                .is_some_and(|broker| broker.disk.is_some())
        });
        drop(seen);
        let loads = if is_known {
            BTreeMap::new()
        } else {
            self.context.fetch_loads().await
        };
        let report = self.with_observations(move |context, seen, now| {
            seen.record_loads(
                now,
                &loads,
                BalancerTimes::of(&context.topology().balancing.settings),
            );
            ClusterSurvey::take(context, seen, now).report(request.dry_run)
        });
        report.await.ok_or_else(unavailable)
    }

    async fn answer_peer(self, op: Op, body: Bytes) -> Result<Bytes, MetadataError> {
        let malformed = |error| MetadataError::new(ErrorCode::MALFORMED, format!("{error}"));
        if op == Op::PEER_LOAD {
            let request = PeerLoad::from_bytes(&body).map_err(malformed)?;
            return Ok(self.context.own_load(request).await.to_bytes());
        }
        let request = ShowBalance::from_bytes(&body).map_err(malformed)?;
        Ok(self.own_report(request).await?.to_bytes())
    }
}

impl RequestHandler for Balancer {
    fn answer(&self, _from: BrokerId, op: Op, body: Bytes) -> BoxFuture<Result<Bytes, PeerError>> {
        let answer = self.clone().answer_peer(op, body);
        Box::pin(async {
            answer.await.map_err(|error| PeerError {
                code: error.code,
                detail: error.detail,
                sent: true,
            })
        })
    }
}

fn decide(survey: &ClusterSurvey<'_>) -> RoundResult {
    let allowed = Allowed {
        settled: survey.unsettled().is_none(),
        ..survey.enabled()
    };
    let planned = plan(&survey.input, allowed);
    // A move to a broker that is down would never finish, so it is cancelled during a pause too.
    let mut steps = survey.cancellations();
    if steps.is_empty() && !survey.settings().paused {
        steps.extend(planned.steps.iter().map(|step| survey.command_of(step)));
    }
    RoundResult {
        steps,
        alarms: survey.alarms(&planned),
        moves: survey.moving().count(),
        stalled: survey.stalled().count(),
    }
}
