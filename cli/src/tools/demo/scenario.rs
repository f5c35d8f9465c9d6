//! The steps of the demonstration: start clients, kill the leader, wait for the new leader, and
//! restart the killed broker.

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use quorate::Client;
use quorate::admin::PartitionDescription;
use quorate_checker::NumberSet;
use quorate_protocol::internal::millis;
use tokio::process::{Child, Command};
use tokio::sync::watch;

use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::local;
use crate::local::{BrokerProcess, Layout};
use crate::output::encoding;
use crate::process::clock;
use crate::tools::demo::arguments::Arguments;
use crate::tools::demo::publisher;
use crate::tools::demo::publisher::{PublishTask, Publisher};
use crate::tools::demo::subscriber::{CountsByPublisher, Subscriber};
use crate::tools::demo::summary::{DemoResult, Failover, PublisherSummary};
use crate::tools::step_reporter::StepReporter;

const ORDERS: &str = "orders";
/// The topic of the processing step's results.
const PROCESSED: &str = "processed";
/// Messages per second of the steady publisher.
const STEADY_RATE: &str = "10";
/// Time to watch each part of the demonstration.
const PAUSE: Duration = Duration::from_secs(3);
/// The longest time that a step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// Time between two requests while waiting for a state.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the demonstration.
pub(super) struct Scenario<'a> {
    arguments: &'a Arguments,
    layout: &'a Layout,
    steps: &'a StepReporter<'a>,
    brokers: &'a mut Vec<BrokerProcess>,
}

/// The clients that run during the whole demonstration.
struct DemoClients {
    client: Client,
    publishers: Vec<Publisher>,
    subscriber: Subscriber,
    stop: watch::Sender<bool>,
    step_process: Option<Child>,
}

impl<'a> Scenario<'a> {
    pub(super) const fn new(
        arguments: &'a Arguments,
        layout: &'a Layout,
        steps: &'a StepReporter<'a>,
        brokers: &'a mut Vec<BrokerProcess>,
    ) -> Self {
        Self {
            arguments,
            layout,
            steps,
            brokers,
        }
    }

    pub(super) async fn run(&mut self) -> Result<DemoResult, Failure> {
        local::start(self.brokers).await?;
        self.steps.step(
            "cluster",
            "three brokers, each a process with its own certificate; mutual TLS everywhere",
        )?;
        let client = self.layout.connect().await?;
        self.create_topics(&client).await?;
        let mut clients = self.start_clients(client).await?;
        tokio::time::sleep(PAUSE).await;
        let failover = self.fail_over(&mut clients).await?;
        tokio::time::sleep(PAUSE / 3).await;
        let summaries = self.settle(&mut clients).await?;
        let resent = clients.client.stats().batches_resent;
        Ok(DemoResult::new(
            summaries,
            failover,
            resent,
            self.steps.elapsed(),
        ))
    }

    async fn create_topics(&self, client: &Client) -> Result<(), Failure> {
        client.admin().create_topic(ORDERS).partitions(1).await?;
        if self.arguments.work.is_some() {
            client.admin().create_topic(PROCESSED).partitions(1).await?;
            wait_for_partition(client, PROCESSED, |_| true).await?;
        }
        let partition = wait_for_partition(client, ORDERS, |partition| {
            partition.leader == partition.preferred
        })
        .await?;
        let leader = leader(&partition);
        let term = partition.term;
        let text = format!(
            "topic `{ORDERS}` has three replicas and is led by broker-{leader} in term {term}; an \
             ack means: fsynced on two of three"
        );
        self.steps.step("topic", &text)
    }

    async fn start_clients(&self, client: Client) -> Result<DemoClients, Failure> {
        let delivered = match self.arguments.work {
            Some(_) => PROCESSED,
            None => ORDERS,
        };
        let subscriber = Subscriber::start(&client, delivered).await?;
        let stop = watch::Sender::new(false);
        let mut publishers = Vec::new();
        for task in self.tasks() {
            publishers.push(Publisher::start(&client, ORDERS, task, stop.subscribe()).await?);
        }
        let step_process = self.start_step_process()?;
        let text = match (&step_process, self.arguments.rate) {
            (Some(_), _) => {
                "one publisher at 10 messages/s, a processing step, one subscriber to its results"
            }
            (None, None) => {
                "one publisher at 10 messages/s, one as fast as possible, one subscriber"
            }
            (None, Some(_)) => {
                "one publisher at 10 messages/s, one at the given rate, one subscriber"
            }
        };
        self.steps.step("traffic", text)?;
        Ok(DemoClients {
            client,
            publishers,
            subscriber,
            stop,
            step_process,
        })
    }

