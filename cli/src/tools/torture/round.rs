//! One round: clients use a new topic while faults are injected; then the checker compares what
//! they saw.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate::Client;
use quorate_checker::{History, JobVerdict, Verdict};

use crate::failure::Failure;
use crate::local::Layout;
use crate::process::clock;
use crate::tools::random::Random;
use crate::tools::step_reporter::StepReporter;
use crate::tools::torture::arguments::Arguments;
use crate::tools::torture::balancing::MovingTopic;
use crate::tools::torture::call_log::CallLog;
use crate::tools::torture::client_tasks::ClientTasks;
use crate::tools::torture::consumers::{RECONNECTING_SUBSCRIBER, STEADY_SUBSCRIBER};
use crate::tools::torture::fault_injector::FaultInjector;
use crate::tools::torture::fault_plan::{FaultPlan, InjectedFault};
use crate::tools::torture::growth::GrowingTopic;
use crate::tools::torture::handlings::HandledCounts;
use crate::tools::torture::http::gateways::Gateways;
use crate::tools::torture::http::subscribers::{EVENT_SUBSCRIBER, SOCKET_SUBSCRIBER};
use crate::tools::torture::http::{publishers, subscribers};
use crate::tools::torture::jobs::TestQueues;
use crate::tools::torture::members::{MEMBERS, TestGroup};
use crate::tools::torture::other_version::{OTHER_SUBSCRIBER, OtherVersion, VersionPart};
use crate::tools::torture::planned::{PlannedStep, PlannedWork, any_broker};
use crate::tools::torture::power::PowerSupply;
use crate::tools::torture::producers::{PRODUCERS, TestProducer};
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
/// How long jobs are published while a broker is stopped: two extensions of each lease.
const STOPPED_TIME: Duration = Duration::from_secs(4);
/// Longer than a session and a lease, and shorter than the timeouts of idle connections.
const SILENT_TIME: Duration = Duration::from_secs(30);
const SILENT_HOST: &str = "silent_host";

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
    pub(super) gateways: Gateways,
    pub(super) calls: CallLog,
    /// The verdicts about the last round's jobs, by the kind of worker.
    pub(super) job_verdicts: Vec<(&'static str, JobVerdict)>,
}

/// The clients of one round.
#[derive(Debug, Default)]
struct RoundClients {
    producers: ClientTasks,
    consumers: ClientTasks,
    group: Option<TestGroup>,
    queues: Option<TestQueues>,
}

impl RoundClients {
    /// Fails if a client has ended.
    fn check(&mut self) -> Result<(), Failure> {
        self.producers.check()?;
        self.consumers.check()?;
        self.queues
            .as_mut()
            .map_or(Ok(()), TestQueues::check_clients)
    }
}

