//! Three brokers with default settings and one partition, whose leader is the first broker.

use std::time::Duration;

use quorate::{Client, PartitionId};
use tempfile::TempDir;

use crate::large_topic::{run, wait_for};
use crate::lasting::wait_until_healthy;
use crate::run::PROBING;
use crate::slowness::clients::{Rounds, noise};
use crate::world::{Connecting, World, id_of, world_directory};

pub(super) const SEED: u64 = 0;
/// Readers get about 5 MiB of it, and producers 8 MiB.
pub(super) const LITTLE_MEMORY: u64 = 32 << 20;
pub(super) const TOPIC: &str = "shop.orders";
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// The host of the clients that are not the operator.
pub(super) const SERVICES: usize = PROBING + 1;

/// The name of a cell, and what returns its figures or why it has failed.
pub(super) type NamedCell = (&'static str, fn() -> Result<String, String>);

pub(super) struct Scene {
    pub(super) world: World,
    pub(super) operator: Client,
    /// Connects as `client/service`.
    pub(super) service: Connecting,
    _dir: TempDir,
}

impl Scene {
    pub(super) fn new(memory: Option<u64>) -> Result<Self, String> {
        let dir = world_directory();
        let mut world = World::new(SEED, dir.path(), 3, 0, 0, SERVICES as u8 + 1);
        for broker in &mut world.brokers {
            broker.set_segment_bytes(256 << 20);
            broker.memory = memory.unwrap_or(broker.memory);
        }

        let connecting = world.clients[PROBING].start(&world.network);
        let operator = run(&mut world, "no topic", async move {
            let operator = connecting.connect().await;
            let admin = operator.admin();
            wait_until_healthy(&operator).await?;
            admin.set_balancing().paused(true).await?;
            admin.create_topic(TOPIC).partitions(1).replicas(3).await?;
            admin
                .move_partition(TOPIC, PartitionId::new(0), (0..3).map(id_of))
                .await?;
            Ok(operator)
        })?;

        let identity = world.new_principal(SERVICES, "service");
        let service = world.clients[SERVICES].start(&world.network);
        let mut scene = Self {
            world,
            operator,
            service: service.with_identity(identity),
            _dir: dir,
        };
        scene.await_leader()?;
        Ok(scene)
    }

    pub(super) fn await_leader(&mut self) -> Result<(), String> {
        let admin = self.operator.admin();
        let led =
            async move { wait_for(&admin, &[TOPIC], 1, |one| one.leader == Some(id_of(0))).await };
        run(&mut self.world, "the first broker does not lead", led).map(drop)
    }

    /// Runs a task of the service, which must not fail.
    pub(super) fn spawn(&self, task: impl Future<Output = quorate::Result<()>> + Send + 'static) {
        let host = &self.world.clients[SERVICES].host;
        drop(host.spawn(async move { task.await.unwrap() }));
    }

    /// Starts clients that each publish one message after the other, and counts their receipts.
    pub(super) fn publish(&self, clients: usize, bytes: usize) -> Rounds {
        let receipts = Rounds::default();
        let value = bytes::Bytes::from(noise(bytes));
        for _ in 0..clients {
            let (service, receipts, value) =
                (self.service.clone(), receipts.clone(), value.clone());
            self.spawn(async move {
                let client = service.connect().await;
                loop {
                    client.publish(TOPIC, value.clone()).await?;
                    receipts.add();
                }
            });
        }
        receipts
    }
}

pub(super) fn verdict(has_passed: bool, figures: String) -> Result<String, String> {
    if has_passed {
        Ok(figures)
    } else {
        Err(figures)
    }
}
