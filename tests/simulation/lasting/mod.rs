//! Histories in which a majority is healthy, and the fault of another broker stays while the checks
//! run.
//!
//! The faults and their kinds:
//!
//! * A link of 1 to 12.5 MB/s, with a queue of 20 to 100 ms: A follower has missed up to 50 MB of
//!   up to 200 partitions. The same while a third broker is down. It needs snapshots. Replicas move
//!   to it.
//! * A disk that never answers: No client writes. Applications run. A client is revoked.
//! * A bad sector in any segment: It cannot be read. It has a wrong bit. The same while a third
//!   broker is down. A snapshot needs it. It is in the only replica, before records that the
//!   journal has.
//! * A cut: A broker reaches clients, but not the metadata leader.
//! * Slow disks on all brokers: They take 1 to 3 s. They take up to 1 s, and a broker is killed.
//!
//! Probes use topics that are otherwise idle, and most probes are new clients with new principals.
//! In some histories the usual applications run beside them.
//!
//! What is checked while the fault lasts:
//!
//! * L3: Publishes, subscriptions, reads, lookups and groups succeed within 15 s, also on a new
//!   topic. Only the disk's threads call a hung disk.
//! * L4: No probe gets a final error or misses a record.
//! * L5: A replica that is behind gains 0.8 of its link. A replica with a bad sector is rebuilt
//!   within 30 s after reading it, unless a third broker is down.
//! * L6: A slow link carries at most 1.2 bytes for each stored one. With other faults, a broker is
//!   sent at most three times a damaged partition, twice what clients send, and 20 kB/s. No Raft
//!   group has more than 8 elections.
//! * L7: When a broker or replica has been stuck for 30 s, no broker says `ok`. Each healthy one
//!   has an alarm that names the broker, or shows it as `down`. For a hung disk it is
//!   `disk_stalled`.
//! * L8: A revoked client is refused 3 s after `limits.metadata_silence_ms_max`.
//! * L9: The loss of acknowledged records gives readers an error, and raises an alarm.
//! * L10: Slow disks cause no election, and raise `disk_slow` but no alarm of another cause.
//!
//! Beside applications, all that they send counts as records for a follower, so the
//! limits of its link are less exact there. Then the fault ends, and the checks of every history
//! follow.
//!
//! `--seeds` runs these histories in place of every fourth one from seed 11 on, unless you add
//! `--ordinary`.

mod catch_up;
pub(crate) mod correlated;
pub(crate) mod damaged_move;
mod elections;
mod findings;
mod ledger;
mod older_damage;
mod service;
mod setup;
mod slow_disks;
mod stage;
mod status;

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate::{Client, Start};

use crate::broker::DATA;
use crate::large_topic::run;
use crate::lasting::service::Reader;
use crate::lasting::setup::{Kind, SILENCE_MAX};
use crate::lasting::stage::{LARGE_BYTES, Stage};
use crate::lasting::status::{Condition, STUCK};
use crate::run::PROBING;
use crate::scenario::{FOREVER, Step};
use crate::workload::Plan;
use crate::world::{World, id_of};
use crate::{clock, damage, trace};

pub(crate) use elections::{SCENARIOS, check_elections};
pub(crate) use setup::{Setup, prepare};
pub(crate) use slow_disks::terms_of;
pub(crate) use stage::wait_until_healthy;

/// When the second and the third round of probes begin. The status is checked between them.
const ROUNDS: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(35)];
/// L6: a broker is sent at most this many times the records of a partition that needs a repair: a
/// transfer that meets the damage, one from another replica, and its own rebuild.
const TRANSFERS_MAX: u64 = 3;
/// Besides, it may be sent this many times what clients send, and this many bytes per second for
/// heartbeats and reports.
const CLIENT_BYTES_FACTOR: u64 = 2;
const BACKGROUND_RATE: u64 = 20_000;
/// L8: the time after `limits.metadata_silence_ms_max` until a revoked client must be refused.
const REVOKED_GRACE: Duration = Duration::from_secs(3);

/// The time until the others know that a broker is down. Before that they would close a damaged
/// replica for its rebuild, and leave a single voter.
const NOTICED: Duration = Duration::from_secs(2);

