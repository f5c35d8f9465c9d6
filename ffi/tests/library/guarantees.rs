//! A C program checks the guarantees for producers, subscribers and groups on three brokers, under
//! each kind of fault.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate::Client;
use quorate_tests::{
    ClusterPlan, InProcess, ShiftedClock, SyncFault, client_options, client_variables,
    could_not_run, eventually, servers,
};
use tempfile::TempDir;

use crate::programs::program;
use crate::support;

/// The messages of one round of `guarantees.c`.
const ROUND: u64 = 20;
/// `EX_IOERR`, with which a broker exits after a failed flush.
const STORAGE_FAILED: Option<i32> = Some(74);

/// The running program. Dropping this kills it.
struct Application {
    process: Child,
    client: Client,
    _dir: TempDir,
}

impl Application {
    /// Creates the topic, and returns after the first round.
    async fn start(client: Client, options: [(&str, String); 4]) -> Self {
        let create = client.admin().create_topic("orders");
        create.partitions(1).replicas(3).await.unwrap();

        let dir = support::scratch();
        let mut command = Command::new(program("guarantees", &[], &dir));
        command.envs(client_variables(options));
        command.env("XDG_CONFIG_HOME", dir.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut application = Self {
            process: command.spawn().unwrap(),
            client,
            _dir: dir,
        };
        application.passes_a_round().await;
        application
    }

    /// The leader of the topic, and its number of records.
    async fn partition(&self) -> (u16, u64) {
        eventually("a leader", async || {
            let topic = self.client.admin().topic("orders").await.ok()?;
            let partition = topic.partitions.first()?;
            Some((partition.leader?.get(), partition.high_watermark.get()))
        })
        .await
    }

    async fn leader(&self) -> u16 {
        self.partition().await.0
    }

    /// Waits until the program has passed a round that began after this call.
    async fn passes_a_round(&mut self) {
        let (_, before) = self.partition().await;

        eventually("another round", async || {
            let ended = self.process.try_wait().unwrap();
            assert_eq!(ended, None, "a check of the program has failed");

            let (_, records) = self.partition().await;
            (records > before + 2 * ROUND).then_some(())
        })
        .await;
    }

    /// Ends the program, and checks that the topic has each of its messages once, in order.
    async fn finish(mut self) {
        self.passes_a_round().await;
        drop(self.process.stdin.take());
        let status = eventually("its exit", async || self.process.try_wait().unwrap()).await;
        assert!(status.success(), "a check of the program has failed");

        let printed = std::io::read_to_string(self.process.stdout.take().unwrap()).unwrap();
        let count: u64 = printed.trim().parse().unwrap();
        let mut records = self.client.read("orders").limit(1000).stream();
        let mut numbers: Vec<u64> = Vec::new();
        while let Some(record) = records.next().await {
            numbers.push(record.unwrap().text().unwrap().parse().unwrap());
        }

        assert_eq!(numbers, Vec::from_iter(0..count));
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[quorate_tests::test]
async fn c_clients_keep_their_guarantees_when_brokers_are_killed() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let mut application = Application::start(brokers.client().await, brokers.options()).await;

    brokers.kill(application.leader().await).await;
    application.passes_a_round().await;
    brokers.kill_all().await;
    brokers.restart_all().await;

    application.finish().await;
}

#[quorate_tests::test]
async fn c_clients_keep_their_guarantees_when_a_flush_fails() {
    let dirs = [1, 2, 3].map(|_| support::scratch());
    let prepared = dirs.iter().map(|dir| SyncFault::prepare(dir.path()));
    let faults: Vec<_> = match prepared.collect() {
        Ok(faults) => faults,
        Err(why) => return could_not_run("C clients and a failed flush", &why),
    };

    let install = |plan, (fault, id): (&SyncFault, u16)| fault.install_on(plan, id);
    let plan = faults.iter().zip(1..).fold(ClusterPlan::of(3), install);
    let mut brokers = plan.start().await;
    let application = Application::start(brokers.client().await, brokers.options()).await;

    let leader = application.leader().await;
    faults[usize::from(leader) - 1].activate();

    assert_eq!(brokers.wait_for_exit(leader).await, STORAGE_FAILED);
    application.finish().await;
}

#[quorate_tests::test]
async fn c_clients_keep_their_guarantees_in_a_rolling_restart() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let mut application = Application::start(brokers.client().await, brokers.options()).await;

    for id in brokers.ids() {
        assert_eq!(brokers.terminate(id).await, Some(0));
        application.passes_a_round().await;
        brokers.restart(id).await;
        brokers.wait_in_sync(&application.client, "orders").await;
    }

    application.finish().await;
}

/// The brokers run in this process, because a test cannot set the clock of another one.
#[quorate_tests::test]
async fn c_clients_keep_their_guarantees_when_a_clock_is_wrong() {
    let mut brokers = InProcess::of(3);
    let clocks = [1, 2, 3].map(|_| ShiftedClock::ahead(Duration::ZERO));
    for (id, clock) in (1..).zip(&clocks) {
        brokers.options(id).clock = Some(clock.clone());
    }

    let runs = brokers.start_cluster(3).await;
    let options = client_options(&brokers.files.certificates.admin, &servers(&runs));
    let application = Application::start(brokers.application(&runs).await, options).await;

    let leader = application.leader().await;
    clocks[usize::from(leader) - 1].shift(Duration::from_hours(5));

    application.finish().await;
}
