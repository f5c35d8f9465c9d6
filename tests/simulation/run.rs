//! Simulates one seed: creates a cluster, injects faults under load, ends them, and checks the
//! guarantees.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate::admin::{BrokerState, BrokerStatus, PartitionHealth};
use quorate::{Client, Flush};
use quorate_storage::Storage;
use quorate_tests::{
    Attempt, Comparison, Content, History, ObservedRecord, Verdict, check, compare_volumes,
};
use tokio::sync::watch;

use crate::broker::{BrokerHost, DATA};
use crate::command::Faults;
use crate::copies::COPIES;
use crate::counters::COUNTERS;
use crate::dates::Dates;
use crate::fault::Fault;
use crate::host::{Host, Slot};
use crate::lasting::{Lasting, Setup};
use crate::nemesis::Nemesis;
use crate::operator::{Done, Operator, Task};
use crate::scenario::{Scenario, Step};
use crate::trace::Summary;
use crate::workload::{Plan, Shared, TOPIC};
use crate::world::World;
use crate::{
    balancer, clock, copies, counters, coverage, large_topic, lasting, members, memory, merged,
    spools, tombstones, topic_copies, trace, workload, zones,
};

/// Limit for the first start of a cluster, and for the creation of its first topic.
const CREATION: Duration = Duration::from_secs(60);
/// Once all faults have ended, a new message must be acknowledged within this time (L1).
const RECOVERY: Duration = Duration::from_secs(10);
/// After that, all earlier requests must end, and all replicas must catch up, within this time (L2,
/// I12).
pub(crate) const CALM: Duration = Duration::from_secs(90);
/// Longer than a broker keeps reports of other brokers that do not respond.
const SETTLED: Duration = Duration::from_secs(3);
/// The scrubber starts two seconds after a broker.
const SCRUBBED: Duration = Duration::from_secs(5);
/// One client publishes, one consumes, one probes the cluster now and then, one is the operator's.
const CLIENTS: u8 = 4;
pub(crate) const PRODUCING: usize = 0;
const CONSUMING: usize = 1;
pub(crate) const PROBING: usize = 2;
const OPERATING: usize = 3;
/// The flush interval of topics that are flushed after the acknowledgement.
const FLUSH_INTERVAL: Duration = Duration::from_millis(200);
/// The deadline of a publish that cannot succeed.
const DEADLINE: Duration = Duration::from_secs(5);
/// How much later than its deadline such a publish may end.
const GRACE: Duration = Duration::from_millis(500);
/// How long applications that did not run during the checks run before lasting faults end.
const LATE_WORK: Duration = Duration::from_secs(2);
/// The number of the first probing producer.
const PROBE: u32 = 1_000;

/// The prefix of the event counts in the summary line.
pub(crate) const REACHED: &str = "reached.";

/// The options of a simulation.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) seed: u64,
    /// The time during which faults are injected.
    pub(crate) time: Duration,
    pub(crate) brokers: u16,
    /// Replaces the random faults.
    pub(crate) scenario: Option<Scenario>,
    pub(crate) faults: Faults,
    /// The file that receives every event.
    pub(crate) trace: Option<PathBuf>,
    /// Whether to print log lines.
    pub(crate) aloud: bool,
}

/// The result of a seed.
pub(crate) struct Outcome {
    pub(crate) verdict: Verdict,
    pub(crate) comparison: Comparison,
    pub(crate) violations: Vec<String>,
    /// How often each counted event occurred.
    pub(crate) reached: Vec<(String, u64)>,
    pub(crate) trace: Summary,
    pub(crate) simulated: Duration,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Verdict {
            applied,
            duplicates,
            unknown,
            delivered,
            ..
        } = self.verdict;
        write!(
            f,
            "violations={} applied={applied} duplicates={duplicates} unknown={unknown} \
             delivered={delivered} entries={} simulated_ms={} trace={:016x} events={}",
            self.violations.len(),
            self.comparison.entries,
            self.simulated.as_millis(),
            self.trace.hash,
            self.trace.events,
        )?;
        for (what, count) in &self.reached {
            write!(f, " {REACHED}{what}={count}")?;
        }
        Ok(())
    }
}