    fn tasks(&self) -> Vec<PublishTask> {
        let steady = PublishTask {
            name: "steady",
            rate: STEADY_RATE.parse().ok(),
            count: None,
        };
        let fast = PublishTask {
            name: "fast",
            rate: self.arguments.rate,
            count: self.arguments.messages,
        };
        match self.arguments.work {
            Some(_) => vec![steady],
            None => vec![steady, fast],
        }
    }

    /// Starts the processing step as a separate process, so that it can be killed like a broker.
    fn start_step_process(&self) -> Result<Option<Child>, Failure> {
        let Some(busy) = &self.arguments.work else {
            return Ok(None);
        };
        let failed = |error| Failure::system("cannot start the processing step", &error);
        let log = self.layout.root().join("step.log");
        let log = File::options().create(true).append(true).open(log);
        let admin = self.layout.admin();
        let mut line: Vec<OsString> = vec!["--servers".into(), self.layout.servers().into()];
        for (flag, file) in [
            ("--ca-file", "ca.pem"),
            ("--cert-file", "cert.pem"),
            ("--key-file", "key.pem"),
        ] {
            line.extend([flag.into(), admin.join(file).into()]);
        }
        let low = values::setting(*busy.start());
        let high = values::setting(*busy.end());
        line.extend(["demo-step", ORDERS, PROCESSED, "--busy"].map(OsString::from));
        line.push(format!("{low}..{high}").into());
        line.extend(["--parent".into(), std::process::id().to_string().into()]);
        let child = Command::new(env::current_exe().map_err(failed)?)
            .args(line)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.map_err(failed)?)
            .process_group(0)
            .kill_on_drop(true)
            .spawn();
        child.map(Some).map_err(failed)
    }

    async fn fail_over(&mut self, clients: &mut DemoClients) -> Result<Failover, Failure> {
        let before = wait_for_partition(&clients.client, ORDERS, |_| true).await?;
        let killed_broker = leader(&before);
        let killed = self.kill(killed_broker, clients).await?;
        let gap = clients.gap(before.term.get(), killed).await?;
        let after = wait_for_partition(&clients.client, ORDERS, |partition| {
            leader(partition) != killed_broker
        })
        .await?;
        let new_leader = leader(&after);
        let term = after.term;
        let gap_ms = millis(gap);
        self.steps.step(
            "failover",
            &format!(
                "broker-{new_leader} leads in term {term}: acks again {gap_ms} ms after the kill"
            ),
        )?;
        clients.step_process = self.start_step_process()?;
        tokio::time::sleep(PAUSE).await;
        let began = clock::now();
        self.broker(killed_broker)?.start().await?;
        let text = format!("broker-{killed_broker} is restarted");
        self.steps.step("restart", &text)?;
        let whole = |partition: &PartitionDescription| {
            partition.in_sync.len() == partition.replicas.len() && partition.replicas.len() == 3
        };
        wait_for_partition(&clients.client, ORDERS, whole).await?;
        let rejoin_ms = millis(clock::since(began));
        let text =
            format!("broker-{killed_broker} is in sync again, {rejoin_ms} ms after its start");
        self.steps.step("rejoin", &text)?;
        let back = wait_for_partition(&clients.client, ORDERS, |partition| {
            leader(partition) == killed_broker
        })
        .await?;
        let return_ms = millis(clock::since(began));
        let text = format!("broker-{killed_broker} leads again, in term {}", back.term);
        self.steps.step("return", &text)?;
        Ok(Failover {
            killed: killed_broker,
            new_leader,
            gap_ms,
            rejoin_ms,
            return_ms,
        })
    }

    /// Kills a broker, and the processing step while it processes a record.
    async fn kill(
        &mut self,
        killed_broker: u16,
        clients: &mut DemoClients,
    ) -> Result<clock::Instant, Failure> {
        let acked = encoding::counted(clients.acked(), "acknowledged message");
        let broker = self.broker(killed_broker)?;
        let pid = broker.pid().unwrap_or_default();
        if let Some(step_process) = &mut clients.step_process {
            // Right after an ack, the step is processing that message.
            if let Some(publisher) = clients.publishers.first() {
                publisher.next_ack().await;
            }
            let failed = |error| Failure::system("cannot kill the processing step", &error);
            step_process.start_kill().map_err(failed)?;
        }
        let killed = clock::now();
        broker.kill().await?;
        let and_step = match clients.step_process {
            Some(_) => ", and of the processing step",
            None => "",
        };
        let text = format!(
            "kill -9 of the leader broker-{killed_broker} (process {pid}){and_step} after {acked}"
        );
        self.steps.step("kill", &text)?;
        Ok(killed)
    }

    fn broker(&mut self, id: u16) -> Result<&mut BrokerProcess, Failure> {
        let mut brokers = self.brokers.iter_mut();
        let found = brokers.find(|broker| broker.id() == id);
        found.ok_or_else(|| Failure::silent(Exit::Failed))
    }

    /// Stops the publishers, waits for all deliveries, and counts them.
    async fn settle(&self, clients: &mut DemoClients) -> Result<Vec<PublisherSummary>, Failure> {
        clients.stop.send_replace(true);
        for publisher in &mut clients.publishers {
            publisher.finish().await?;
        }
        self.steps.step(
            "end",
            "publishing has stopped; waiting for the last deliveries",
        )?;
        let acked = clients.acks();
        let all = |counts: &CountsByPublisher| {
            acked.iter().all(|(name, acked)| {
                let delivered = counts
                    .get(*name)
                    .map_or(0, |counts| counts.delivered().count());
                delivered >= *acked
            })
        };
        let waiting = tokio::time::timeout(STEP_TIMEOUT, clients.subscriber.until(all)).await;
        let counts = match waiting {
            Ok(counts) => counts?,
            // The summary counts the missing messages as lost.
            Err(_) => clients.subscriber.counts(),
        };
        Ok(clients.summaries(&counts))
    }
}

