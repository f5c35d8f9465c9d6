//! A replica is found damaged while a move adds it: before it votes, after that, or just as it
//! begins to. Or its damage is one that no reader has found when the copy is complete.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{BrokerId, Client, PartitionId};
use quorate_storage::Storage;

use crate::broker::DATA;
use crate::damage;
use crate::device::Defect;
use crate::large_topic::run;
use crate::lasting::ledger::Ledger;
use crate::lasting::service::{SMALL, read_ranges};
use crate::lasting::setup::prepare;
use crate::lasting::status::names;
use crate::link::Link;
use crate::run::PROBING;
use crate::scenario::{Scenario, Step};
use crate::workload::PAUSE;
use crate::world::{World, id_of};

const FIRST_FILLER: u8 = 0xB0;
const VALUE: usize = 100_000;
/// The sizes of the partitions. A copy takes up to four seconds, and the damage is found after two.
const RECORDS: RangeInclusive<u8> = 1..=40;
const RATE: u64 = 1_000_000;
/// The index of the broker that gets the new replica.
const TARGET: usize = 3;
const MOVE_TIME_MAX: Duration = Duration::from_secs(40);
/// The time from the first failed read of a file until another failure is damage.
const CONFIRMED: Duration = Duration::from_secs(2);
/// The time until a leader knows of the damage of another replica, and has acted on it.
const REPORTED: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Harm {
    ReadErrors,
    /// At the start of a copy that is nearly complete.
    FlippedBit {
        restart: bool,
    },
}

/// The new replica of a move is found damaged, before or after it begins to vote. The move ends,
/// and the partition is served.
pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "damaged-moves",
    times: 1,
    steps: &[Step::Wait(2), Step::DamagedMoves, Step::Served],
    prepare: |plan| {
        prepare(plan);
        plan.brokers = 4;
        plan.zones = 0;
        plan.balancing = false;
    },
}];

/// Moves partitions with one, two and three replicas.
pub(crate) fn check(world: &mut World, client: &Client) -> Result<(), String> {
    let hosts: Vec<_> = world.brokers.iter().map(|one| one.host.address).collect();
    let link = Link::new(RATE, Duration::from_millis(20));
    world.network.limit_rate(hosts[TARGET], &hosts, link);
    let mut rebuilt = 0;
    for (records, replicas) in RECORDS.step_by(3).zip([1, 2, 1, 3].into_iter().cycle()) {
        let is_rebuilt = check_move(world, client, replicas, records, Harm::ReadErrors)?;
        rebuilt += u32::from(is_rebuilt);
    }
    assert!(rebuilt > 0, "no replica was rebuilt during a move");
    let flips = [(1, false), (3, false), (1, true), (2, true)];
    for ((replicas, restart), records) in flips.into_iter().zip(RECORDS.end() + 1..) {
        let harm = Harm::FlippedBit { restart };
        check_move(world, client, replicas, records, harm)?;
    }
    world.network.remove_rates();
    Ok(())
}

