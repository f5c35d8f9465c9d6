//! Waits until a cluster can tolerate stopping one broker, and reports what it is waiting for.

use std::time::Duration;

use quorate::Client;
use quorate::admin::{BrokerState, BrokerStatus, ClusterStatus};

use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::output::encoding::counted;
use crate::process::clock;
use crate::process::clock::Instant;

/// Time between two status requests.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before the first progress line, and between two different ones.
const NOTE_INTERVAL: Duration = Duration::from_secs(3);
/// Time after which the same line is printed again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
const STATUS_HELP: &str =
    "`quorate cluster status` shows what is missing, and the broker's log shows why";

/// A wait of at most `timeout`.
#[derive(Clone, Copy)]
pub(super) struct SyncWait<'a> {
    pub(super) client: &'a Client,
    pub(super) output: &'a Output,
    pub(super) timeout: Duration,
}

impl SyncWait<'_> {
    /// Waits until there are no [`obstacles`], and `also` reports none for any broker. `what` is
    /// the subject of the timeout error.
    pub(super) async fn until(
        &self,
        what: &str,
        also: impl Fn(&BrokerStatus) -> Option<String>,
    ) -> Result<ClusterStatus, Failure> {
        let mut missing = "no broker has answered".to_owned();
        let waiting = async {
            let mut noted = (clock::now(), String::new());
            loop {
                // The request may have gone to a broker that has just stopped; the retry goes to
                // another one.
                missing = match self.client.admin().cluster_status().await {
                    Ok(status) => {
                        let mut found = obstacles(self.client, &status).await;
                        let running = status
                            .brokers
                            .iter()
                            .filter(|broker| broker.state != BrokerState::Down);
                        found.extend(running.filter_map(&also));
                        if found.is_empty() {
                            return status;
                        }
                        found.join("; ")
                    }
                    Err(error) => error.to_string(),
                };
                self.note(&missing, &mut noted);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let waited = tokio::time::timeout(self.timeout, waiting).await;
        waited.map_err(|_| {
            let message = format!("{what} was not in sync within {:?}: {missing}", self.timeout);
            Failure::new(quorate::ErrorCode::TIMEOUT, Exit::TimedOut, message).with_help(format!(
                "{STATUS_HELP}. After an upgrade, the earlier version can be installed again until `quorate cluster finalize`"
            ))
        })
    }

    /// `noted`: the time and the text of the last line.
    fn note(&self, missing: &str, noted: &mut (Instant, String)) {
        let pause = if missing == noted.1 {
            REPEAT_INTERVAL
        } else {
            NOTE_INTERVAL
        };
        if clock::since(noted.0) < pause || self.output.is_quiet() {
            return;
        }
        *noted = (clock::now(), missing.to_owned());
        let line = format!("waiting: {missing}");
        if self.output.is_json() {
            self.output.remark(&line, STATUS_HELP);
        } else {
            self.output.note(line);
        }
    }
}

/// The reasons why no broker should stop now. A drained broker is not one: its replicas still
/// count.
pub(super) async fn obstacles(client: &Client, status: &ClusterStatus) -> Vec<String> {
    let mut found = Vec::new();
    for broker in &status.brokers {
        let state = match broker.state {
            BrokerState::Up => continue,
            // The status does not say why a broker is draining, but only a drained one can be
            // undrained.
            BrokerState::Draining => match client.admin().undrain_broker(broker.id).dry_run().await
            {
                Ok(undrained) if undrained.changed => continue,
                Ok(_) => "is stopping, or has a full disk or an invalid certificate".to_owned(),
                Err(error) => format!("is draining ({error})"),
            },
            BrokerState::CatchingUp => match broker.opened_replicas {
                Some(opened) => format!("is starting ({opened}/{} replicas open)", broker.replicas),
                None => "is catching up".to_owned(),
            },
            BrokerState::Down => "is down".to_owned(),
            _ => "does not answer".to_owned(),
        };
        found.push(format!("{} {state}", broker.name));
    }

    if status.metadata.leader.is_none() {
        found.push("the metadata has no leader".to_owned());
    }
    let partitions = status.partitions;
    let counts = [
        (partitions.leaderless, "without a leader"),
        (partitions.under_replicated, "under-replicated"),
    ]
    .into_iter()
    .filter(|(count, _)| *count > 0);
    found.extend(counts.map(|(count, state)| format!("{} {state}", counted(count, "partition"))));
    found
}
