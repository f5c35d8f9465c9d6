//! The work queues of a round: a topic of jobs, and a group on it for each kind of worker.
//!
//! Each kind therefore runs every job, and a violation names the path that has caused it.

mod command_worker;
mod group;
mod job;
mod publisher;
mod quic_worker;
mod running;
mod socket_worker;
mod take_worker;

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_checker::{JobVerdict, check_jobs};

use crate::failure::Failure;
use crate::local::Layout;
use crate::process::clock;
use crate::tools::torture::arguments::Arguments;
use crate::tools::torture::client_tasks::ClientTasks;
use crate::tools::torture::copies;
use crate::tools::torture::http::gateways::Gateways;
use crate::tools::torture::jobs::group::WorkerGroup;
use crate::tools::torture::jobs::job::{POLL_INTERVAL, TestJob};
use crate::tools::torture::jobs::publisher::JobPublisher;
use crate::tools::torture::jobs::socket_worker::JoinMode;
use crate::tools::torture::jobs::take_worker::TakeMode;
use crate::tools::torture::topic::{FAULT_TIMEOUT, TestTopic, delete, retry, wait_for_group};

const TAKE_WORKER: &str = "take_worker";
const PARTITIONS: u32 = 3;
/// Workers of each kind, so that a job can go to another one.
const WORKERS: usize = 2;
/// The file beside the data whose removal ends the lasting jobs.
const LASTING_FILE: &str = "jobs-are-running";

#[derive(Debug)]
pub(super) struct TestQueues {
    pub(super) topic: TestTopic,
    groups: Vec<WorkerGroup>,
    publisher: JobPublisher,
    publishing: ClientTasks,
    workers: ClientTasks,
    /// With planned work, each partition has a job that lasts as long as this file exists.
    lasting_file: Option<PathBuf>,
    planned: bool,
}

impl TestQueues {
    /// Creates the queues beside the topic of a round, and starts their clients.
    pub(super) async fn start(
        round: &TestTopic,
        arguments: &Arguments,
        layout: &Layout,
        gateways: &Gateways,
    ) -> Result<Self, Failure> {
        let workers = ClientTasks::default();
        let topic = TestTopic {
            name: format!("{}-jobs", round.name),
            partitions: PARTITIONS,
            history: Arc::default(),
            stop: workers.stop.subscribe(),
            ..round.clone()
        };
        topic.create(arguments.brokers).await?;

        let mut queues = Self {
            publisher: JobPublisher::open(&topic).await?,
            topic,
            groups: Vec::new(),
            publishing: ClientTasks::default(),
            workers,
            lasting_file: arguments.planned.then(|| layout.root().join(LASTING_FILE)),
            planned: arguments.planned,
        };

        queues.start_workers(gateways).await?;
        queues
            .start_command(&arguments.worker, layout, gateways)
            .await?;
        queues.start_first_jobs().await?;

        let stop = queues.publishing.stop.subscribe();
        let publishing = queues
            .publisher
            .clone()
            .run(arguments.gateway_interval(), stop);
        queues.publishing.tasks.spawn(publishing);
        Ok(queues)
    }

    async fn add_group(&mut self, kind: &'static str) -> Result<WorkerGroup, Failure> {
        let group = WorkerGroup::new(&self.topic.name, self.topic.calls.register(kind));
        let create = self.topic.client.admin().create_group(&group.name);
        // An expired lease counts as a failed attempt, and no job may be parked.
        let create = create.set("group.retry_attempts_max", "0");
        retry(create.set("group.order", "none")).await?;

        self.groups.push(group.clone());
        Ok(group)
    }

    async fn start_workers(&mut self, gateways: &Gateways) -> Result<(), Failure> {
        let group = self.add_group("quic_worker").await?;
        for worker in 0..WORKERS {
            let working = quic_worker::work(self.topic.clone(), group.clone(), worker);
            self.workers.tasks.spawn(working);
        }

        for (kind, mode) in [
            (TAKE_WORKER, TakeMode::Polling),
            ("event_stream_worker", TakeMode::EventStream),
        ] {
            let group = self.add_group(kind).await?;
            for worker in 0..WORKERS {
                let working = take_worker::work(gateways.clone(), group.clone(), worker, mode);
                self.workers.spawn_until_stop(working);
            }
        }

        for (kind, mode) in [
            ("websocket_worker", JoinMode::Leases),
            ("websocket_member", JoinMode::Plain),
        ] {
            let group = self.add_group(kind).await?;
            for worker in 0..WORKERS {
                let working = socket_worker::work(gateways.clone(), group.clone(), worker, mode);
                self.workers.spawn_until_stop(working);
            }
        }
        Ok(())
    }

