//! The balancer in simulated histories: settings under which it acts within seconds, and checks of
//! every step.
//!
//! B1: a step keeps the number of a partition's replicas, on different brokers. B2: its target is
//! not a broker that has long been dead. B3: steps that even out the load lower the sum of the
//! squared counts. B4: the steps end, with all replicas in sync.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate::Client;
use quorate::admin::BalanceReport;
use quorate_broker::metadata::{AssignedReplica, Assignment, Topology};
use quorate_protocol::{GroupId, MoveReason};
use tokio::sync::watch;

use crate::random::Random;
use crate::run::PROBING;
use crate::scenario::{Scenario, Step};
use crate::workload::{PAUSE, Plan};
use crate::world::World;
use crate::{clock, trace};

const SETTLE: Duration = Duration::from_secs(1);
/// Shorter than many faults, so that brokers are lost.
const REPLACE_AFTER: Duration = Duration::from_secs(3);
/// Longer than a plan can take to be committed, and than a random fault keeps a broker down.
const LONG_DEAD: Duration = Duration::from_secs(20);
const BALANCED_WITHIN: Duration = Duration::from_secs(60);

/// One of four brokers stays down. The balancer replaces its replicas, gives it none meanwhile,
/// fills it when it returns, and comes to rest.
pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "lost-broker",
    times: 1,
    steps: &[
        Step::Balanced,
        Step::Kill(4),
        Step::Wait(5),
        Step::Balanced,
        Step::Wait(25),
        Step::Start(4),
        Step::Wait(5),
        Step::Balanced,
    ],
    prepare: |plan| {
        plan.brokers = 4;
        plan.partitions = 3;
        plan.balancing = true;
    },
}];

/// What the brokers have applied.
#[derive(Default)]
struct Watched {
    /// The newest topology of any broker.
    newest: Arc<Topology>,
    /// Since when each stopped broker is stopped.
    stopped: BTreeMap<u16, Duration>,
    /// Whether only the balancer changes partitions, and no fault delays its steps.
    undisturbed: bool,
    violations: Vec<String>,
    moves: BTreeMap<MoveReason, u64>,
}

thread_local! {
    static WATCHED: RefCell<Watched> = RefCell::default();
}

/// Turns a quarter of the plans into those of an impatient balancer. It needs a broker without a
/// replica of each partition.
pub(crate) fn draw(plan: Plan) -> Plan {
    if Random::new(plan.seed, "balancer").chance(2_500) {
        Plan {
            balancing: true,
            brokers: plan.brokers + 1,
            ..plan
        }
    } else {
        plan
    }
}

pub(crate) async fn configure(client: &Client, plan: &Plan) -> quorate::Result<()> {
    if plan.balancing {
        let settings = client.admin().set_balancing().settle(SETTLE);
        settings.replace_after(REPLACE_AFTER).rate(4 << 20).await?;
    }
    Ok(())
}