/// A history with a lasting fault.
pub(crate) struct Lasting(Stage);

impl Lasting {
    pub(crate) fn prepare(setup: Setup, plan: &Plan, world: &mut World) -> Result<Self, String> {
        Stage::new(setup, plan, world).map(Self)
    }

    /// Injects the fault, and runs the checks. The fault stays until [`Self::end`].
    pub(crate) fn check(&mut self, world: &mut World) -> Result<(), String> {
        let stage = &mut self.0;
        match stage.setup.kind {
            kind if kind.has_slow_link() => catch_up::over_slow_link(stage, world),
            Kind::OlderDamage => older_damage::check(stage, world),
            Kind::SlowDisks | Kind::SlowElections => slow_disks::check(stage, world),
            _ => endure(stage, world),
        }
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        self.0.probes.findings.all()
    }

    /// The kind of the fault, and whether the status was checked for a stuck broker.
    pub(crate) fn reached(&self) -> Vec<(String, u64)> {
        let count = |kind| {
            (
                format!("lasting-{kind:?}"),
                u64::from(kind == self.0.setup.kind),
            )
        };
        let stuck = ("lasting-stuck".to_owned(), self.0.stuck.load(Relaxed));
        Kind::ALL.map(count).into_iter().chain([stuck]).collect()
    }

    /// Stops the checks, and ends the faults that random histories do not have.
    pub(crate) fn end(self, world: &mut World) {
        world.clients[PROBING].host.kill();
        world.network.remove_rates();
        // After a start the scrubber finds damage that no reader has come to.
        if world.brokers[self.0.victim].disk.bad_sector().is_some() {
            world.kill(self.0.victim, false, Duration::ZERO);
        }
    }
}

/// Injects a fault of a disk or a cut, and runs three rounds of probes.
fn endure(stage: &mut Stage, world: &mut World) -> Result<(), String> {
    let Setup {
        kind, first_reader, ..
    } = stage.setup;
    if kind == Kind::DamagedSnapshot {
        catch_up::prepare_snapshot(stage, world)?;
    }
    let brokers = 0..world.brokers.len();
    let before: Vec<_> = brokers.map(|at| stage.sent_to(world, at)).collect();
    stage.from_clients = 0;
    let condition = inject(stage, world)?;
    let began = clock::now();
    stage.watch(world, condition, None);
    match kind {
        Kind::DamagedSnapshot => catch_up::await_snapshot(stage, world),
        Kind::RevokedClient => revoke(stage, world)?,
        _ => world.run_for(Duration::from_millis(stage.random.within(0..3_000))),
    }
    // A group writes its positions.
    let only_reading = [Reader::Subscription, Reader::Range, Reader::Lookup];
    for (number, at) in [Duration::ZERO].into_iter().chain(ROUNDS).enumerate() {
        world.run_for((began + at).saturating_sub(clock::now()));
        let round = match number {
            0 | 1 if kind == Kind::HungIdleDisk => stage.probe(world, &only_reading, false),
            0 if kind.damages_probed_topic() => stage.probe(world, &[first_reader], false),
            _ => stage.probe(world, &Reader::ALL, true),
        };
        world.wait(FOREVER, &round);
    }
    check_traffic(stage, world, &before, clock::now() - began);
    let victim = &world.brokers[stage.victim];
    for call in victim.disk.blocking_calls() {
        stage.report(format!(
            "L3 the broker's own thread waits for a hung disk in {call}"
        ));
    }
    let first_read = victim
        .disk
        .bad_sector()
        .and_then(|sector| sector.first_read);
    if first_read.is_some_and(|read| clock::now() - read > STUCK) && !kind.stops_third() {
        stage.report(format!(
            "L5 a replica is not rebuilt {STUCK:?} after it read a bad sector"
        ));
    }
    Ok(())
}