/// Simulates one seed. The directory is for certificates; it is removed at the end.
pub(crate) fn run(options: &Options, dir: &Path) -> Outcome {
    trace::begin(options.trace.as_deref(), options.aloud);
    let mut plan = Plan::draw(options.seed, options.brokers);
    if let Some(scenario) = options.scenario {
        // Scenarios stop brokers themselves, so the random parts of the plan are fixed.
        plan.replicas = 3;
        plan.spares = 0;
        plan.tasks = &[];
        plan.flushed = true;
        plan.zones = 0;
        (scenario.prepare)(&mut plan);
    } else if options.faults == Faults::Lasting {
        lasting::prepare(&mut plan);
    } else {
        plan = balancer::draw(plan);
        plan.little_memory = memory::is_little(options.seed);
    }
    trace::log("plan", &format!("{plan:?}"));
    let mut run = Run {
        world: World::new(
            options.seed,
            dir,
            plan.brokers,
            plan.spares,
            plan.zones,
            CLIENTS,
        ),
        nemesis: Nemesis::new(&plan),
        stop: watch::Sender::new(false),
        shared: None,
        operated: Done::default(),
        working: BTreeMap::new(),
        process_starts: [0; 2],
        probes: 0,
        lasted: Vec::new(),
        plan,
        violations: Vec::new(),
        verdict: Verdict::default(),
        comparison: Comparison::default(),
    };
    run.whole(options);
    let violations = run
        .shared
        .iter()
        .flat_map(|shared| shared.violations.lock().clone());
    run.violations.extend(violations.collect::<Vec<_>>());
    run.violations.append(&mut run.verdict.violations);
    run.violations.append(&mut run.comparison.differences);
    let (mut unsafe_steps, moves) = balancer::findings();
    run.violations.append(&mut unsafe_steps);
    let mut reached = run.reached();
    reached.extend(moves);
    if options.faults == Faults::Lasting {
        // A count of 0 demands the event of a batch, and most events need random faults.
        reached.retain(|(_, count)| *count > 0);
        reached.append(&mut run.lasted);
    }
    drop(run.world);
    Outcome {
        verdict: run.verdict,
        comparison: run.comparison,
        violations: run.violations,
        reached,
        trace: trace::finish(),
        simulated: clock::now(),
    }
}

struct Run {
    world: World,
    nemesis: Nemesis,
    stop: watch::Sender<bool>,
    shared: Option<Shared>,
    operated: Done,
    /// Tasks that must end after the load has stopped, by client.
    working: BTreeMap<usize, Vec<Slot<()>>>,
    /// How often the producing and the consuming client were started.
    process_starts: [u32; 2],
    /// The number of probes so far.
    probes: u32,
    /// The counted events of a history with lasting faults.
    lasted: Vec<(String, u64)>,
    plan: Plan,
    violations: Vec<String>,
    verdict: Verdict,
    comparison: Comparison,
}

impl Run {
    /// Runs all phases, until one fails.
    fn whole(&mut self, options: &Options) {
        let setup = (options.faults == Faults::Lasting).then(|| Setup::draw(options.seed));
        if let Some(setup) = &setup {
            setup.configure(&mut self.world);
        }
        if self.plan.little_memory {
            for broker in &mut self.world.brokers {
                broker.memory = memory::LITTLE_MEMORY;
            }
        }
        let done = self.create_cluster().and_then(|()| {
            if let Some(setup) = setup {
                let endured = self.endure(setup);
                endured.map_err(|what| self.violated(&what)).ok()?;
                if !self.violations.is_empty() {
                    return None;
                }
            } else {
                self.work(options.scenario.is_none() && !self.nemesis.has_faults());
                match options.scenario {
                    Some(scenario) => self.play(scenario)?,
                    None => self.inject_faults(options.time),
                }
            }
            self.nemesis.end(&mut self.world);
            let mut probe = self.recover()?;
            if self.world.brokers.iter().any(|one| one.has_lost_power) {
                if !self.world.restart_and_kill(CALM) {
                    self.violated("L1 after a power cut, the brokers do not survive a restart");
                    return None;
                }
                probe = self.recover()?;
            }
            if self.plan.little_memory {
                let checked = memory::check_burst(&mut self.world, probe.clone(), &self.plan);
                checked.map_err(|what| self.violated(&what)).ok()?;
            }
            self.settle(probe)
        });
        if done.is_some() {
            self.compare();
        }
    }

