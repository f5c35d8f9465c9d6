//! Starts a Redis server that keeps an append-only file, with mutual TLS.

use std::time::Duration;

use crate::error::BenchError;
use crate::rival::server;
use crate::rival::server::{AckMode, Server, ServerSetup, StartedRival};
use crate::target::Redis;
use crate::workers::TargetConfig;

pub(super) const PROGRAM: &str = "redis-server";
/// How the members of a group consume, for the report.
const GROUP_SETTINGS: &str = "; members request 1,000 messages at once while they handle the last ones, and acknowledge \
                              those before with one XACK";
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(20);

pub(super) async fn start(setup: &ServerSetup<'_>) -> Result<StartedRival, BenchError> {
    let port = server::free_port()?.to_string();
    let (flush, meaning) = match setup.ack_mode {
        AckMode::Default => (
            "everysec",
            "appendfsync everysec, its default: acks come before the flush",
        ),
        AckMode::Flushed => ("always", "appendfsync always: flushed before each ack"),
    };
    let file = |name: &str| setup.rival_setup.server.join(name).display().to_string();
    let arguments = [
        ["--port", "0"],
        ["--tls-port", &port],
        ["--tls-cert-file", &file("cert.pem")],
        ["--tls-key-file", &file("key.pem")],
        ["--tls-ca-cert-file", &file("client-ca.pem")],
        ["--bind", "127.0.0.1"],
        ["--save", ""],
        ["--appendonly", "yes"],
        ["--appendfsync", flush],
        // Rewriting is off: the process that rewrites the file would outlive the server.
        ["--auto-aof-rewrite-percentage", "0"],
        ["--dir", &setup.home.display().to_string()],
    ];
    let mut server = Server::start(
        PROGRAM,
        "redis".to_owned(),
        arguments.as_flattened(),
        setup.home,
    )?;
    let address = format!("rediss://127.0.0.1:{port}/");
    let target = Redis::new(&address, &setup.rival_setup.client, setup.topic, None)?;
    let ready = async {
        while target.connect().await.is_err() {
            server.check()?;
            tokio::time::sleep(RETRY).await;
        }
        Ok(())
    };
    let ready = tokio::time::timeout(READY_TIMEOUT, ready).await;
    ready.unwrap_or_else(|_| {
        Err(BenchError::Rival(
            "redis-server did not answer within 10 s".to_owned(),
        ))
    })?;
    Ok(StartedRival {
        servers: vec![server],
        target: TargetConfig::Redis {
            server: address,
            partitions: setup.partitions,
            identity: setup.rival_setup.client.clone(),
        },
        // Redis does not wait for replicas before it acknowledges.
        replicas: 1,
        in_flight_max: u64::MAX,
        settings: format!(
            "streams, append-only file that is never rewritten, one copy, mutual TLS, {meaning}{}",
            setup.group.map_or("", |_| GROUP_SETTINGS),
        ),
    })
}
