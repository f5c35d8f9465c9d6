//! Three whole brokers and a client on one thread: sockets, QUIC, sessions, Raft and logs in memory.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate::{Client, Message};
use quorate_broker::clock::{Clock, SystemClock};
use quorate_broker::{Broker, Environment, InitMode};
use quorate_storage::{RamStorage, Storage};
use quorate_test::parts::{BrokerSockets, ClusterFiles, client_builder};
use tokio::time::Instant;

use crate::Outcome;

pub(crate) const PARTITIONS: u32 = 8;
const TOPIC: &str = "counted";
/// The time that passes whenever all tasks wait. A message then takes about as long as in a real
/// cluster, so as many timers fire for it.
const HOP: Duration = Duration::from_micros(100);

/// One message after the other, each from `send` to its receipt.
pub(crate) fn publish(rounds: u64) -> Outcome<()> {
    with_client(1, async |client| {
        let producer = client.producer(TOPIC).await?;
        for _ in 0..rounds {
            producer.send(Message::new(vec![7; 128])).await?.await?;
        }
        Ok(())
    })
}

/// One producer after the other, each of which sends one message to each partition.
pub(crate) fn open_streams(rounds: u64) -> Outcome<()> {
    with_client(PARTITIONS, async |client| {
        for _ in 0..rounds {
            let producer = client.producer(TOPIC).await?;
            for partition in 0..PARTITIONS {
                let message = Message::new(vec![7; 128]).partition(partition);
                producer.send(message).await?.await?;
            }
        }
        Ok(())
    })
}

fn with_client(partitions: u32, run: impl AsyncFnOnce(&Client) -> Outcome<()>) -> Outcome<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()?;
    runtime.block_on(async {
        // Otherwise the paused clock would jump to the next timer while a datagram is on its way.
        tokio::spawn(async {
            loop {
                tokio::time::advance(HOP).await;
            }
        });

        let files = ClusterFiles::of(3)?;
        let sockets = (1..=3).map(|id| Ok((id, BrokerSockets::bind()?)));
        let sockets = sockets.collect::<Outcome<Vec<_>>>()?;
        let starts = sockets.iter().map(|own| start(&files, own, &sockets));
        let _brokers = try_join_all(starts).await?;

        let servers = sockets.iter().map(|(_, own)| own.client.to_string());
        let servers = servers.collect::<Vec<_>>().join(",");
        let client = client_builder(&files.certificates.admin, &servers).await?;
        let admin = client.admin();
        admin.create_topic(TOPIC).partitions(partitions).await?;
        run(&client).await
    })
}

async fn start(
    files: &ClusterFiles,
    (id, own): &(u16, BrokerSockets),
    all: &[(u16, BrokerSockets)],
) -> Outcome<Broker> {
    let peers = all.iter().map(|(id, of)| (*id, of.peer.to_string()));
    let config = files.config(*id, &peers.collect::<Vec<_>>(), &own.settings())?;

    let storage = RamStorage::new(100 << 30);
    let parents: Vec<_> = files.dir.path().ancestors().collect();
    for directory in parents.into_iter().rev().skip(1) {
        storage.create_dir(directory)?;
    }

    let environment = own.install(Environment {
        storage: Arc::new(storage),
        clock: Arc::new(PausedClock::new()),
        ..Environment::machine()
    });
    Ok(Box::pin(Broker::start(config, InitMode::Init, environment)).await?)
}

/// The time of the runtime.
#[derive(Debug)]
struct PausedClock {
    start: Instant,
    start_micros: u64,
}

#[expect(clippy::disallowed_methods, reason = "this is the clock")]
impl PausedClock {
    fn new() -> Self {
        Self {
            start: Instant::now(),
            start_micros: SystemClock::new().now_micros(),
        }
    }
}

impl Clock for PausedClock {
    fn now_micros(&self) -> u64 {
        self.start_micros + quorate_protocol::internal::micros(self.monotonic())
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}
