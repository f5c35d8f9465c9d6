//! The broker processes of a cluster, which a test can start, pause, kill and wipe one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use quorate::Client;
use rustix::process::Signal;

use crate::network::Network;
use crate::plan::ClusterPlan;
use crate::process::{FailedStart, Launch, Process, written};
use crate::replicas::{Comparison, compare_replicas};
use crate::waiting::eventually;

/// How many lines of each broker's log a failed test prints.
const LOG_LINES_SHOWN: usize = 40;

/// The brokers of a cluster, running or not. Dropping this kills their processes.
#[derive(Debug)]
pub struct Brokers {
    processes: BTreeMap<u16, Process>,
    plan: ClusterPlan,
}

impl Brokers {
    pub(crate) const fn stopped(plan: ClusterPlan) -> Self {
        Self {
            processes: BTreeMap::new(),
            plan,
        }
    }

    /// Certificates, settings and directories of the brokers; changes apply from the next start.
    pub fn plan_mut(&mut self) -> &mut ClusterPlan {
        &mut self.plan
    }

    /// The ids of all brokers.
    #[must_use]
    pub fn ids(&self) -> Vec<u16> {
        self.plan.ids().collect()
    }

    /// The simulated network between the brokers. Panics if they use the loopback interface.
    #[must_use]
    pub fn network(&self) -> &Network {
        self.plan.network().expect("the brokers have a network")
    }

    /// The data directory of a broker.
    #[must_use]
    pub fn data_dir(&self, id: u16) -> PathBuf {
        self.plan.data_dir(id)
    }

