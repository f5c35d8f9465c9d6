//! One round: clients use a new topic while faults are injected; then the checker compares what
//! they saw.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate::Client;
use quorate_checker::{History, Verdict};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::local::Layout;
use crate::process::clock;
use crate::tools::step_reporter::StepReporter;
use crate::tools::torture::arguments::Arguments;
use crate::tools::torture::balancing::MovingTopic;
use crate::tools::torture::consumers::{RECONNECTING_SUBSCRIBER, STEADY_SUBSCRIBER};
use crate::tools::torture::fault_injector::FaultInjector;
use crate::tools::torture::fault_plan::{FaultPlan, InjectedFault};
use crate::tools::torture::handlings::HandledCounts;
use crate::tools::torture::members::{MEMBERS, TestGroup};
use crate::tools::torture::other_version::{OTHER_SUBSCRIBER, OtherVersion, VersionPart};
use crate::tools::torture::power::PowerSupply;
use crate::tools::torture::producers::{PRODUCERS, TestProducer, ValueSizes};
use crate::tools::torture::rollback::DataCopies;
use crate::tools::torture::slow_link::{SlowLink, SlowLinkCounts, catch_up};
use crate::tools::torture::topic::{TestTopic, delete, retry};
use crate::tools::torture::{consumers, copies};

/// How long subscribers may take to receive the remaining records after the last fault.
const CATCH_UP_TIME: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long messages are published before the copies are made that `--plant-loss` restores.
const TIME_BEFORE_COPIES: Duration = Duration::from_secs(2);
/// The kind of fault, as in the JSON output.
const SLOW_LINK: &str = "slow_link";

/// Runs rounds on one cluster.
#[derive(Debug)]
pub(super) struct RoundRunner<'a> {
    pub(super) arguments: &'a Arguments,
    pub(super) injector: FaultInjector,
    plan: FaultPlan,
    /// With `--power-cuts`; its outages replace the faults of `plan`.
    pub(super) power: Option<PowerSupply>,
    pub(super) steps: StepReporter<'a>,
    pub(super) seed: u64,
    /// Another version that takes part, and the current part of the test.
    pub(super) other: Option<OtherVersion>,
    part: VersionPart,
    /// Injected faults by kind, over all rounds.
    pub(super) fault_counts: BTreeMap<&'static str, u64>,
    /// The violations of consumer groups, over all rounds.
    pub(super) group_violations: Vec<String>,
    pub(super) group_counts: HandledCounts,
    moving: Option<MovingTopic>,
    pub(super) balancer_rounds: usize,
    pub(super) slow_links: SlowLinkCounts,
}

impl<'a> RoundRunner<'a> {
    pub(super) fn new(
        arguments: &'a Arguments,
        injector: FaultInjector,
        plan: FaultPlan,
        steps: StepReporter<'a>,
        seed: u64,
    ) -> Self {
        Self {
            arguments,
            injector,
            plan,
            power: None,
            steps,
            seed,
            other: None,
            part: VersionPart::Forward,
            fault_counts: BTreeMap::new(),
            group_violations: Vec::new(),
            group_counts: HandledCounts::default(),
            moving: None,
            balancer_rounds: 0,
            slow_links: SlowLinkCounts::default(),
        }
    }

    /// Begins a part of a test with two versions.
    pub(super) async fn begin_part(
        &mut self,
        client: &Client,
        part: VersionPart,
    ) -> Result<(), Failure> {
        let before = std::mem::replace(&mut self.part, part);
        if self.other.is_some() && part == VersionPart::Finalized && before != part {
            retry(client.admin().finalize()).await?;
            let text = "the cluster uses the features of this version";
            self.steps.step("finalized", text)?;
        }
        Ok(())
    }

    /// Whether all brokers run this version, and use its features.
    fn is_one_version(&self) -> bool {
        self.other.is_none() || self.part == VersionPart::Finalized
    }

    /// Restarts one broker whose version is not the one of this part; returns whether there was
    /// one.
    async fn change_version(&mut self) -> Result<bool, Failure> {
        let other = self
            .other
            .as_ref()
            .filter(|_| self.part == VersionPart::Back);
        let program = other.map(|other| other.program().as_path());
        let Some(broker) = self.injector.change_program(program).await? else {
            return Ok(false);
        };
        let version = if program.is_some() {
            "the other"
        } else {
            "this"
        };
        *self.fault_counts.entry("version").or_default() += 1;
        let text = format!("{broker} restarted with {version} version");
        self.steps.step("version", &text)?;
        Ok(true)
    }

