//! A broker with its metrics, and the commands that load it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_tests::eventually_every;

use crate::https::HttpsCaller;
use crate::machines::BrokerMachine;
use crate::process::{CommandOutput, JsonProcess};

/// The value of each series, whose name includes its labels.
pub(super) type Scrape = BTreeMap<String, f64>;

/// The name of a series of a group whose topic has the same name.
pub(super) fn of_group(metric: &str, name: &str) -> String {
    format!("quorate_group_{metric}{{group=\"{name}\",topic=\"{name}\"}}")
}

pub(super) struct WatchedBroker(pub(super) BrokerMachine);

impl WatchedBroker {
    pub(super) fn try_run(&self, line: &str) -> CommandOutput {
        self.0.home.run(&line.split(' ').collect::<Vec<_>>())
    }

    /// Runs a command that must succeed, and returns its output.
    pub(super) fn run(&self, line: &str) -> String {
        let ran = self.try_run(line);
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        ran.stdout
    }

    /// Starts the member `NAME-host` of the work queue with the name of its topic.
    pub(super) fn worker(&self, name: &str, script: &str) -> JsonProcess {
        let line = format!("work {name} --group {name} --parallel 2 --json -q");
        let mut command = self.0.home.command(&line.split(' ').collect::<Vec<_>>());
        command.args(["--set", &format!("client.client_id={name}-host")]);
        JsonProcess::start(command.args(["--", "sh", "-c", script]))
    }

    pub(super) fn http(&self) -> HttpsCaller {
        self.0.caller_of(&self.0)
    }

    pub(super) async fn scrape(&self) -> Scrape {
        let (status, text) = self.http().request("GET /metrics", "").await;
        assert_eq!(status, 200, "{text}");
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let samples = lines.map(|line| line.rsplit_once(' ').unwrap());
        samples
            .map(|(name, value)| (name.to_owned(), value.parse().unwrap()))
            .collect()
    }

    /// The first scrape in which a series has at least this value.
    pub(super) async fn reaches(&self, series: &str, least: f64) -> Scrape {
        let what = format!("{series} reaches {least}");
        eventually_every(Duration::from_millis(100), &what, async || {
            let scrape = self.scrape().await;
            (*scrape.get(series)? >= least).then_some(scrape)
        })
        .await
    }

    /// Waits until a series has reached a value, which it must not exceed.
    pub(super) async fn expect(&self, series: &str, count: u32) {
        let found = self.reaches(series, count.into()).await[series];
        assert!(
            found <= f64::from(count),
            "{series} is {found}, not {count}"
        );
    }
}