    /// How often each fault, task and rare event occurred.
    fn reached(&self) -> Vec<(String, u64)> {
        let operated = self.operated.lock().clone();
        let faults = Fault::ALL.map(|fault| {
            let count = self.nemesis.done.get(&fault);
            (format!("{fault:?}"), count.copied().unwrap_or(0))
        });
        let tasks = Task::ALL.map(|task| {
            let count = operated.get(&task);
            (format!("{task:?}"), count.copied().unwrap_or(0))
        });
        let mut reached: Vec<_> = faults.into_iter().chain(tasks).collect();
        reached.push((
            "checkpoints-compared".to_owned(),
            self.comparison.checkpoints,
        ));
        reached.extend(coverage::seen().map(|(event, count)| (event.to_owned(), count)));
        reached.extend(memory::reached());
        let datagrams = self.world.network.counts();
        let datagrams = [
            ("sent", datagrams.sent),
            ("lost", datagrams.lost),
            ("doubled", datagrams.doubled),
            ("held", datagrams.held),
            ("damaged", datagrams.damaged),
            ("cut", datagrams.cut),
        ];
        reached.extend(datagrams.map(|(kind, count)| (format!("datagrams-{kind}"), count)));
        reached
    }

    fn violated(&mut self, what: &str) {
        trace::log("checker", what);
        self.violations.push(what.to_owned());
    }

    /// Waits for the result of a task; reports `what` as a violation if there is none in time.
    fn expect<T>(&mut self, what: &str, limit: Duration, slot: &Slot<T>) -> Option<T> {
        let found = self.world.wait(limit, slot);
        if found.is_none() {
            self.violated(what);
        }
        found
    }

    fn connect(&mut self, at: usize) -> Slot<Client> {
        let client = &mut self.world.clients[at];
        let connecting = client.start(&self.world.network);
        client.host.spawn(connecting.connect())
    }

