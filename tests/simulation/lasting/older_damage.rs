//! Damage in the only replica of a partition, below records that the journal has.
//!
//! L9: a broker that has lost acknowledged records says so.

use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::PartitionId;

use crate::broker::DATA;
use crate::damage;
use crate::large_topic::run;
use crate::lasting::ledger::Ledger;
use crate::lasting::service::{SERVED, SMALL, read_ranges};
use crate::lasting::stage::{Stage, wait_until_healthy};
use crate::lasting::status::names;
use crate::world::{World, id_of};

/// Too long for the journal, so its log is flushed.
const LARGE: usize = 200_000;
/// Small records before and after the large one. They alternate between two partitions, which makes
/// the broker use the journal.
const AROUND: u32 = 20;

pub(super) fn check(stage: &mut Stage, world: &mut World) -> Result<(), String> {
    let ledger = Ledger::new("single", 2, 0xA4);
    let victim = id_of(stage.victim);
    let (client, filled) = (stage.witness.clone(), ledger.clone());
    run(world, "L1 a single replica takes no records", async move {
        let admin = client.admin();
        let topic = admin.create_topic(&filled.topic);
        topic.partitions(filled.partitions).replicas(1).await?;
        for partition in (0..filled.partitions).map(PartitionId::new) {
            admin
                .move_partition(&filled.topic, partition, [victim])
                .await?;
        }
        while admin
            .topic(&filled.topic)
            .await?
            .partitions
            .iter()
            .any(|one| one.replicas != [victim])
        {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        for number in 0..=2 * AROUND {
            let length = if number == AROUND { LARGE } else { SMALL };
            let key = number.to_string();
            filled.publish(&client, number % 2, &key, length).await?;
        }
        Ok(())
    })?;
    world.run_for(Duration::from_millis(stage.random.within(0..3_000)));
    world.kill(stage.victim, false, Duration::ZERO);
    let disk = &world.brokers[stage.victim].disk;
    let blocks = damage::blocks_of(&disk.volume(), Path::new(DATA), ledger.filler);
    let (path, bytes, _) = &blocks[blocks.len() / 2];
    disk.spoil(path, bytes.clone(), false);
    world.run_for(SERVED);
    let (client, findings) = (stage.witness.clone(), stage.probes.findings.clone());
    run(world, "L9 a damaged topic is not deleted", async move {
        let missing = Mutex::new(ledger.receipts());
        let read = tokio::time::timeout(SERVED, read_ranges(&client, &ledger, &missing)).await;
        let lost = missing.into_inner().len();
        if lost > 0 && matches!(read, Ok(Ok(()))) {
            findings.report(format!(
                "L9 {lost} acknowledged records are gone without an error"
            ));
        }
        if lost > 0 && !names(&client.admin().cluster_status().await?, victim) {
            findings.report(format!(
                "L9 no alarm names broker {victim}, which has lost records"
            ));
        }
        client.admin().delete_topic(&ledger.topic).await?;
        wait_until_healthy(&client).await
    })
}
