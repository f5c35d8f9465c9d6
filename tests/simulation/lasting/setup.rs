//! What the seed chooses for a history with lasting faults.

use std::time::Duration;

use crate::disk::Hang;
use crate::lasting::service::Reader;
use crate::random::Random;
use crate::workload::Plan;
use crate::world::World;

/// `limits.metadata_silence_ms_max` of the histories with a revoked client.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);
const MB: u64 = 1_000_000;

/// A lasting fault. Most hit one broker, the victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The victim misses records, and returns over a slow link.
    SlowFollower,
    /// Its disk never answers, and no client writes until the status has been checked.
    HungIdleDisk,
    /// A sector with records cannot be read.
    BadSector,
    /// It needs snapshots over a slow link.
    SlowSnapshot,
    /// It reaches clients and the other brokers, but not the metadata leader.
    CutFromMetadata,
    /// A stored record has a wrong bit.
    FlippedBit,
    /// Its disk never answers while applications run.
    HungBusyDisk,
    /// It catches up over a slow link, and all majorities need it because a third broker is down.
    SlowMajority,
    /// A record has a wrong bit, and the replica cannot be rebuilt because a third broker is down.
    DamageWhileDown,
    /// Its disk never answers, and then a client is revoked.
    RevokedClient,
    /// It leads, and a segment of the snapshot that a third broker needs is bad.
    DamagedSnapshot,
    /// Replicas move to it over a slow link.
    SlowMove,
    /// It has the only replica, is killed, and a record before the latest flushes has a wrong bit.
    OlderDamage,
    /// All disks take seconds for everything.
    SlowDisks,
    /// All disks take up to a second, and the victim is killed.
    SlowElections,
}

impl Kind {
    /// Their number is odd, so that every fourth seed reaches all of them too.
    pub(super) const ALL: [Self; 15] = [
        Self::SlowFollower,
        Self::HungIdleDisk,
        Self::BadSector,
        Self::SlowSnapshot,
        Self::CutFromMetadata,
        Self::FlippedBit,
        Self::HungBusyDisk,
        Self::SlowMajority,
        Self::DamageWhileDown,
        Self::RevokedClient,
        Self::DamagedSnapshot,
        Self::SlowMove,
        Self::OlderDamage,
        Self::SlowDisks,
        Self::SlowElections,
    ];

    const fn of(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }

    pub(super) const fn has_slow_link(self) -> bool {
        matches!(
            self,
            Self::SlowFollower | Self::SlowSnapshot | Self::SlowMajority | Self::SlowMove
        )
    }

    pub(super) const fn damages_probed_topic(self) -> bool {
        matches!(
            self,
            Self::BadSector | Self::FlippedBit | Self::DamageWhileDown
        )
    }

    pub(super) const fn stops_third(self) -> bool {
        matches!(self, Self::SlowMajority | Self::DamageWhileDown)
    }
}

/// The fault of a history and its circumstances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    pub(super) kind: Kind,
    /// Whether the usual applications run during the checks, beside the idle topics of the probes.
    pub(crate) busy: bool,
    /// Whether the victim leads the partition that has most of the records.
    pub(super) leads: bool,
    /// Whether the victim is killed and started again: to miss records, or to find its damage.
    pub(super) restarts: bool,
    /// The reader that comes to the damage first. The others would hide its mistakes.
    pub(super) first_reader: Reader,
    pub(super) hang: Hang,
    pub(super) unreadable: bool,
    /// The rate of the slow link in bytes per second, and its queue.
    pub(super) rate: u64,
    pub(super) queue: Duration,
    /// The bytes that a replica has to get, and their partitions.
    pub(super) missed: u64,
    pub(super) partitions: u32,
}

impl Setup {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed, "lasting");
        let kind = Kind::of(seed);
        // The queue of a lane and the window of its stream hold about 25 MB.
        let (rate, missed) = random.pick(match kind {
            Kind::SlowFollower => &[(MB, 30 * MB), (5 * MB, 36 * MB), (25 * MB / 2, 50 * MB)],
            Kind::SlowMajority => &[(3 * MB / 2, 30 * MB), (5 * MB, 36 * MB)],
            Kind::DamagedSnapshot => &[(0, 4 * MB)],
            _ => &[(MB, 10 * MB), (MB, 10 * MB), (5 * MB, 25 * MB)],
        });
        let partitions = random.pick(match kind {
            Kind::SlowFollower | Kind::SlowMajority => &[1, 1, 3, 8, 8, 200],
            Kind::SlowMove => &[1, 8],
            Kind::SlowSnapshot => &[1, 3],
            _ => &[1],
        });
        Self {
            kind,
            busy: match kind {
                Kind::HungBusyDisk => true,
                Kind::HungIdleDisk | Kind::OlderDamage => false,
                // The tables of message ids are so small here that they would set the pace.
                Kind::SlowDisks | Kind::SlowElections => false,
                // The applications would take a noticeable share of a slower link.
                _ if kind.has_slow_link() && rate < 5 * MB => false,
                _ => random.chance(3_000),
            },
            leads: kind == Kind::RevokedClient || random.chance(8_000),
            restarts: kind != Kind::DamageWhileDown && random.chance(2_500),
            first_reader: random.pick(&Reader::ALL),
            hang: match kind {
                Kind::RevokedClient => Hang::Cached,
                _ => random.pick(&[Hang::Cached, Hang::Uncached, Hang::Uncached]),
            },
            unreadable: match kind {
                Kind::DamagedSnapshot => random.chance(5_000),
                _ => kind == Kind::BadSector,
            },
            rate,
            queue: Duration::from_millis(random.pick(&[20, 50, 100])),
            missed,
            partitions,
        }
    }

    /// Changes the settings of the brokers, before their first start.
    pub(crate) fn configure(&self, world: &mut World) {
        if self.kind == Kind::RevokedClient {
            for broker in &mut world.brokers {
                broker.limit_silence(SILENCE_MAX);
            }
        }
    }
}

/// Makes the workload light, and gives every partition a majority without the victim.
pub(crate) fn prepare(plan: &mut Plan) {
    plan.replicas = 3;
    plan.spares = 0;
    plan.tasks = &[];
    plan.flushed = true;
    plan.producers = 2;
    plan.pace = 200;
    // With two zones, one has two replicas of each partition.
    if plan.zones > 0 {
        plan.zones = 3;
    }
    // The replicas come from a fourth broker.
    if Kind::of(plan.seed) == Kind::SlowMove {
        plan.brokers = plan.brokers.max(4);
        plan.zones = 0;
    }
}