    fn create_cluster(&mut self) -> Option<()> {
        let connected = self.connect(PROBING);
        let client = self.expect(
            "L1 no client can connect to a new cluster",
            CREATION,
            &connected,
        )?;
        let plan = self.plan.clone();
        let made = self.world.clients[PROBING].host.spawn(async move {
            if plan.zones > 0 {
                zones::wait_for_zones(&client).await;
            }
            loop {
                let topic = client
                    .admin()
                    .create_topic(TOPIC)
                    .partitions(plan.partitions)
                    .replicas(plan.replicas);
                let topic = match plan.retention_bytes {
                    Some(bytes) => topic.retention_bytes(bytes),
                    None => topic,
                };
                let topic = if plan.flushed {
                    topic
                } else {
                    topic.flush(Flush::Interval(FLUSH_INTERVAL))
                };
                let counters = client
                    .admin()
                    .create_topic(COUNTERS)
                    .replicas(plan.replicas)
                    .if_not_exists();
                let copies = client
                    .admin()
                    .create_topic(COPIES)
                    .replicas(plan.replicas)
                    .if_not_exists();
                let created = async {
                    topic.if_not_exists().await?;
                    spools::create_topic(&client, &plan).await?;
                    balancer::configure(&client, &plan).await?;
                    let window = "topic.dedup_window_ms";
                    copies.set(window, copies::REMEMBERED).await?;
                    let counters =
                        counters.set("topic.retention_time_ms", tombstones::kept_ms(&plan));
                    counters.set("topic.storage", "compacted").await
                };
                match created.await {
                    Ok(_) => return,
                    Err(error) => trace::log("admin", &format!("no topic yet: {error}")),
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
        self.expect("L1 a new cluster creates no topic", CREATION, &made)
    }

    /// Starts the applications and the operator.
    fn work(&mut self, faultless: bool) {
        let stop = self.stop.subscribe();
        self.shared = Some(Shared::new(self.plan.clone(), stop, faultless));
        self.produce();
        self.consume();
        self.operate();
    }

    /// Starts a process with producers, which continues the work of the previous one.
    fn produce(&mut self) {
        let Some(shared) = self.shared.clone() else {
            return;
        };
        let life = self.next_start(PRODUCING);
        let connecting = self.world.clients[PRODUCING].start(&self.world.network);
        let producing = self.world.clients[PRODUCING].host.spawn(async move {
            let client = connecting.clone().connect().await;
            // This process also has a member of the consumer group, as long as it publishes.
            let member = members::work(connecting, format!("member p{life}"), shared.clone());
            let counting =
                counters::raise(client.clone(), format!("counter p{life}"), shared.clone());
            let deleting =
                tombstones::write(client.clone(), format!("writer {life}"), shared.clone());
            let producing = workload::produce_all(&client, life, &shared);
            let spooling = spools::write(client.clone(), life, shared.clone());
            let restoring = topic_copies::write(client.clone(), format!("p{life}"), true, shared.clone());
            tokio::select! {
                ((), (), (), (), ()) = async { tokio::join!(producing, counting, deleting, spooling, restoring) } => {}
                () = member => {}
            }
            workload::close(&client, &shared).await;
        });
        self.working.insert(PRODUCING, vec![producing]);
    }

    fn consume(&mut self) {
        let Some(shared) = self.shared.clone() else {
            return;
        };
        let life = self.next_start(CONSUMING);
        let connecting = self.world.clients[CONSUMING].start(&self.world.network);
        let consuming = self.world.clients[CONSUMING].host.spawn(async move {
            let client = connecting.clone().connect().await;
            let following = workload::subscribe(client.clone(), life, shared.clone());
            let work = |number| {
                let name = format!("member c{life}-{number}");
                members::work(connecting.clone(), name, shared.clone())
            };
            let members = async { tokio::join!(work(1), work(2)) };
            let reading = workload::read_back(client.clone(), life, shared.clone());
            let counting =
                counters::raise(client.clone(), format!("counter c{life}"), shared.clone());
            let merged = merged::follow(client.clone(), shared.clone());
            let replaying =
                tombstones::replay(client.clone(), format!("replay {life}"), shared.clone());
            let restoring =
                topic_copies::write(client.clone(), format!("c{life}"), false, shared.clone());
            tokio::join!(
                following, merged, reading, members, counting, replaying, restoring
            );
        });
        drop(consuming);
    }

    fn operate(&mut self) {
        let Some(shared) = self.shared.clone() else {
            return;
        };
        let machines = self.world.machines.clone();
        let done = Arc::clone(&self.operated);
        let connecting = self.world.clients[OPERATING].start(&self.world.network);
        let finished = Slot::default();
        let finishing = Arc::clone(&finished);
        let operating = self.world.clients[OPERATING].host.spawn(async move {
            let client = connecting.connect().await;
            let replacing = machines.clone().replace_lost_brokers(client.clone());
            let operating = async {
                let watching = zones::watch(client.clone(), shared.clone());
                tokio::join!(
                    Operator::new(client, shared, machines, done).work(),
                    watching
                );
                *finishing.lock() = Some(());
            };
            tokio::join!(replacing, operating)
        });
        drop(operating);
        self.working.insert(OPERATING, vec![finished]);
    }

    fn next_start(&mut self, client: usize) -> u32 {
        self.process_starts[client] += 1;
        self.process_starts[client] - 1
    }

    /// Starts applications again that were killed.
    fn restart_applications(&mut self) {
        if !self.world.clients[PRODUCING].host.is_up() {
            if let Some(shared) = &self.shared {
                shared.history.abandon();
            }
            self.produce();
        }
        if !self.world.clients[CONSUMING].host.is_up() {
            self.consume();
        }
    }

    fn inject_faults(&mut self, time: Duration) {
        let end = clock::now() + time;
        while clock::now() < end {
            self.nemesis.act(&mut self.world);
            self.restart_applications();
            self.world.tick(end.min(self.nemesis.next()));
        }
    }

    /// Injects faults that stay, and checks the cluster while they last.
    fn endure(&mut self, setup: Setup) -> Result<(), String> {
        let mut lasting = Lasting::prepare(setup, &self.plan, &mut self.world)?;
        if setup.busy {
            self.work(false);
        }
        let checked = lasting.check(&mut self.world);
        self.violations.extend(lasting.violations());
        self.lasted = lasting.reached();
        checked?;
        if !setup.busy {
            self.work(false);
            self.world.run_for(LATE_WORK);
        }
        lasting.end(&mut self.world);
        Ok(())
    }

    /// Runs the steps of a scenario, until a check fails.
    fn play(&mut self, scenario: Scenario) -> Option<()> {
        for step in scenario.steps() {
            step.apply(&mut self.world);
            match step {
                Step::Wait(seconds) => self.world.run_for(Duration::from_secs(seconds)),
                Step::Served => drop(self.serve()?),
                Step::Refused => self.refuse()?,
                Step::Balanced => {
                    let client = self.serve()?;
                    let balanced = balancer::wait_until_balanced(&mut self.world, client);
                    balanced.map_err(|what| self.violated(what)).ok()?;
                }
                Step::LargeTopic | Step::ManyElections | Step::IdleElections => {
                    let client = self.serve()?;
                    let checked = large_topic::check(step, &mut self.world, client);
                    checked.map_err(|what| self.violated(&what)).ok()?;
                }
                Step::Fenced(faults) => {
                    let client = self.serve()?;
                    let checked = crate::fence::check(&mut self.world, &client, faults);
                    checked.map_err(|what| self.violated(&what)).ok()?;
                }
                Step::AtomicBatches(faults) => {
                    let (client, seed) = (self.serve()?, self.plan.seed);
                    let checked = crate::atomic::check(&mut self.world, &client, seed, faults);
                    checked.map_err(|what| self.violated(&what)).ok()?;
                }
                Step::HopelessElections => {
                    let client = self.serve()?;
                    let checked = lasting::check_elections(&mut self.world, &client);
                    checked.map_err(|what| self.violated(&what)).ok()?;
                }
                Step::JumboFrames(delays) => {
                    let client = self.serve()?;
                    let checked = crate::jumbo::check(&mut self.world, &client, delays);
                    checked.map_err(|what| self.violated(&what)).ok()?;
                }
                Step::Burst => {
                    let client = self.serve()?;
                    let checked = memory::check_burst(&mut self.world, client, &self.plan);
                    let checked = checked.and_then(|()| memory::check_shortage());
                    checked.map_err(|what| self.violated(&what)).ok()?;
                }
                Step::DamagedMoves => {
                    let client = self.serve()?;
                    let checked = lasting::damaged_move::check(&mut self.world, &client);
                    checked.map_err(|what| self.violated(&what)).ok()?;
                }
                _ => {}
            }
            self.restart_applications();
        }
        Some(())
    }

    /// L1: once all faults have ended, a new client is served within [`RECOVERY`]. L: the consumer
    /// group continues.
    fn recover(&mut self) -> Option<Client> {
        *self.shared.as_ref()?.healed.lock() = true;
        let up = |world: &World| world.members().all(BrokerHost::is_ready);
        if !self.world.wait_until(CALM, up) {
            self.violated("L1 not all brokers become ready");
            return None;
        }
        let since = clock::now();
        let partitions = self.plan.partitions;
        // The probe gives the group a record to handle in each partition.
        let probe = self.serve()?;
        let handled = Arc::clone(&self.shared.as_ref()?.handled);
        let left = (since + members::RESUMED).saturating_sub(clock::now());
        let moves = |_: &World| handled.lock().moves_since(partitions, since);
        if !self.world.wait_until(left, moves) {
            self.violated("L the consumer group does not continue in time");
        }
        let took = clock::now() - since;
        trace::log(
            "checker",
            &format!("waited {took:?} for the consumer group"),
        );
        Some(probe)
    }

    /// L1: a new client can publish to each partition.
    fn serve(&mut self) -> Option<Client> {
        self.world.clients[PROBING].host.kill();
        let began = clock::now();
        let connected = self.connect(PROBING);
        let probe = self.expect("L1 no new client can connect", RECOVERY, &connected)?;
        let history = Arc::clone(&self.shared.as_ref()?.history);
        let number = PROBE + self.probes;
        self.probes += 1;
        let publishing = publish_everywhere(probe.clone(), number, history, self.plan.partitions);
        let acked = self.world.clients[PROBING].host.spawn(publishing);
        let left = RECOVERY.saturating_sub(clock::now() - began);
        self.expect("L1 no new message is acknowledged in time", left, &acked)?;
        Some(probe)
    }

    /// I12: a publish that cannot succeed ends by its deadline.
    fn refuse(&mut self) -> Option<()> {
        let history = Arc::clone(&self.shared.as_ref()?.history);
        self.world.clients[PROBING].host.kill();
        let connected = self.connect(PROBING);
        let client = self.expect("I12 no new client can connect", RECOVERY, &connected)?;
        let number = PROBE + self.probes;
        self.probes += 1;
        let ended = self.world.clients[PROBING].host.spawn(async move {
            let key = format!("{number}-0");
            history.invoke_text(number, 0, &key);
            let message = quorate::Message::new(key.clone()).key(key.clone());
            let publish = client.publish(TOPIC, message.partition(0));
            history.answer(&key, &publish.timeout(DEADLINE).await);
        });
        self.expect(
            "I12 a publish outlives its deadline",
            DEADLINE + GRACE,
            &ended,
        )
    }

    /// L2, I12: every request ends, and every record is delivered and readable.
    fn settle(&mut self, probe: Client) -> Option<()> {
        self.stop.send_replace(true);
        self.world.hosts().for_each(Host::wake);
        for (client, slots) in std::mem::take(&mut self.working) {
            for slot in slots {
                let what = format!("I12 a request of client-{} does not end", client + 1);
                self.expect(&what, CALM, &slot)?;
            }
        }
        if self.world.members().any(|one| one.disk.is_damaged()) {
            self.world.run_for(SCRUBBED);
        }
        let history = Arc::clone(&self.shared.as_ref()?.history);
        let shared = self.shared.clone()?;
        let read = self.world.clients[PROBING].host.spawn(async move {
            caught_up(&probe).await;
            read_all(&probe, &shared).await
        });
        let read = self.expect("L2 the replicas do not catch up", CALM, &read)?;
        let (log, kept) = match read {
            Ok(read) => read,
            Err(error) => {
                self.violated(&format!("I1 the topic cannot be read: {error}"));
                return None;
            }
        };
        let shared = self.shared.clone()?;
        if !self
            .world
            .wait_until(CALM, |_| shared.missing(&kept).is_none())
        {
            let missing = shared.missing(&kept).unwrap_or_default();
            self.violated(&format!("L2 {missing}"));
        }
        self.verdict = check(&history, &log, &kept);
        self.world.clients[PROBING].host.kill();
        let connected = self.connect(PROBING);
        let client = self.expect("L1 no new client can connect", RECOVERY, &connected)?;
        let checking = counters::check(client.clone(), self.shared.clone()?);
        let checked = self.world.clients[PROBING].host.spawn(checking);
        self.expect("K1 the counters cannot be read", CALM, &checked)?;
        let catching_up = members::check(client.clone(), self.shared.clone()?);
        let caught_up = self.world.clients[PROBING].host.spawn(catching_up);
        let what = "L the consumer group does not handle everything";
        if !self.expect(what, members::HALVED * 20, &caught_up)? {
            self.violated(what);
        }
        let checking = copies::check(client.clone(), self.shared.clone()?, kept);
        let checked = self.world.clients[PROBING].host.spawn(checking);
        self.expect("G8 the copies cannot be read", CALM, &checked)?;
        let checking = tombstones::check(client.clone(), self.shared.clone()?);
        let checked = self.world.clients[PROBING].host.spawn(checking);
        self.expect("C14 the compacted topic cannot be read", CALM, &checked)?;
        let checking = spools::check(client.clone(), self.shared.clone()?);
        let checked = self.world.clients[PROBING].host.spawn(checking);
        self.expect("E2 the topic of the spool cannot be read", CALM, &checked)?;
        let checking = zones::check(client.clone(), self.shared.clone()?);
        let checked = self.world.clients[PROBING].host.spawn(checking);
        self.expect(
            "Z1 one zone keeps too many voters of the metadata",
            CALM,
            &checked,
        )?;
        let checking = topic_copies::check(client.clone(), self.shared.clone()?);
        let checked = self.world.clients[PROBING].host.spawn(checking);
        self.expect("Y1 the copies of topics cannot be read", CALM, &checked)?;
        self.compare_orders(client.clone())?;
        let ended = self.world.clients[PROBING]
            .host
            .spawn(balancer::end_moves(client));
        self.expect("L2 the moves of replicas do not end", CALM, &ended)
    }

    /// C12: two clients read the end of two topics in the same order.
    fn compare_orders(&mut self, probe: Client) -> Option<()> {
        self.world.clients[PRODUCING].host.kill();
        let connected = self.connect(PRODUCING);
        let other = self.expect("L1 no new client can connect", RECOVERY, &connected)?;
        let shared = self.shared.clone()?;
        let [one, other] = [(PROBING, probe), (PRODUCING, other)].map(|(at, client)| {
            let reading = merged::read_history(client, shared.clone());
            self.world.clients[at].host.spawn(reading)
        });
        let what = "C12 a closed range cannot be read in order";
        let one = self.expect(what, CALM, &one)?;
        let other = self.expect(what, CALM, &other)?;
        shared.violated_if(merged::difference(&one, &other));
        Some(())
    }

    fn compare(&mut self) {
        match drain_and_compare(&mut self.world) {
            Ok(comparison) => self.comparison = comparison,
            Err(what) => self.violated(what),
        }
    }
}

/// R1: the logs of all replicas are equal.
pub(crate) fn drain_and_compare(world: &mut World) -> Result<Comparison, &'static str> {
    for broker in world.members() {
        broker.drain();
    }
    let down = |world: &World| world.members().all(|one| !one.host.is_up());
    if !world.wait_until(CALM, down) {
        return Err("L2 not all brokers drain");
    }

    let volume =
        |broker: &BrokerHost| -> (Arc<dyn Storage>, _) { (broker.disk.volume(), Path::new(DATA)) };
    let volumes: Vec<_> = world.members().map(volume).collect();
    Ok(compare_volumes(&volumes))
}

/// Publishes until each partition has acknowledged a message.
async fn publish_everywhere(client: Client, producer: u32, history: Arc<History>, partitions: u32) {
    let mut number = 0;
    for partition in 0..partitions {
        loop {
            let key = format!("{producer}-{number}");
            let attempt = Attempt {
                producer,
                partition,
                number,
                content: Content::of(key.as_bytes()),
                answers: Vec::new(),
            };
            number += 1;
            history.invoke(&key, attempt);
            let message = quorate::Message::new(key.clone()).key(key.clone());
            let answer = client.publish(TOPIC, message.partition(partition)).await;
            history.answer(&key, &answer);
            match answer {
                Ok(_) => break,
                Err(error) => trace::log("probe", &format!("{key}: {error}")),
            }
        }
    }
}

/// Waits until every replica has had all records for [`SETTLED`]: a broker's reports of the others
/// are up to a second old, and older if they do not respond.
pub(crate) async fn caught_up(client: &Client) {
    let mut since = clock::now();
    while clock::now() - since < SETTLED {
        if !is_whole(client).await {
            since = clock::now();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Whether every replica has all records, according to a broker that reaches all others.
async fn is_whole(client: &Client) -> bool {
    let admin = client.admin();
    let Ok(status) = admin.cluster_status().await else {
        return false;
    };
    let partitions = admin.cluster_partitions().await.unwrap_or_default();
    let is_heard = |one: &BrokerStatus| one.state != BrokerState::Suspect;
    let is_whole = |one: &PartitionHealth| {
        one.leader.is_some()
            && one.replicas.len() == one.in_sync.len()
            && one.lags.iter().all(|(_, lag)| *lag == 0)
    };
    !partitions.is_empty() && status.brokers.iter().all(is_heard) && partitions.iter().all(is_whole)
}

/// All records of the topic, and the range of stored offsets of each partition (half-open).
async fn read_all(
    client: &Client,
    shared: &Shared,
) -> quorate::Result<(Vec<ObservedRecord>, BTreeMap<u32, (u64, u64)>)> {
    let mut seen = Vec::new();
    let mut kept = BTreeMap::new();
    let plan = &shared.plan;
    for partition in 0..plan.partitions {
        let page = client.read(TOPIC).partition(partition).last(1).await?;
        let mut records = client.read(TOPIC).partition(partition).stream();
        let mut end = page.tail.get();
        // Without retention, the log starts at offset 0.
        let mut first = plan.retention_bytes.is_none().then_some(0);
        let mut dates = Dates::new(shared);
        while let Some(record) = records.next().await {
            let record = record?;
            dates.check(&record);
            let record = ObservedRecord::from(&record);
            first.get_or_insert(record.position.offset);
            // Records in flight may have been committed meanwhile.
            end = end.max(record.position.offset + 1);
            seen.push(record);
        }
        kept.insert(partition, (first.unwrap_or(end), end));
    }
    Ok((seen, kept))
}
