//! A cluster of one broker process, which a test can start, pause, terminate and kill.

use std::path::Path;
use std::process::ExitStatus;

use quorate::Client;
use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::TestCluster;
use crate::process::{FailedStart, Process, written};

/// The first start chooses a free port; later starts use the same one.
const ANY_PORT: &str = "127.0.0.1:0";

/// A broker, running or not. Its process is killed when this is dropped.
#[derive(Debug)]
pub struct TestBroker {
    cluster: TestCluster,
    address: String,
    process: Option<Process>,
}

impl TestBroker {
    pub(crate) async fn start(cluster: TestCluster) -> Self {
        let mut broker = Self {
            cluster,
            address: ANY_PORT.to_owned(),
            process: None,
        };
        broker.run(true).await;
        broker
    }

    pub(crate) async fn expect_failed_start(cluster: &TestCluster, init: bool) -> FailedStart {
        let mut launch = cluster.launch(init, ANY_PORT);
        launch.log = cluster.dir().join("refused.log");
        Process::expect_failed_start(&launch).await
    }

    /// Certificates, settings and directory of the broker; changed settings apply from the next start.
    pub fn cluster_mut(&mut self) -> &mut TestCluster {
        &mut self.cluster
    }

    /// Certificates, settings and directory of the broker.
    #[must_use]
    pub fn cluster(&self) -> &TestCluster {
        &self.cluster
    }

    /// The data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        self.cluster.data_dir()
    }

    /// Connects as the administrator.
    pub async fn client(&self) -> Client {
        self.client_with(&[]).await
    }

    /// Connects as the administrator with these options.
    pub async fn client_with(&self, options: &[(&str, &str)]) -> Client {
        self.cluster.client(&self.address, options).await
    }

    /// Everything its processes wrote to standard error so far.
    #[must_use]
    pub fn stderr(&self) -> String {
        written(&self.cluster.log())
    }

    /// Sends SIGKILL and waits for the exit.
    pub async fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.wait_for_exit().await;
    }

    /// Sends SIGTERM and waits for the exit; returns the exit status.
    pub async fn terminate(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.wait_for_exit().await.code()
    }

    /// Suspends the process with SIGSTOP.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGTERM without waiting.
    pub fn send_terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Waits until the process exits.
    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        let process = self.process.take().expect("the broker is running");
        process.wait_for_exit().await
    }

    /// Starts the stopped broker again on the same port and data.
    pub async fn restart(&mut self) {
        assert!(self.process.is_none(), "the broker must be stopped first");
        self.run(false).await;
    }

    /// Expects that the broker does not start again.
    pub async fn expect_failed_restart(&self) -> FailedStart {
        self.cluster.expect_failed_start(false).await
    }

    fn signal(&self, signal: Signal) {
        let process = self.process.as_ref().expect("the broker is running");
        process.signal(signal);
    }

    async fn run(&mut self, init: bool) {
        let mut process = Process::launch(&self.cluster.launch(init, &self.address));
        let ready = process.ready().await;
        let address = ready.get("client").and_then(Value::as_str).unwrap();
        address.clone_into(&mut self.address);
        self.process = Some(process);
    }
}