    /// Runs one round; faults are injected for `time`.
    pub(super) async fn run(
        &mut self,
        client: &Client,
        layout: &Layout,
        number: u64,
        time: Duration,
    ) -> Result<Verdict, Failure> {
        let mut consumers = ClientTasks::default();
        let topic = self.create_topic(client, number, &consumers.stop).await?;
        let seed = self.seed ^ number;
        for name in [STEADY_SUBSCRIBER, RECONNECTING_SUBSCRIBER] {
            let following = consumers::follow(topic.clone(), name, seed);
            consumers.tasks.spawn(following);
        }
        let reading = consumers::read_ranges(topic.clone(), seed);
        consumers.tasks.spawn(reading);
        // The other version may support neither consumer groups nor the balancer.
        let knows_groups = self.is_one_version();
        let mut producers = ClientTasks::default();
        let calm = producers.stop.subscribe();
        let group = knows_groups.then(|| TestGroup::new(number, layout, calm));
        for (member, group) in (0..MEMBERS).zip(group.iter().cycle()) {
            let working = group.clone().work(topic.clone(), seed ^ (member << 32));
            consumers.tasks.spawn(working);
        }
        if let Some(other) = &self.other {
            consumers
                .tasks
                .spawn(other.clone().subscribe(topic.clone()));
            let topic = TestTopic {
                stop: producers.stop.subscribe(),
                ..topic.clone()
            };
            producers.tasks.spawn(other.clone().publish(topic));
        }
        let sizes = match self.power {
            Some(_) => ValueSizes::JOURNALED,
            None => ValueSizes::MIXED,
        };
        for number in 0..PRODUCERS {
            let topic = TestTopic {
                stop: producers.stop.subscribe(),
                ..topic.clone()
            };
            let producer = TestProducer::open(topic, number, self.arguments.rate, sizes).await?;
            producers.tasks.spawn(producer.run());
        }
        let copies = self.copy_data().await?;
        if knows_groups && self.arguments.brokers > 1 {
            self.moving = Some(MovingTopic::create(&topic, self.arguments.brokers).await?);
        }
        let clients = [&mut producers, &mut consumers];
        self.inject_faults(clients, &topic, group.as_ref(), time)
            .await?;
        let text = "all faults are over; waiting for replicas and subscribers";
        self.steps.step("settle", text)?;
        producers.finish().await?;
        self.wait_until_complete(&topic).await?;
        if let Some(group) = &group {
            group.wait_until_done(&topic).await?;
        }
        consumers.finish().await?;
        if let Some(group) = &group {
            self.check_group(group, &topic).await?;
        }
        if let Some(copies) = copies {
            let text = "the data of all brokers is replaced by an older copy";
            self.steps.step("rollback", text)?;
            copies.restore(&mut self.injector).await?;
        }
        self.check(&topic).await
    }

    /// Creates a topic with a replica on every broker.
    async fn create_topic(
        &self,
        client: &Client,
        number: u64,
        stop: &watch::Sender<bool>,
    ) -> Result<TestTopic, Failure> {
        let name = format!("torture-{number}");
        let create = client.admin().create_topic(&name).if_not_exists();
        let create = create.partitions(self.arguments.partitions());
        let create = create.replicas(self.arguments.brokers.into());
        retry(create).await?;
        Ok(TestTopic {
            client: client.clone(),
            name,
            partitions: self.arguments.partitions(),
            history: Arc::new(History::new()),
            stop: stop.subscribe(),
        })
    }

    async fn copy_data(&mut self) -> Result<Option<DataCopies>, Failure> {
        if !self.arguments.plant_loss {
            return Ok(None);
        }
        tokio::time::sleep(TIME_BEFORE_COPIES).await;
        self.steps
            .step("copy", "all brokers are killed and their data is copied")?;
        DataCopies::take(&mut self.injector).await.map(Some)
    }

    async fn inject_faults(
        &mut self,
        mut clients: [&mut ClientTasks; 2],
        topic: &TestTopic,
        group: Option<&TestGroup>,
        time: Duration,
    ) -> Result<(), Failure> {
        let begin = clock::now();
        let is_unfinished = |power: &PowerSupply| !power.has_covered_all();
        while clock::since(begin) < time || self.power.as_ref().is_some_and(is_unfinished) {
            self.change_version().await?;
            if let Some(moving) = &mut self.moving {
                moving.unbalance().await;
            }
            let all_down = match &mut self.power {
                Some(power) => {
                    power
                        .run_outage(&mut self.injector, &self.steps, &topic.history)
                        .await?
                }
                None => self.run_step(topic).await?,
            };
            if let Some((group, all_down)) = group.zip(all_down) {
                group.note_outage(all_down);
            }
            self.injector.check()?;
            for tasks in &mut clients {
                tasks.check()?;
            }
        }
        while self.change_version().await? {}
        if let Some(moving) = self.moving.take() {
            self.balancer_rounds = moving.finish().await?;
        }
        Ok(())
    }

