//! The topic of a run against Quorate. Unless the user names one, it is created before the run and
//! deleted after it.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::admin::PartitionDescription;
use quorate::{BrokerId, Client, Flush, Storage};

use crate::error::BenchError;
use crate::machine;
use crate::options::LoadOptions;
use crate::params::{Mode, Params};
use crate::schema::ClusterFacts;
use crate::workers::TargetConfig;
use crate::workload::context;
use crate::workload::context::{RunContext, RunEnvironment, RunProgress, ServerProcess};

/// The longest wait until all partitions have a leader and all replicas are in sync.
const READY_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Retention of the `soak` workload, per partition and replica.
const SOAK_RETENTION_BYTES: u64 = 1 << 30;

/// One broker of the cluster.
#[derive(Clone, Debug)]
struct BrokerProcess {
    id: BrokerId,
    name: String,
    /// Its process, if it runs on this machine.
    pid: Option<u32>,
}

/// The leader of a partition.
#[derive(Clone, Debug)]
pub(super) struct PartitionLeader {
    pub(super) name: String,
    /// Its process, if it runs on this machine.
    pub(super) pid: Option<u32>,
    /// The number of replicas, the leader included.
    pub(super) replicas: usize,
}

/// The topic and the brokers of the cluster.
pub(super) struct Topic<'a> {
    client: &'a Client,
    on_progress: &'a dyn Fn(RunProgress<'_>),
    name: String,
    /// The topic was created for the run.
    created: bool,
    run: u64,
    brokers: Vec<BrokerProcess>,
}