impl DemoClients {
    fn acks(&self) -> Vec<(&'static str, u64)> {
        let acked = |publisher: &Publisher| (publisher.name, publisher.progress.borrow().acked);
        self.publishers.iter().map(acked).collect()
    }

    fn acked(&self) -> u64 {
        self.acks().iter().map(|(_, acked)| acked).sum()
    }

    /// The time from the kill to the first receipt of a later term, for any publisher.
    async fn gap(&mut self, term: u64, killed: clock::Instant) -> Result<Duration, Failure> {
        let mut shortest: Option<Duration> = None;
        for publisher in &mut self.publishers {
            let gap = publisher::gap(&mut publisher.progress, term, killed);
            match tokio::time::timeout(STEP_TIMEOUT, gap).await {
                Ok(Some(gap)) => shortest = Some(shortest.map_or(gap, |other| other.min(gap))),
                // The publisher has ended with an error.
                Ok(None) => publisher.finish().await?,
                Err(_) => {}
            }
        }
        shortest.ok_or_else(|| too_late("no message was acknowledged after the kill"))
    }

    fn summaries(&self, counts: &CountsByPublisher) -> Vec<PublisherSummary> {
        let summary = |publisher: &Publisher| {
            let progress = *publisher.progress.borrow();
            let counts = counts.get(publisher.name).cloned().unwrap_or_default();
            PublisherSummary {
                name: publisher.name,
                sent: progress.sent,
                acked: progress.acked,
                delivered: counts.delivered().count(),
                lost: counts.lost(&NumberSet::below(progress.acked)),
                duplicates: counts.duplicates(),
                reordered: counts.reordered(),
            }
        };
        self.publishers.iter().map(summary).collect()
    }
}

/// The leader's id; 0 if there is none.
fn leader(partition: &PartitionDescription) -> u16 {
    partition.leader.map_or(0, |leader| leader.get())
}

/// Waits until the topic's only partition has a leader and satisfies `wanted`, and returns it.
async fn wait_for_partition(
    client: &Client,
    topic: &str,
    wanted: impl Fn(&PartitionDescription) -> bool,
) -> Result<PartitionDescription, Failure> {
    let polling = async {
        let mut polls = tokio::time::interval(POLL_INTERVAL);
        loop {
            polls.tick().await;
            // The request may fail while a broker restarts; it is retried.
            let Ok(described) = client.admin().topic(topic).await else {
                continue;
            };
            let first = described.partitions.into_iter().next();
            if let Some(partition) =
                first.filter(|partition| partition.leader.is_some() && wanted(partition))
            {
                return partition;
            }
        }
    };
    let found = tokio::time::timeout(STEP_TIMEOUT, polling).await;
    found.map_err(|_| {
        too_late(format!(
            "the replicas of topic `{topic}` did not reach the expected state"
        ))
    })
}

fn too_late(message: impl Into<String>) -> Failure {
    let code = quorate::ErrorCode::INTERNAL;
    Failure::new(code, Exit::Failed, message).with_cause("waited for 20 s")
}