    /// Injects the next faults of the plan and undoes them. Returns the time during which all
    /// brokers were down, if they were.
    async fn run_step(&mut self, topic: &TestTopic) -> Result<Option<Range<Duration>>, Failure> {
        // Versions up to 0.4 may never catch up over a slow link.
        let step = self.plan.step(self.is_one_version());
        let since = clock::since_boot();
        if let Some(link) = step.slow_link {
            *self.fault_counts.entry(SLOW_LINK).or_default() += 1;
            let text = format!("{link}, until it has caught up");
            self.steps.step(SLOW_LINK, &text)?;
            self.injector.network.slow_down(link);
        }
        for fault in &step.faults {
            self.report(fault, step.duration)?;
            self.injector.inject(fault).await?;
        }
        tokio::time::sleep(step.duration).await;
        for fault in step.faults.iter().rev() {
            self.injector.undo(fault).await?;
        }
        let during = since..clock::since_boot();
        if let Some(link) = step.slow_link {
            self.end_slow_link(topic, link).await?;
        }
        tokio::time::sleep(step.pause).await;
        Ok(step
            .stops_all(self.injector.brokers.len())
            .then_some(during))
    }

    /// Checks that the broker behind a slow link catches up, and then gives it fast links again.
    async fn end_slow_link(&mut self, topic: &TestTopic, link: SlowLink) -> Result<(), Failure> {
        let took = catch_up(topic, link).await;
        self.slow_links
            .add_traffic(self.injector.network.speed_up());
        // A broker that has crashed is the better explanation.
        self.injector.check()?;
        let took = took?;
        self.slow_links.add_catch_up(took);
        let seconds = took.as_secs_f64();
        let text = format!("broker-{} has caught up in {seconds:.1} s", link.broker);
        self.steps.step("caught_up", &text)
    }

    fn report(&mut self, fault: &InjectedFault, duration: Duration) -> Result<(), Failure> {
        *self.fault_counts.entry(fault.kind()).or_default() += 1;
        let text = format!("{fault}, for {:.1} s", duration.as_secs_f64());
        self.steps.step(fault.kind(), &text)
    }

    /// Waits until every broker has all records, and gives the subscribers time to receive them.
    /// The check reports what they did not receive.
    async fn wait_until_complete(&self, topic: &TestTopic) -> Result<(), Failure> {
        let mut before = None;
        loop {
            copies::complete(topic, self.arguments.brokers).await?;
            // A message with an unknown outcome may reach the log late.
            let kept = copies::kept(topic).await?;
            if before.as_ref() == Some(&kept) {
                return Ok(());
            }
            self.wait_for_subscribers(&topic.history, copies::count(&kept))
                .await;
            before = Some(kept);
        }
    }

    /// Waits until all subscribers have received this many records, at most [`CATCH_UP_TIME`].
    async fn wait_for_subscribers(&self, history: &History, records: usize) {
        let begin = clock::now();
        let mut polls = tokio::time::interval(POLL_INTERVAL);
        let other = self.other.as_ref().map(|_| OTHER_SUBSCRIBER);
        let names = [STEADY_SUBSCRIBER, RECONNECTING_SUBSCRIBER];
        let behind = |name: &&str| history.delivered(name) < records;
        while names.iter().chain(&other).any(behind) && clock::since(begin) < CATCH_UP_TIME {
            polls.tick().await;
        }
    }

    async fn check_group(&mut self, group: &TestGroup, topic: &TestTopic) -> Result<(), Failure> {
        for (kind, count) in group.faults() {
            *self.fault_counts.entry(kind).or_default() += count;
        }
        let kept = copies::kept(topic).await?;
        let violations = group.check(&kept, &mut self.group_counts);
        self.group_violations.extend(violations);
        Ok(())
    }

    async fn check(&mut self, topic: &TestTopic) -> Result<Verdict, Failure> {
        copies::complete(topic, self.arguments.brokers).await?;
        let kept = copies::kept(topic).await?;
        let log = copies::read(topic, &kept, self.arguments.brokers).await?;
        let verdict = quorate_checker::check(&topic.history, &log, &kept);
        self.injector.check()?;
        let text = format!("{}: {verdict}", topic.name);
        self.steps.step("checked", &text)?;
        if verdict.holds() {
            delete(&topic.client, &topic.name).await?;
        }
        Ok(verdict)
    }
}

/// Client tasks that run until they are stopped.
#[derive(Debug)]
struct ClientTasks {
    stop: watch::Sender<bool>,
    tasks: JoinSet<Result<(), Failure>>,
}

impl Default for ClientTasks {
    fn default() -> Self {
        Self {
            stop: watch::Sender::new(false),
            tasks: JoinSet::new(),
        }
    }
}

impl ClientTasks {
    /// A task that ended before it was stopped met an error that a client must never get.
    fn check(&mut self) -> Result<(), Failure> {
        self.tasks.try_join_next().map_or(Ok(()), outcome)
    }

    async fn finish(mut self) -> Result<(), Failure> {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            outcome(ended)?;
        }
        Ok(())
    }
}

fn outcome(ended: Result<Result<(), Failure>, tokio::task::JoinError>) -> Result<(), Failure> {
    ended.unwrap_or_else(|error| {
        let error = std::io::Error::other(error);
        Err(Failure::system("a client task of the test failed", &error))
    })
}