fn inject(stage: &mut Stage, world: &mut World) -> Result<Condition, String> {
    let Setup {
        kind,
        hang,
        unreadable,
        restarts,
        ..
    } = stage.setup;
    trace::log("lasting", &format!("{kind:?} begins"));
    match kind {
        Kind::HungIdleDisk | Kind::HungBusyDisk | Kind::RevokedClient => {
            world.brokers[stage.victim].disk.hang(hang);
            return Ok(Condition::HungDisk);
        }
        Kind::CutFromMetadata => {
            let [victim, third] = [stage.victim, stage.third].map(id_of);
            Step::Cut(victim.get(), third.get()).apply(world);
            Step::Cut(third.get(), victim.get()).apply(world);
            return Ok(Condition::CutFrom(third));
        }
        Kind::DamageWhileDown => {
            world.kill(stage.third, false, FOREVER);
            world.run_for(NOTICED);
        }
        Kind::BadSector | Kind::FlippedBit if restarts => {
            world.kill(stage.victim, false, Duration::ZERO);
        }
        _ => {}
    }
    let disk = &world.brokers[stage.victim].disk;
    let is_snapshot = kind == Kind::DamagedSnapshot;
    let filler = if is_snapshot {
        catch_up::FILLER
    } else {
        stage.target.filler
    };
    let mut blocks = damage::blocks_of(&disk.volume(), Path::new(DATA), filler);
    if is_snapshot {
        // The last closed segment is part of every snapshot.
        let mut files: Vec<_> = blocks.iter().map(|(path, ..)| path.clone()).collect();
        files.dedup();
        blocks.retain(|(path, ..)| *path == files[files.len() - 2]);
    }
    blocks.retain(|(.., is_durable)| *is_durable);
    let chosen = blocks.get(stage.random.within(0..blocks.len() as u64) as usize);
    let (path, bytes, _) = chosen.ok_or("L1 a replica has none of its records")?;
    disk.spoil(path, bytes.clone(), unreadable);
    Ok(Condition::Working)
}

/// L6: no broker is sent much more than it has to store.
fn check_traffic(stage: &mut Stage, world: &World, before: &[u64], time: Duration) {
    let repaired = match stage.setup.kind {
        Kind::DamagedSnapshot => stage.setup.missed + (1 << 20),
        kind if kind.damages_probed_topic() => LARGE_BYTES,
        _ => 0,
    };
    let allowed = TRANSFERS_MAX * repaired + BACKGROUND_RATE * time.as_secs();
    for (at, before) in before.iter().enumerate() {
        let sent = stage.sent_to(world, at) - before;
        let allowed = allowed + CLIENT_BYTES_FACTOR * stage.from_clients;
        let what = format!("broker {} is sent {sent} bytes in {time:?}", id_of(at));
        trace::log("lasting", &format!("{what}, of {allowed}"));
        if sent > allowed {
            stage.report(format!("L6 {what}; at most {allowed} are needed"));
        }
    }
}

/// L8: a broker that cannot apply a revocation stops serving the revoked client, on an open
/// connection and on a new one.
fn revoke(stage: &Stage, world: &mut World) -> Result<(), String> {
    let identity = world.new_principal(PROBING, "revoked");
    let connecting = stage.connecting.clone().with_identity(identity);
    let connecting = connecting.with_servers(&[&world.brokers[stage.victim]]);
    let (admin, probes) = (stage.witness.admin(), stage.probes.clone());
    run(world, "L8 a client is not revoked", async move {
        let connected = connecting.attempt().await?;
        let revoke = || admin.revoke("client/revoked").into_future();
        if probes.served("a revocation", revoke).await.is_none() {
            return Ok(());
        }
        tokio::time::sleep(SILENCE_MAX + REVOKED_GRACE).await;
        let is_served = async |client: Client| {
            let topic = &probes.archive.topic;
            let subscribe = client.subscribe(topic).partitions([0]);
            let reading = async {
                subscribe
                    .from(Start::Earliest)
                    .await
                    .ok()?
                    .next()
                    .await?
                    .ok()
            };
            let record = tokio::time::timeout(SILENCE_MAX, reading).await;
            matches!(record, Ok(Some(_)))
        };
        if is_served(connected).await {
            let what = "L8 a revoked client reads on its open connection";
            probes.findings.report(what.to_owned());
        }
        if connecting.attempt().await.is_ok() {
            let what = "L8 a revoked client connects to a broker with a hung disk";
            probes.findings.report(what.to_owned());
        }
        Ok(())
    })
}