/// L1: the move ends, and the partition is served. L9: a replica with known damage does not replace
/// an intact one for good. Returns whether the new replica was rebuilt.
fn check_move(
    world: &mut World,
    client: &Client,
    replicas: u32,
    records: u8,
    harm: Harm,
) -> Result<bool, String> {
    let ledger = Ledger::new(&format!("moved-{records}"), 1, FIRST_FILLER + records);
    let mut brokers: Vec<_> = (0..replicas as usize).map(id_of).collect();
    let (own, filled, first) = (client.clone(), ledger.clone(), brokers.clone());
    run(world, "L1 a topic takes no records", async move {
        let admin = own.admin();
        admin.create_topic(&filled.topic).replicas(replicas).await?;
        place(own.clone(), filled.topic.clone(), first).await?;
        for number in 0..records {
            filled.publish(&own, 0, &number.to_string(), VALUE).await?;
        }
        Ok(())
    })?;
    // The directory of a partition has the same name on every broker.
    let source = world.brokers[0].disk.volume();
    let blocks = damage::blocks_of(&source, Path::new(DATA), ledger.filler);
    let file = blocks[0].0.with_file_name("replica.json");
    let quarantined = file.parent().unwrap().with_extension("damaged-1");
    let disk = Arc::clone(&world.brokers[TARGET].disk);
    let is_rebuilt = || disk.volume().exists(&quarantined).unwrap();

    brokers[0] = id_of(TARGET);
    let moving = place(client.clone(), ledger.topic.clone(), brokers);
    let moving = world.clients[PROBING].host.spawn(moving);
    let mut in_time = None;
    if let Harm::FlippedBit { restart } = harm {
        flip_bit(world, &ledger, blocks.len(), restart);
    } else {
        // The sector stays bad, because the broker withdraws a suspicion that its device refutes.
        disk.fail_read_of(&file);
        assert!(world.wait_until(MOVE_TIME_MAX, |_| disk.has_failed_read()));
        disk.device().spoil(&file, 0, Defect::Unreadable);
        world.run_for(CONFIRMED);
        in_time = world.wait(REPORTED, &moving);
        // Until the leader has acted, it could still make the replica a voter.
        if in_time.is_none() && is_rebuilt() {
            return Err(format!("L9 {} is rebuilt too early", ledger.topic));
        }
    }
    let is_reported = harm == Harm::ReadErrors && in_time.is_none();
    let moved = in_time.or_else(|| world.wait(MOVE_TIME_MAX, &moving));
    let moved = moved.ok_or_else(|| format!("L1 the move of {} does not end", ledger.topic))?;
    moved.map_err(|error| format!("L4 a move gets a final error: {error}"))?;
    let is_rebuilt = is_rebuilt();
    if harm != Harm::ReadErrors && !is_rebuilt {
        return Err(format!("L9 {} has moved to a damaged copy", ledger.topic));
    }
    let admin = client.admin();
    let status = run(world, "L1 no status is told", async move {
        admin.cluster_status().await
    })?;
    // Only one of three replicas can be rebuilt after the move.
    if is_reported && replicas < 3 && names(&status, id_of(TARGET)) {
        return Err(format!("L9 {} has moved to known damage", ledger.topic));
    }

    let client = client.clone();
    let missing = run(world, "L1 a moved partition is not served", async move {
        ledger.publish(&client, 0, "last", SMALL).await?;
        let missing = Mutex::new(ledger.receipts());
        read_ranges(&client, &ledger, &missing).await?;
        client.admin().delete_topic(&ledger.topic).await?;
        Ok(missing.into_inner().len())
    })?;
    if missing > 0 {
        return Err(format!("L9 a move loses {missing} acknowledged records"));
    }
    Ok(is_rebuilt)
}

/// Waits until the regular pass of the scrubber has seen the new replica, and the rest of the copy
/// takes less time than the next pass needs to begin.
fn flip_bit(world: &mut World, ledger: &Ledger, blocks: usize, restart: bool) {
    let disk = Arc::clone(&world.brokers[TARGET].disk);
    let copied = (0..MOVE_TIME_MAX.as_millis() / PAUSE.as_millis()).find_map(|_| {
        world.run_for(PAUSE);
        let copied = damage::blocks_of(&disk.volume(), Path::new(DATA), ledger.filler);
        (copied.len() > blocks * 3 / 4).then_some(copied)
    });
    if restart {
        world.kill(TARGET, false, Duration::ZERO);
    }
    let (path, bytes, _) = &copied.expect("the copy makes progress")[0];
    disk.spoil(path, bytes.clone(), false);
}

/// Moves the partition of a topic, and waits until it is there.
pub(super) async fn place(
    client: Client,
    topic: String,
    brokers: Vec<BrokerId>,
) -> quorate::Result<()> {
    let admin = client.admin();
    admin
        .move_partition(&topic, PartitionId::new(0), brokers.clone())
        .await?;
    while admin.topic(&topic).await?.partitions[0].replicas != brokers {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}