    /// A temporary directory for other files of the test.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.plan.dir()
    }

    /// Connects as the administrator, with the addresses of all brokers.
    pub async fn client(&self) -> Client {
        self.client_with(&[]).await
    }

    /// Connects as the administrator with these options.
    pub async fn client_with(&self, options: &[(&str, &str)]) -> Client {
        self.plan.client(&self.ids(), options).await
    }

    /// The options of a client with the administrator's identity and the addresses of all brokers.
    #[must_use]
    pub fn options(&self) -> [(&'static str, String); 4] {
        self.plan.administrator(&self.ids())
    }

    /// Connects as the administrator, with the address of one broker only.
    pub async fn client_at(&self, id: u16, options: &[(&str, &str)]) -> Client {
        self.plan.client(&[id], options).await
    }

    /// Everything a broker's processes wrote to standard error so far.
    #[must_use]
    pub fn stderr(&self, id: u16) -> String {
        written(&self.plan.log(id))
    }

    /// Whether the process was started and not yet waited for.
    #[must_use]
    pub fn runs(&self, id: u16) -> bool {
        self.processes.contains_key(&id)
    }

    /// The process id of a running broker.
    #[must_use]
    pub fn pid(&self, id: u16) -> u32 {
        let process = self.processes.get(&id).expect("the broker is running");
        process.pid()
    }

    /// Sends SIGKILL and waits for the exit.
    pub async fn kill(&mut self, id: u16) {
        self.signal(id, Signal::KILL);
        self.wait_for_exit(id).await;
    }

    /// Sends SIGKILL to all running brokers, then waits for their exits.
    pub async fn kill_all(&mut self) {
        let running: Vec<_> = self.processes.keys().copied().collect();
        for id in &running {
            self.signal(*id, Signal::KILL);
        }
        for id in running {
            self.wait_for_exit(id).await;
        }
    }

    /// Sends SIGTERM, which drains the broker, and waits for the exit; returns the exit status.
    pub async fn terminate(&mut self, id: u16) -> Option<i32> {
        self.signal(id, Signal::TERM);
        self.wait_for_exit(id).await
    }

    /// Sends SIGTERM to all running brokers, then waits for their exits.
    pub async fn terminate_all(&mut self) {
        let running: Vec<_> = self.processes.keys().copied().collect();
        for id in &running {
            self.signal(*id, Signal::TERM);
        }
        for id in running {
            assert_eq!(self.wait_for_exit(id).await, Some(0), "{}", self.stderr(id));
        }
    }

    /// Suspends the process with SIGSTOP.
    pub fn pause(&self, id: u16) {
        self.signal(id, Signal::STOP);
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self, id: u16) {
        self.signal(id, Signal::CONT);
    }

    /// Waits until the process exits; returns the exit status.
    pub async fn wait_for_exit(&mut self, id: u16) -> Option<i32> {
        let process = self.processes.remove(&id).expect("the broker is running");
        process.wait_for_exit().await.code()
    }

    /// Starts a stopped broker again on the same ports and data.
    pub async fn restart(&mut self, id: u16) {
        self.start_with(&[id], &[]).await;
    }

    /// Starts all stopped brokers again.
    pub async fn restart_all(&mut self) {
        let mut ids = self.ids();
        ids.retain(|id| !self.processes.contains_key(id));
        self.start_with(&ids, &[]).await;
    }

    /// Starts brokers with these arguments and waits until all of them are ready.
    pub async fn start_with(&mut self, ids: &[u16], arguments: &[&str]) {
        self.launch(ids, arguments);
        for id in ids {
            if let Some(process) = self.processes.get_mut(id) {
                process.ready().await;
            }
        }
    }

    /// Starts brokers with these arguments, and kills them as soon as one of them logs `text`.
    pub async fn kill_when_logged(&mut self, ids: &[u16], arguments: &[&str], text: &str) {
        let count = |brokers: &Self| -> usize {
            let logs = ids.iter().map(|id| brokers.stderr(*id));
            logs.map(|log| log.matches(text).count()).sum()
        };
        let before = count(self);
        self.launch(ids, arguments);
        eventually(text, async || (count(self) > before).then_some(())).await;
        self.kill_all().await;
    }

    fn launch(&mut self, ids: &[u16], arguments: &[&str]) {
        for id in ids {
            let launch = self.plan.launch(*id, arguments);
            let before = self.processes.insert(*id, Process::launch(&launch));
            assert!(before.is_none(), "broker {id} must be stopped first");
        }
    }

    /// Expects that a broker does not start with these arguments.
    pub async fn expect_failed_start(&self, id: u16, arguments: &[&str]) -> FailedStart {
        assert!(
            !self.processes.contains_key(&id),
            "the broker must be stopped"
        );
        self.plan.expect_failed_start(id, arguments).await
    }

    /// Starts a broker, expects that the others reject it and that it logs `reason`, and terminates
    /// it.
    pub async fn expect_rejected(&self, id: u16, arguments: &[&str], reason: &str) {
        assert!(
            !self.processes.contains_key(&id),
            "the broker must be stopped"
        );
        expect_rejected(&self.plan.launch(id, arguments), reason).await;
    }

    /// Like [`Self::expect_rejected`], for a second process with the identity of a running broker,
    /// but with other ports and an empty directory.
    pub async fn expect_duplicate_rejected(&self, id: u16, arguments: &[&str], reason: &str) {
        expect_rejected(&self.plan.launch_duplicate(id, arguments), reason).await;
    }

    /// Creates the certificate and the empty directory of one more broker; returns its id.
    pub fn create_broker(&mut self) -> u16 {
        self.plan.create_broker()
    }

    /// The address on which a broker accepts other brokers.
    #[must_use]
    pub fn peer_address(&self, id: u16) -> String {
        self.plan.peer_address(id)
    }

    /// Deletes the data of a stopped broker.
    pub fn wipe(&self, id: u16) {
        assert!(
            !self.processes.contains_key(&id),
            "the broker must be stopped"
        );
        fs::remove_dir_all(self.data_dir(id)).unwrap();
    }

    /// Waits until a partition has a leader; returns its id.
    pub async fn leader(&self, client: &Client, topic: &str, partition: usize) -> u16 {
        eventually("a leader", async || {
            let described = client.admin().topic(topic).await.ok()?;
            let leader = described.partitions.get(partition)?.leader?;
            Some(leader.get())
        })
        .await
    }

    /// Waits until another broker than `former` leads a partition; returns its id.
    pub async fn leader_other_than(
        &self,
        client: &Client,
        topic: &str,
        partition: usize,
        former: u16,
    ) -> u16 {
        eventually("another leader", async || {
            let leader = self.leader(client, topic, partition).await;
            (leader != former).then_some(leader)
        })
        .await
    }

    /// Waits until every partition of a topic has a leader and all its replicas are in sync.
    pub async fn wait_in_sync(&self, client: &Client, topic: &str) {
        self.wait_replicated(client, topic, u64::MAX).await;
    }

    /// Waits until every replica has all records. Requires that the load has ended.
    pub async fn wait_caught_up(&self, client: &Client, topic: &str) {
        self.wait_for_new_reports(client).await;
        self.wait_replicated(client, topic, 0).await;
    }

    /// Waits until the cluster's status is newer than this call. Brokers report their uptime and
    /// the lag of their followers together, once a second. The first report that arrives may have
    /// been made before the call, the second one not.
    async fn wait_for_new_reports(&self, client: &Client) {
        let mut uptimes: BTreeMap<u16, BTreeSet<_>> = BTreeMap::new();
        eventually("two more reports of each broker", async || {
            let status = client.admin().cluster_status().await.ok()?;
            let mut complete = true;
            for broker in status.brokers {
                let id = broker.id.get();
                let seen = uptimes.entry(id).or_default();
                seen.insert(broker.uptime);
                complete &= seen.len() > 2 || !self.processes.contains_key(&id);
            }
            complete.then_some(())
        })
        .await;
    }

    async fn wait_replicated(&self, client: &Client, topic: &str, lag_max: u64) {
        eventually("all replicas in sync", async || {
            let all = client.admin().cluster_partitions().await.ok()?;
            let mut partitions = all.iter().filter(|one| one.topic == topic).peekable();
            partitions.peek()?;
            let whole = partitions.all(|one| {
                let mut lags = one.lags.iter();
                let near = lags.all(|(_, lag)| *lag <= lag_max);
                one.leader.is_some() && one.replicas.len() == one.in_sync.len() && near
            });
            whole.then_some(())
        })
        .await;
    }

    /// Terminates all brokers and compares their replicas, byte by byte.
    pub async fn compare(&mut self) -> Comparison {
        self.terminate_all().await;
        let dirs: Vec<_> = self.ids().iter().map(|id| self.data_dir(*id)).collect();
        let made = dirs.iter().filter(|dir| dir.join("g").exists());
        let dirs: Vec<_> = made.map(PathBuf::as_path).collect();
        compare_replicas(&dirs)
    }

    fn signal(&self, id: u16, signal: Signal) {
        let process = self.processes.get(&id).expect("the broker is running");
        process.signal(signal);
    }
}

impl Drop for Brokers {
    /// Prints the end of each broker's log when the test fails: the directory with the logs is
    /// removed next.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for id in self.plan.ids() {
            let log = self.stderr(id);
            let lines: Vec<_> = log.lines().collect();
            let last = lines.len().saturating_sub(LOG_LINES_SHOWN);
            eprintln!("The end of broker {id}'s log:");
            lines.iter().skip(last).for_each(|line| eprintln!("{line}"));
        }
    }
}

async fn expect_rejected(launch: &Launch, reason: &str) {
    let before = written(&launch.log).len();
    let process = Process::launch(launch);
    eventually("the broker logs why it is rejected", async || {
        let log = written(&launch.log).split_off(before);
        assert!(!log.contains("broker is ready"), "{log}");
        log.contains(reason).then_some(())
    })
    .await;
    process.signal(Signal::TERM);
    // A broker that the others have fenced exits with status 1 after a few seconds.
    let code = process.wait_for_exit().await.code();
    assert!(matches!(code, Some(0 | 1)), "{code:?}");
}
