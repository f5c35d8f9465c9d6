//! What the seed chooses for a history in which all replicas have the same fault.

use std::time::Duration;

use crate::device::{Defect, Failing};
use crate::random::Random;

/// After this time a fault counts as permanent: every automatic action has had time to end.
pub(super) const PERMANENT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Each replica has a bad sector in an older record.
    Sector(Defect),
    /// The disk that a replica moves to stores a wrong bit, and caches the right one.
    Miswrite,
    Fails(Failing),
    Hang,
    Slow,
    Full,
    Deleted(Files),
    /// The tables of message ids are deleted as soon as the new replica of a move has some.
    DeletedUnderLearner,
}

/// Files that are deleted on every broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Files {
    /// A closed segment, or a file of compacted records.
    OldRecords,
    ActiveSegment,
    /// The files of the replica whose names end like this.
    Named(&'static str),
    /// The state logs and the journal.
    State,
}

impl Fault {
    /// Whether the disks can still store records, and serve those in other files.
    pub(super) const fn leaves_brokers_working(self) -> bool {
        !matches!(self, Self::Fails(_) | Self::Hang | Self::Full)
    }

    /// Whether receipts depend on the deleted files, so that a broker has to restore them.
    pub(super) const fn deletes_written_files(self) -> bool {
        matches!(self, Self::Deleted(Files::ActiveSegment | Files::State))
    }
}

/// What happens during the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    /// A subscriber reads from the start, and a publisher repeats an old message id.
    Replay,
    Publish,
    Retention,
    Move,
}

/// Each fault with the activity that comes to it, and with its seconds.
const KINDS: [(Fault, &[Activity], u64); 21] = {
    use Activity::{Move, Publish, Replay, Retention};
    const STAYS: u64 = PERMANENT.as_secs();
    [
        (Fault::Sector(Defect::Unreadable), &[Replay], 15),
        (Fault::Deleted(Files::OldRecords), &[Replay], STAYS),
        (Fault::Miswrite, &[Move], STAYS),
        (Fault::Deleted(Files::ActiveSegment), &[], STAYS),
        (Fault::Deleted(Files::OldRecords), &[Retention], STAYS),
        (Fault::Fails(Failing::ReadsAndFlushes), &[], 6),
        (Fault::Sector(Defect::Unreadable), &[Move], STAYS),
        (Fault::Sector(Defect::WrongBit), &[Replay], STAYS),
        (Fault::Sector(Defect::HiddenBit), &[Move, Replay], STAYS),
        (Fault::Fails(Failing::Reads), &[Replay, Publish], 15),
        (Fault::Fails(Failing::ReadsAndFlushes), &[Publish], 15),
        (Fault::Hang, &[Replay, Publish], STAYS),
        (Fault::Slow, &[Replay, Publish], STAYS),
        (Fault::Full, &[Publish], STAYS),
        (Fault::Deleted(Files::Named(".ids")), &[Replay, Move], STAYS),
        (Fault::Deleted(Files::Named(".ckpt")), &[Move], STAYS),
        (Fault::Deleted(Files::Named(".idx")), &[Replay], STAYS),
        (Fault::Deleted(Files::Named(".keys")), &[Publish], STAYS),
        (Fault::Deleted(Files::Named("replica.json")), &[], STAYS),
        (Fault::Deleted(Files::State), &[], STAYS),
        (Fault::DeletedUnderLearner, &[Move], STAYS),
    ]
};

/// The log of the partition before the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Log {
    Whole,
    /// Retention has removed a segment, so a new replica needs a snapshot.
    Trimmed,
    Compacted,
}

#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) fault: Fault,
    pub(super) time: Duration,
    pub(super) activities: Vec<Activity>,
    pub(super) replicas: usize,
    pub(super) log: Log,
    /// Whether each replica loses other records.
    pub(super) scattered: bool,
}

impl Setup {
    /// The first seeds are the kinds as they are listed. Later ones vary the circumstances.
    pub(super) fn draw(seed: u64) -> Self {
        let (fault, activities, seconds) = KINDS[seed as usize % KINDS.len()];
        let mut setup = Self {
            fault,
            time: Duration::from_secs(seconds),
            activities: activities.to_vec(),
            replicas: match fault {
                Fault::Miswrite | Fault::DeletedUnderLearner => 1,
                _ => 3,
            },
            log: match (fault, activities) {
                // A rebuild then makes the leader read the missing entries.
                (Fault::Deleted(Files::OldRecords), [Activity::Replay]) => Log::Whole,
                _ => Log::Trimmed,
            },
            scattered: false,
        };
        if seed >= KINDS.len() as u64 {
            setup.vary(&mut Random::new(seed, "correlated"));
        }
        if fault == Fault::Deleted(Files::Named(".keys")) {
            setup.log = Log::Compacted;
        }
        // Compaction removes the closed segments with their indexes.
        if fault == Fault::Deleted(Files::Named(".idx")) && setup.log == Log::Compacted {
            setup.log = Log::Whole;
        }
        if setup.log == Log::Compacted {
            setup.activities.retain(|one| *one != Activity::Retention);
        }
        setup
    }

    fn vary(&mut self, random: &mut Random) {
        use Activity::{Move, Publish, Replay, Retention};
        self.replicas = random.pick(&[1, 2, 3, 3, 3, 3]);
        self.log = random.pick(&[Log::Whole, Log::Trimmed, Log::Trimmed, Log::Compacted]);
        self.scattered = random.chance(4_000);
        for activity in [Replay, Publish, Retention, Move] {
            if random.chance(3_500) && !self.activities.contains(&activity) {
                self.activities.push(activity);
            }
        }
        if !matches!(
            self.fault,
            Fault::Miswrite | Fault::Deleted(_) | Fault::DeletedUnderLearner
        ) {
            let passing = Duration::from_millis(random.within(1_000..30_000));
            self.time = random.pick(&[passing, PERMANENT]);
        }
    }
}
