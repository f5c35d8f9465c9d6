//! Starts a NATS cluster with JetStream, mutual TLS for clients and between servers.

use std::path::Path;
use std::time::Duration;

use async_nats::jetstream::consumer::PullConsumer;
use async_nats::jetstream::stream::ClusterInfo;
use async_nats::jetstream::{Context, stream};

use crate::error::BenchError;
use crate::rival::server;
use crate::rival::server::{AckMode, Server, ServerSetup, StartedRival};
use crate::target::{GroupConfig, GroupOrder, Nats, durable_consumer, stream_names};
use crate::workers::TargetConfig;

pub(super) const PROGRAM: &str = "nats-server";
/// A stream refuses messages when 10,000 are waiting.
const IN_FLIGHT_MAX: u64 = 8_000;
/// The server flushes once per message, so a longer queue only adds latency.
const IN_FLIGHT_MAX_FLUSHED: u64 = 1_000;
/// The longest wait for a new cluster, most of which is spent on elections.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);
/// A cluster without a leader never answers a request, so each attempt has a timeout.
const ATTEMPT: Duration = Duration::from_secs(2);

/// Ports of one server.
#[derive(Clone, Copy)]
struct Ports {
    client: u16,
    peer: u16,
}

pub(super) async fn start(setup: &ServerSetup<'_>) -> Result<StartedRival, BenchError> {
    let ports = (0..setup.replicas)
        .map(|_| {
            Ok(Ports {
                client: server::free_port()?,
                peer: server::free_port()?,
            })
        })
        .collect::<Result<Vec<_>, BenchError>>()?;
    let mut servers = Vec::new();
    for (index, own) in ports.iter().enumerate() {
        let name = name(index);
        let dir = server::directory(setup.home, &name)?;
        let config = dir.join("nats.conf");
        let written = std::fs::write(&config, configuration(&name, *own, &ports, &dir, setup));
        written.map_err(BenchError::system(
            "cannot write the configuration of nats-server",
        ))?;
        let arguments = ["--config".as_ref(), config.as_os_str()];
        servers.push(Server::start(PROGRAM, name, arguments, &dir)?);
    }
    let addresses: Vec<_> = ports
        .iter()
        .map(|ports| format!("tls://127.0.0.1:{}", ports.client))
        .collect();
    let client = &setup.rival_setup.client;
    let making = async {
        let target = Nats::new(&addresses, client, setup.topic, None);
        let context = make_stream(&target, setup.topic, setup.replicas, &mut servers).await?;
        for name in stream_names(setup.topic, setup.partitions).iter().skip(1) {
            make_stream(&target, name, setup.replicas, &mut servers).await?;
            stream_leader(&context, name).await?;
        }
        if let Some(group) = setup.group {
            make_consumer(&context, setup.topic, group).await?;
        }
        stream_leader(&context, setup.topic).await
    };
    let made = tokio::time::timeout(READY_TIMEOUT, making).await;
    let leader = made.unwrap_or_else(|_| Err(failed("the cluster was not ready within 60 s")))?;
    let mut ordered: Vec<_> = addresses.into_iter().enumerate().collect();
    // Clients connect to the leader: any other server would forward their messages to it.
    ordered.sort_by_key(|(index, _)| name(*index) != leader);
    Ok(StartedRival {
        servers,
        target: TargetConfig::Nats {
            servers: ordered.into_iter().map(|(_, address)| address).collect(),
            partitions: setup.partitions,
            identity: client.clone(),
        },
        replicas: setup.replicas,
        in_flight_max: match setup.ack_mode {
            AckMode::Default => IN_FLIGHT_MAX,
            AckMode::Flushed => IN_FLIGHT_MAX_FLUSHED,
        },
        settings: settings(setup),
    })
}

fn failed(error: impl std::fmt::Display) -> BenchError {
    BenchError::Rival(format!("NATS: {error}"))
}

fn name(index: usize) -> String {
    format!("nats-{}", index + 1)
}