/// Checks each topology that a broker is the first to apply. Never returns.
pub(crate) async fn observe(
    mut topology: watch::Receiver<Arc<Topology>>,
) -> std::convert::Infallible {
    loop {
        let now = Arc::clone(&topology.borrow_and_update());
        WATCHED.with_borrow_mut(|watched| watched.check(now));
        if topology.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

pub(crate) fn note_running(broker: u16, runs: bool) {
    WATCHED.with_borrow_mut(|watched| {
        if runs {
            watched.stopped.remove(&broker);
        } else {
            watched.stopped.entry(broker).or_insert_with(clock::now);
        }
    });
}

/// The violations so far, and how many moves there were for each reason.
pub(crate) fn findings() -> (Vec<String>, [(String, u64); 2]) {
    let watched = WATCHED.take();
    let counts = [MoveReason::REPAIR, MoveReason::REPLICAS].map(|reason| {
        let count = watched.moves.get(&reason).copied().unwrap_or(0);
        (format!("move-{reason:?}").to_ascii_lowercase(), count)
    });
    (watched.violations, counts)
}

/// B4. From here on B3 is checked too, which only a scenario can promise.
pub(crate) fn wait_until_balanced(world: &mut World, client: Client) -> Result<(), &'static str> {
    WATCHED.with_borrow_mut(|watched| watched.undisturbed = true);
    let balanced = world.clients[PROBING].host.spawn(async move {
        while !client
            .admin()
            .balance()
            .await
            .is_ok_and(|report| report.balanced)
        {
            tokio::time::sleep(PAUSE).await;
        }
    });
    world
        .wait(BALANCED_WITHIN, &balanced)
        .ok_or("B4 the balancer's steps do not end")
}

/// Pauses the balancer, and waits for the running moves. A replica that is still being filled when
/// the brokers stop would differ from the others.
pub(crate) async fn end_moves(client: Client) {
    let admin = client.admin();
    while admin.set_balancing().paused(true).await.is_err() {
        tokio::time::sleep(PAUSE).await;
    }
    let is_still = |report: BalanceReport| report.settings.paused && report.moves_total == 0;
    while !admin.balance().await.is_ok_and(is_still) {
        tokio::time::sleep(PAUSE).await;
    }
}

impl Watched {
    fn check(&mut self, now: Arc<Topology>) {
        if now.epoch() <= self.newest.epoch() {
            return;
        }
        let before = std::mem::replace(&mut self.newest, Arc::clone(&now));
        let earlier: BTreeMap<GroupId, _> =
            partitions(&before).map(|one| (one.group, one)).collect();
        let mut reasons = BTreeSet::new();
        let long_dead = if self.undisturbed {
            REPLACE_AFTER
        } else {
            LONG_DEAD
        };
        for partition in partitions(&now) {
            let old = earlier.get(&partition.group).map(|old| old.planned());
            let is_new = |held: &&AssignedReplica| {
                old.is_some_and(|old| old.iter().all(|one| one.replica != held.replica))
            };
            let added: Vec<_> = partition.planned().iter().filter(is_new).collect();
            let Some(old) =
                old.filter(|old| !added.is_empty() || old.len() != partition.planned().len())
            else {
                continue;
            };
            let reason = now.move_reason(partition.group);
            reasons.insert(reason);
            let Some(reason) = reason else { continue };
            *self.moves.entry(reason).or_default() += 1;
            let brokers: BTreeSet<_> = partition.planned().iter().map(|held| held.broker).collect();
            if brokers.len() != old.len() {
                self.violated(format!(
                    "B1 {reason:?} turns {old:?} into {:?}",
                    partition.planned()
                ));
            }
            // An administrator may change a plan of the balancer, by replacing a broker in it.
            let is_step =
                before.move_reason(partition.group).is_none() && reason != MoveReason::CANCELLED;
            for target in added
                .iter()
                .map(|held| held.broker.get())
                .filter(|_| is_step)
            {
                if self
                    .stopped
                    .get(&target)
                    .is_some_and(|since| clock::now() - *since > long_dead)
                {
                    self.violated(format!(
                        "B2 {reason:?} moves a replica to the dead broker {target}"
                    ));
                }
            }
        }
        let only_evens = reasons == BTreeSet::from([Some(MoveReason::REPLICAS)]);
        if self.undisturbed && only_evens && squared_counts(&now) >= squared_counts(&before) {
            self.violated("B3 a move leaves the brokers no more even than before".to_owned());
        }
    }

    fn violated(&mut self, what: String) {
        trace::log("checker", &what);
        self.violations.push(what);
    }
}

fn partitions(topology: &Topology) -> impl Iterator<Item = &Assignment> {
    topology.topics().flat_map(|topic| &topic.partitions)
}

fn squared_counts(topology: &Topology) -> usize {
    let planned = || partitions(topology).flat_map(Assignment::planned);
    let count = |id| planned().filter(|held| held.broker == id).count();
    topology.brokers().keys().map(|id| count(*id).pow(2)).sum()
}