impl<'a> RoundRunner<'a> {
    pub(super) fn new(
        arguments: &'a Arguments,
        injector: FaultInjector,
        plan: FaultPlan,
        steps: StepReporter<'a>,
        seed: u64,
        gateways: Gateways,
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
            gateways,
            calls: CallLog::new(arguments.planned, arguments.wait_max),
            job_verdicts: Vec::new(),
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

    /// Restarts one broker whose version is not the one of this part; returns whether there was
    /// one.
    async fn change_version(&mut self) -> Result<bool, Failure> {
        let Some(other) = &self.other else {
            return Ok(false);
        };
        let program = (self.part == VersionPart::Back).then(|| other.program().as_path());
        let Some(broker) = self.injector.change_program(program).await? else {
            return Ok(false);
        };

        let version = if program.is_some() {
            "the other"
        } else {
            "this"
        };
        let text = format!("{broker} restarted with {version} version");
        self.count_step("version", &text)?;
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
        let mut clients = RoundClients::default();
        let topic = TestTopic {
            client: client.clone(),
            name: format!("torture-{number}"),
            partitions: self.arguments.partitions(),
            history: Arc::new(History::new()),
            calls: self.calls.clone(),
            stop: clients.consumers.stop.subscribe(),
        };
        topic.create(self.arguments.brokers).await?;
        self.start_consumers(&mut clients, &topic, layout, number)
            .await?;
        self.start_producers(&mut clients.producers, &topic).await?;

        let copies = self.copy_data().await?;
        if self.arguments.planned {
            let random = Random::new(self.seed ^ number);
            self.do_planned_work(&mut clients, &topic, random, time)
                .await?;
        } else {
            if self.lacks_silent_host() {
                self.silence_a_host(&mut clients).await?;
            }
            self.inject_faults(&mut clients, &topic, time).await?;
        }

        let text = "all faults are over; waiting for replicas and subscribers";
        self.steps.step("settle", text)?;
        self.finish_clients(clients, &topic).await?;

        if let Some(power) = &mut self.power {
            power.restart_twice(&mut self.injector, &self.steps).await?;
        }
        if let Some(copies) = copies {
            let text = "the data of all brokers is replaced by an older copy";
            self.steps.step("rollback", text)?;
            copies.restore(&mut self.injector).await?;
        }
        self.check(&topic).await
    }

    async fn start_consumers(
        &self,
        clients: &mut RoundClients,
        topic: &TestTopic,
        layout: &Layout,
        number: u64,
    ) -> Result<(), Failure> {
        let seed = self.seed ^ number;
        subscribers::spawn(&mut clients.consumers, &self.gateways, topic);
        let tasks = &mut clients.consumers.tasks;
        for name in [STEADY_SUBSCRIBER, RECONNECTING_SUBSCRIBER] {
            tasks.spawn(consumers::follow(topic.clone(), name, seed));
        }
        tasks.spawn(consumers::read_ranges(topic.clone(), seed));
        if let Some(other) = &self.other {
            tasks.spawn(other.clone().subscribe(topic.clone()));
        }

        let calm = clients.producers.stop.subscribe();
        let group = TestGroup::new(number, layout, calm, self.arguments.planned);
        for member in 0..MEMBERS {
            tasks.spawn(group.clone().work(topic.clone(), seed ^ (member << 32)));
        }
        clients.group = Some(group);

        let starting = TestQueues::start(topic, self.arguments, layout, &self.gateways);
        clients.queues = Some(starting.await?);
        Ok(())
    }

    async fn start_producers(
        &self,
        producers: &mut ClientTasks,
        topic: &TestTopic,
    ) -> Result<(), Failure> {
        let topic = TestTopic {
            stop: producers.stop.subscribe(),
            ..topic.clone()
        };
        if let Some(other) = &self.other {
            producers.tasks.spawn(other.clone().publish(topic.clone()));
        }
        for number in 0..PRODUCERS {
            let producer = TestProducer::open(topic.clone(), number, self.arguments).await?;
            producers.tasks.spawn(producer.run());
        }

        let interval = self.arguments.gateway_interval();
        publishers::spawn(producers, &self.gateways, &topic, interval);
        Ok(())
    }

    /// Lets the consumers get everything that was published, and checks the groups.
    async fn finish_clients(
        &mut self,
        mut clients: RoundClients,
        topic: &TestTopic,
    ) -> Result<(), Failure> {
        clients.producers.finish().await?;
        if let Some(queues) = clients.queues {
            self.job_verdicts = queues.check().await?;
        }

        self.wait_until_complete(topic).await?;
        if let Some(group) = &clients.group {
            group.wait_until_done(topic).await?;
        }
        clients.consumers.finish().await?;

        if let Some(group) = &clients.group {
            self.check_group(group, topic).await?;
        }
        Ok(())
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

    /// Takes whole cycles of steps for at least `time`. Then a broker stays stopped until the
    /// workers have answered all jobs, also those that they got while it ran.
    async fn do_planned_work(
        &mut self,
        clients: &mut RoundClients,
        topic: &TestTopic,
        mut random: Random,
        time: Duration,
    ) -> Result<(), Failure> {
        let begin = clock::now();
        let jobs = clients.queues.iter().map(|queues| queues.topic.clone());
        let work = PlannedWork {
            client: topic.client.clone(),
            topics: jobs.chain([topic.clone()]).collect(),
            brokers: self.arguments.brokers,
        };
        work.wait_until_in_sync().await?;
        while self.change_version().await? {
            work.wait_until_in_sync().await?;
        }

        loop {
            for step in PlannedStep::cycle(&mut random, work.brokers) {
                self.count_step(step.kind(), &step.to_string())?;
                work.run(step, &mut self.injector).await?;
                self.injector.check()?;
                clients.check()?;
            }
            if clock::since(begin) >= time {
                break;
            }
        }

        let broker = any_broker(&mut random, work.brokers);
        let text = format!("broker-{broker} stops until all jobs are done");
        self.count_step("stop", &text)?;
        work.stop(broker, &mut self.injector).await?;
        tokio::time::sleep(STOPPED_TIME).await;
        if let Some(queues) = &mut clients.queues {
            queues.finish_jobs().await?;
        }
        self.injector.start(&[broker]).await
    }

    /// A test has one silent host, unless it is shorter than that fault or has another subject.
    fn lacks_silent_host(&self) -> bool {
        self.arguments.time >= SILENT_TIME
            && self.arguments.brokers > 1
            && self.other.is_none()
            && self.power.is_none()
            && !self.fault_counts.contains_key(SILENT_HOST)
    }

    /// Unlike a killed process, a silent host closes no connection. Each kind of worker has to
    /// continue without it. Workers begin at the first gateway, so this comes before other faults.
    async fn silence_a_host(&mut self, clients: &mut RoundClients) -> Result<(), Failure> {
        let Some(queues) = &mut clients.queues else {
            return Ok(());
        };
        queues.wait_for_first_runs(1).await?;

        let fault = InjectedFault::Pause(vec![1]);
        self.count_step(
            SILENT_HOST,
            &format!("the host of broker-1 stays silent for {SILENT_TIME:?}"),
        )?;
        self.injector.inject(&fault).await?;
        tokio::time::sleep(SILENT_TIME * 2 / 3).await;
        queues.expect_runs_beside_silence(SILENT_TIME / 3).await;
        self.injector.undo(&fault).await
    }

    async fn inject_faults(
        &mut self,
        clients: &mut RoundClients,
        topic: &TestTopic,
        time: Duration,
    ) -> Result<(), Failure> {
        if self.arguments.brokers > 1 {
            self.moving = Some(MovingTopic::create(topic, self.arguments.brokers).await?);
        }

        // Beside another version, the cluster may lack the feature level for boundaries.
        let mut growing = match self.other {
            None => Some(GrowingTopic::create(topic, self.arguments.brokers).await?),
            Some(_) => None,
        };

        let begin = clock::now();
        let is_unfinished = |power: &PowerSupply| !power.has_covered_all();
        while clock::since(begin) < time || self.power.as_ref().is_some_and(is_unfinished) {
            self.change_version().await?;
            if let Some(moving) = &mut self.moving {
                moving.unbalance().await;
            }
            if let Some(growing) = &mut growing {
                growing.grow().await;
            }

            let all_down = match &mut self.power {
                Some(power) => {
                    power
                        .run_outage(&mut self.injector, &self.steps, &topic.history)
                        .await?
                }
                None => self.run_step(topic).await?,
            };
            if let Some((group, all_down)) = clients.group.as_ref().zip(all_down) {
                group.note_outage(all_down);
            }

            self.injector.check()?;
            clients.check()?;
        }

        while self.change_version().await? {}
        if let Some(moving) = self.moving.take() {
            self.balancer_rounds = moving.finish().await?;
        }
        if let Some(growing) = growing {
            growing.finish().await?;
        }
        Ok(())
    }

    /// Injects the next faults of the plan and undoes them. Returns the time during which all
    /// brokers were down, if they were.
    async fn run_step(&mut self, topic: &TestTopic) -> Result<Option<Range<Duration>>, Failure> {
        let step = self.plan.step();
        let since = clock::since_boot();
        if let Some(link) = step.slow_link {
            let text = format!("{link}, until it has caught up");
            self.count_step(SLOW_LINK, &text)?;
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
        let text = format!("{fault}, for {:.1} s", duration.as_secs_f64());
        self.count_step(fault.kind(), &text)
    }

    fn count_step(&mut self, kind: &'static str, text: &str) -> Result<(), Failure> {
        *self.fault_counts.entry(kind).or_default() += 1;
        self.steps.step(kind, text)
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
        let names = [
            STEADY_SUBSCRIBER,
            RECONNECTING_SUBSCRIBER,
            EVENT_SUBSCRIBER,
            SOCKET_SUBSCRIBER,
        ];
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