fn settings(setup: &ServerSetup<'_>) -> String {
    let flush = match setup.ack_mode {
        AckMode::Default => "sync_interval 2m, its default: acks come before the flush",
        AckMode::Flushed => "sync_interval always: each replica flushes before it acks",
    };
    let members = match setup.group.map(|group| group.order) {
        None => "",
        Some(GroupOrder::Partition) => {
            "; a durable pull consumer, one ack for 1,000 messages, which waits for no answer"
        }
        Some(GroupOrder::Key | GroupOrder::None) => {
            "; a durable pull consumer, explicit acks that wait for no answer, max_ack_pending 100000"
        }
    };
    let clients = match setup.partitions {
        1 => "clients at the leader",
        _ => "one stream per partition, clients at the leader of the first",
    };
    format!("JetStream, file storage, mutual TLS, {clients}, {flush}{members}")
}

fn configuration(
    name: &str,
    own: Ports,
    ports: &[Ports],
    dir: &Path,
    setup: &ServerSetup<'_>,
) -> String {
    let identity = &setup.rival_setup.server;
    let tls = |authority: &str| {
        let file = |name: &str| identity.join(name).display().to_string();
        format!(
            "tls {{ cert_file: \"{}\", key_file: \"{}\", ca_file: \"{}\", verify: true }}",
            file("cert.pem"),
            file("key.pem"),
            file(authority),
        )
    };
    let flush = match setup.ack_mode {
        AckMode::Default => "",
        AckMode::Flushed => ", sync_interval: always",
    };
    let mut text = format!(
        "server_name: {name}\nlisten: \"127.0.0.1:{}\"\n{}\njetstream {{ store_dir: \"{}\"{flush} }}\n",
        own.client,
        tls("client-ca.pem"),
        dir.display(),
    );
    if ports.len() > 1 {
        let routes: Vec<_> = ports
            .iter()
            .map(|ports| format!("\"tls://127.0.0.1:{}\"", ports.peer))
            .collect();
        text.push_str(&format!(
            "cluster {{ name: bench, listen: \"127.0.0.1:{}\", {}, routes: [{}] }}\n",
            own.peer,
            tls("ca.pem"),
            routes.join(", "),
        ));
    }
    text
}

/// Creates a stream; retries until the cluster is ready.
async fn make_stream(
    target: &Nats,
    name: &str,
    replicas: u32,
    servers: &mut [Server],
) -> Result<Context, BenchError> {
    let config = stream::Config {
        name: name.to_owned(),
        subjects: vec![name.to_owned()],
        storage: stream::StorageType::File,
        num_replicas: usize::try_from(replicas).unwrap_or(usize::MAX),
        ..stream::Config::default()
    };
    loop {
        servers.iter_mut().try_for_each(Server::check)?;
        let attempt = async {
            let context = target.context().await.ok()?;
            let made = context.create_stream(config.clone()).await;
            made.is_ok().then_some(context)
        };
        if let Ok(Some(context)) = tokio::time::timeout(ATTEMPT, attempt).await {
            return Ok(context);
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Creates the durable consumer of a group and waits for its leader; until then no server would
/// answer the members.
async fn make_consumer(
    context: &Context,
    topic: &str,
    group: &GroupConfig,
) -> Result<(), BenchError> {
    let config = durable_consumer(group);
    let made = context.create_consumer_on_stream(config, topic).await;
    made.map_err(failed)?;
    let consumer = async || {
        let found: PullConsumer = context
            .get_consumer_from_stream(&group.name, topic)
            .await
            .map_err(failed)?;
        Ok(found.cached_info().cluster.clone())
    };
    leader(consumer).await.map(drop)
}

async fn stream_leader(context: &Context, name: &str) -> Result<String, BenchError> {
    let stream = async || {
        let stream = context.get_stream(name).await.map_err(failed)?;
        Ok(stream.cached_info().cluster.clone())
    };
    leader(stream).await
}

/// The name of the server that leads a stream or consumer; `cluster` asks for its servers.
async fn leader(
    cluster: impl AsyncFn() -> Result<Option<ClusterInfo>, BenchError>,
) -> Result<String, BenchError> {
    loop {
        match cluster().await? {
            // A single server reports no cluster.
            None => return Ok(name(0)),
            Some(ClusterInfo {
                leader: Some(leader),
                ..
            }) => return Ok(leader),
            Some(_) => tokio::time::sleep(RETRY).await,
        }
    }
}