    async fn start_command(
        &mut self,
        command: &[OsString],
        layout: &Layout,
        gateways: &Gateways,
    ) -> Result<(), Failure> {
        if command.is_empty() {
            return Ok(());
        }

        let group = self.add_group("command_worker").await?;
        let process = command_worker::start(command, layout, gateways, &group)?;
        let working = command_worker::work(process, group, self.topic.stop.clone());
        self.workers.tasks.spawn(working);
        Ok(())
    }

    /// Publishes a job to each partition, and waits until all groups have started them.
    async fn start_first_jobs(&mut self) -> Result<(), Failure> {
        if let Some(file) = &self.lasting_file {
            fs::write(file, "").map_err(|error| Failure::file("write", file, &error))?;
        }
        let job = TestJob {
            ms: 0,
            while_exists: self.lasting_file.clone(),
        };
        for partition in 0..PARTITIONS {
            self.publisher.publish(partition, &job).await?;
        }

        self.wait_for_first_runs(PARTITIONS as usize).await
    }

    /// Waits for `time`, and records a failure for each group that starts no job meanwhile.
    pub(super) async fn expect_runs_beside_silence(&self, time: Duration) {
        let before: Vec<_> = self.groups.iter().map(|group| group.runs().len()).collect();
        tokio::time::sleep(time).await;

        for (group, before) in self.groups.iter().zip(before) {
            if group.runs().len() == before {
                group
                    .calls
                    .note_refusal("the group started no job while one host was silent");
            }
        }
    }

    /// Waits until each group has started so many jobs.
    pub(super) async fn wait_for_first_runs(&mut self, runs: usize) -> Result<(), Failure> {
        let begin = clock::now();
        let is_late = |group: &&WorkerGroup| group.runs().len() < runs;
        while let Some(late) = self.groups.iter().find(is_late) {
            self.workers.check()?;
            if clock::since(begin) > FAULT_TIMEOUT {
                let text = format!("group {} did not start its first jobs in 60 s", late.name);
                return Err(Failure::local(text));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if a client has ended.
    pub(super) fn check_clients(&mut self) -> Result<(), Failure> {
        self.publishing.check()?;
        self.workers.check()
    }

    /// Publishes no more jobs, ends the lasting ones, and waits until the groups have no lag.
    pub(super) async fn finish_jobs(&mut self) -> Result<(), Failure> {
        self.publishing.finish().await?;
        if let Some(file) = self.lasting_file.take() {
            fs::remove_file(&file).map_err(|error| Failure::file("remove", &file, &error))?;
        }

        let begin = clock::now();
        for group in &self.groups {
            self.workers.check()?;
            if !wait_for_group(&self.topic, &group.name, begin).await? {
                group
                    .calls
                    .note_refusal("the group did not settle all jobs in 60 s");
            }
        }
        Ok(())
    }

    /// Stops the workers once all jobs are done, and returns the verdict for each kind.
    pub(super) async fn check(mut self) -> Result<Vec<(&'static str, JobVerdict)>, Failure> {
        // Read before the wait, because a job with an unknown outcome may reach the log late.
        self.publishing.finish().await?;
        let kept = copies::kept(&self.topic).await?;
        self.finish_jobs().await?;
        self.workers.finish().await?;

        let mut verdicts = Vec::new();
        for group in &self.groups {
            self.note_waits(group);
            let verdict = check_jobs(&group.runs(), &kept, self.planned);
            group.calls.complete(verdict.finished);
            verdicts.push((group.calls.kind, verdict));
        }

        if verdicts
            .iter()
            .all(|(_, verdict)| verdict.violations.is_empty())
        {
            delete(&self.topic.client, &self.topic.name).await?;
        }
        Ok(verdicts)
    }

    /// A job waits from its receipt to its first start.
    fn note_waits(&self, group: &WorkerGroup) {
        let mut waiting = self.publisher.receipt_times();
        for run in group.runs().iter() {
            if let Some(published) = waiting.remove(&run.job) {
                group.calls.note_wait(published, run.started);
            }
        }
    }
}