impl<'a> Topic<'a> {
    /// Creates a topic unless the user names one, and waits until all replicas are in sync.
    pub(super) async fn prepare(
        client: &'a Client,
        on_progress: &'a dyn Fn(RunProgress<'_>),
        params: &Params,
    ) -> Result<Self, BenchError> {
        let run = context::run_number();
        let brokers = brokers(client).await?;
        let name = match &params.topic {
            Some(topic) => client.admin().topic(topic).await?.summary.name,
            None => create(client, params, run).await?,
        };
        let topic = Self {
            client,
            on_progress,
            name,
            created: params.topic.is_none(),
            run,
            brokers,
        };
        let ready = topic.wait_for(is_in_sync).await;
        if ready.is_err() {
            topic.delete_if_created().await;
        }
        ready.map(|_| topic)
    }

    /// The context of a run against this topic.
    pub(super) fn context(
        &self,
        environment: &'a RunEnvironment<'a>,
        params: &'a Params,
        options: LoadOptions,
    ) -> RunContext<'a> {
        let servers = self.brokers.iter().filter_map(|broker| {
            Some(ServerProcess {
                name: broker.name.clone(),
                pid: broker.pid?,
            })
        });
        RunContext {
            ids: false,
            environment,
            params,
            options,
            topic: self.name.clone(),
            run: self.run,
            group: context::group(params, self.run),
            target: TargetConfig::Quorate {
                settings: environment.settings.to_vec(),
                ack: params.ack.map(|level| level.to_string()),
            },
            servers: servers.collect(),
            has_all_servers: self.brokers.iter().all(|broker| broker.pid.is_some()),
        }
    }

    /// Deletes the topic if it was created for the run. A failure must not cost the run its result.
    pub(super) async fn delete_if_created(&self) {
        let name = &self.name;
        if self.created
            && let Err(error) = self.client.admin().delete_topic(name).await
        {
            let left = format!(
                "the topic {name} is left behind: {error}; delete it with: quorate topic delete {name}"
            );
            (self.on_progress)(RunProgress::LeftBehind(&left));
        }
    }

    /// The cluster and the topic's settings, for the report.
    pub(super) async fn describe(&self) -> Result<ClusterFacts, BenchError> {
        let topic = self.client.admin().topic(&self.name).await?;
        let settings = topic.summary.settings;
        Ok(ClusterFacts {
            brokers: self.brokers.len(),
            replicas: topic.summary.replicas,
            storage: match settings.storage {
                Storage::Memory => "memory".to_owned(),
                _ => "file".to_owned(),
            },
            flush: match settings.flush {
                Flush::Interval(every) => format!("interval:{}ms", every.as_millis()),
                _ => "batch".to_owned(),
            },
        })
    }

    /// Waits until every partition satisfies `wanted`, and returns the first one.
    async fn wait_for(
        &self,
        wanted: impl Fn(&PartitionDescription) -> bool,
    ) -> Result<PartitionDescription, BenchError> {
        let looking = async {
            loop {
                // The request may fail while a broker restarts; it is retried.
                if let Ok(topic) = self.client.admin().topic(&self.name).await
                    && topic.partitions.iter().all(&wanted)
                    && let Some(first) = topic.partitions.into_iter().next()
                {
                    return first;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let found = tokio::time::timeout(READY_WITHIN, looking).await;
        found.map_err(|_| {
            let topic = &self.name;
            BenchError::Cluster(format!(
                "the replicas of topic `{topic}` were not in sync within 30 s; see `quorate cluster status`"
            ))
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The process of a follower of the first partition, if it runs on this machine and the others
    /// are a majority.
    pub(super) async fn spare_follower(&self) -> Result<Option<u32>, BenchError> {
        let first = self.wait_for(is_in_sync).await?;
        let follows = |broker: &&BrokerProcess| {
            first.replicas.contains(&broker.id) && first.leader != Some(broker.id)
        };
        let pid = self
            .brokers
            .iter()
            .rfind(follows)
            .and_then(|broker| broker.pid);
        Ok(pid.filter(|_| first.replicas.len() >= 3))
    }

    /// Waits until the leaders report that all replicas are in sync, or that not all are.
    pub(super) async fn wait_for_sync(&self, wanted: bool) -> Result<(), BenchError> {
        let found = self
            .wait_for(|partition| (partition.in_sync.len() == partition.replicas.len()) == wanted);
        found.await.map(drop)
    }

    /// Waits until the first partition has a leader, and returns it.
    pub(super) async fn leader(&self) -> Result<PartitionLeader, BenchError> {
        let first = self
            .wait_for(|partition| partition.leader.is_some())
            .await?;
        let known = |broker: &&BrokerProcess| Some(broker.id) == first.leader;
        let broker = self.brokers.iter().find(known);
        Ok(PartitionLeader {
            name: broker.map_or_else(
                || "an unknown broker".to_owned(),
                |broker| broker.name.clone(),
            ),
            pid: broker.and_then(|broker| broker.pid),
            replicas: first.replicas.len(),
        })
    }
}

fn is_in_sync(partition: &PartitionDescription) -> bool {
    let is_led_as_planned =
        partition.preferred.is_none() || partition.leader == partition.preferred;
    partition.leader.is_some()
        && is_led_as_planned
        && partition.in_sync.len() == partition.replicas.len()
}

async fn create(client: &Client, params: &Params, run: u64) -> Result<String, BenchError> {
    let name = format!("bench-{run:012x}");
    let mut create = client
        .admin()
        .create_topic(&name)
        .partitions(params.partitions)
        .replicas(params.replicas);
    if params.mode == Mode::Soak {
        create = create.retention_bytes(SOAK_RETENTION_BYTES);
    }
    if params.mode == Mode::Keys {
        create = create.set("topic.storage", "compacted");
    }
    create.await?;
    Ok(name)
}

async fn brokers(client: &Client) -> Result<Vec<BrokerProcess>, BenchError> {
    let cluster = client.admin().cluster().await?;
    let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
    let mut addresses = Vec::new();
    for broker in &cluster.brokers {
        let found = tokio::net::lookup_host(&broker.client_address).await;
        // A host name that this machine cannot resolve belongs to another machine.
        let found = found.ok().and_then(|mut found| found.next());
        addresses.push(found.unwrap_or(nowhere));
    }
    let pids = machine::owners(&addresses);
    let brokers = cluster
        .brokers
        .into_iter()
        .zip(pids)
        .map(|(broker, pid)| BrokerProcess {
            id: broker.id,
            name: broker.name,
            pid,
        });
    Ok(brokers.collect())
}
