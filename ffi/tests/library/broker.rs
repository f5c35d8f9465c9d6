//! A broker with real certificates, and the environment for C programs that connect to it.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_broker::Broker;
use quorate_tests::{InProcess, client_options, client_variables};
use tokio::runtime::Runtime;

/// A broker with its own runtime. It stops when this value is dropped.
pub(crate) struct TestBroker {
    runtime: Runtime,
    broker: Option<Broker>,
    address: String,
    single: InProcess,
}

impl TestBroker {
    pub(crate) fn new() -> Self {
        let single = InProcess::single("test");
        let single = single.with_setting("limits.auto_create_partitions", "1");
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let broker = runtime.block_on(single.start());
        Self {
            runtime,
            address: broker.client_address().to_string(),
            broker: Some(broker),
            single,
        }
    }

    /// Stops the broker.
    pub(crate) fn stop(&mut self) {
        if let Some(broker) = self.broker.take() {
            self.runtime.block_on(broker.drain(Duration::ZERO));
        }
    }

    /// A command whose environment holds the options to connect to this broker.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let files = &self.single.files;
        let options = client_options(&files.certificates.admin, &self.address);
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("QUORATE_") {
                command.env_remove(name);
            }
        }
        command
            .env("XDG_CONFIG_HOME", files.dir.path())
            .envs(client_variables(options))
            // Programs are much slower under Valgrind.
            .env("QUORATE_CLIENT__CONNECT_TIMEOUT_MS", "60000")
            .env("ASAN_OPTIONS", "detect_leaks=1:abort_on_error=0")
            .stdin(Stdio::null());
        command
    }
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        self.stop();
    }
}
