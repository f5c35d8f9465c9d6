//! The scrubber: slowly rereads the sealed segments, the compacted records with their keys, and the
//! message ids of all replicas, to find damage before they are needed. On request it also reads the
//! new replica of a move, before that replaces another one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{GroupId, LogIndex, Offset, RecordBatch, ReplicaId};
use quorate_storage::{
    IdCheck, IoPool, KeyCheck, LogReader, ReadError, ReadMode, ReadOutcome, Storage,
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::partition::handle::Partition;
use crate::partition::registry::Registry;

/// Bytes read in one step.
const STEP_BYTES: usize = 1 << 20;
/// Interval between searches for replicas to read.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum time between two reads of the same replica.
const REPEAT_AFTER: Duration = Duration::from_secs(3_600);
/// Attempts to read one place, before the scrubber continues behind it.
const ATTEMPTS_MAX: u32 = 3;
/// The pause after a failed attempt. It is so long that the next failure counts as damage.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Keeps to the scrub rate, and leaves out the active segment.
    Regular,
    /// Reads everything without pauses, because a move waits for it.
    NewReplica,
}

/// A place in the files of a replica, in the order in which they are read. Ranges are half-open.
#[derive(Debug, Clone, Copy)]
enum Place {
    Compacted { next: Offset, end: Offset },
    Keys,
    Ids,
    Entries { next: LogIndex, end: LogIndex },
}

/// The work that remains at a [`Place`].
enum Remaining {
    Compacted { next: Offset, end: Offset },
    Keys(Box<KeyCheck>),
    Ids(IdCheck),
    Entries { next: LogIndex, end: LogIndex },
}

impl Place {
    fn all(log: &LogReader, pass: Pass) -> [Self; 4] {
        let mut segments = log.segments().into_iter();
        let last = segments.rfind(|segment| segment.sealed || pass == Pass::NewReplica);
        let compacted = Self::Compacted {
            next: log.log_start(),
            end: log.compacted_until(),
        };
        let entries = Self::Entries {
            next: log.first_index(),
            end: last.map_or(LogIndex::ZERO, |segment| segment.last_index.next()),
        };
        [compacted, Self::Keys, Self::Ids, entries]
    }

    /// The work from here on, without the records that were removed meanwhile.
    fn remaining(self, log: &LogReader) -> Option<Remaining> {
        match self {
            Self::Compacted { next, end } => {
                let next = next.max(log.log_start());
                (next < end).then_some(Remaining::Compacted { next, end })
            }
            Self::Keys => log.check_keys().map(Box::new).map(Remaining::Keys),
            Self::Ids => {
                let tables = log.ids().tables();
                (tables.count() > 0).then(|| Remaining::Ids(tables.check()))
            }
            Self::Entries { next, end } => {
                let next = next.max(log.first_index());
                (next < end).then_some(Remaining::Entries { next, end })
            }
        }
    }

    /// The segment after the one with this place, if it is in a segment.
    fn next_segment(self, log: &LogReader) -> Option<Self> {
        let Self::Entries { next, end } = self else {
            return None;
        };
        let mut bases = log.segments().into_iter().map(|one| one.base_index);
        let next = bases.find(|base| *base > next)?;
        Some(Self::Entries { next, end })
    }
}

impl Remaining {
    /// Where this work begins again after an error.
    const fn place(&self) -> Place {
        match *self {
            Self::Compacted { next, end } => Place::Compacted { next, end },
            Self::Keys(_) => Place::Keys,
            Self::Ids(_) => Place::Ids,
            Self::Entries { next, end } => Place::Entries { next, end },
        }
    }

    /// Reads and verifies up to [`STEP_BYTES`]. Blocks on disk I/O.
    fn step(self, log: &LogReader) -> Result<Option<Self>, ReadError> {
        Ok(match self {
            Self::Compacted { next, end } => {
                let ReadOutcome::Batches(batches) =
                    log.read(next, end, STEP_BYTES, ReadMode::Blocking)?
                else {
                    unreachable!("a blocking read has a result");
                };
                let next = batches.last().map_or(end, RecordBatch::next_offset);
                Place::Compacted { next, end }.remaining(log)
            }
            Self::Keys(check) => check.step()?.map(Box::new).map(Self::Keys),
            Self::Ids(check) => check.step()?.map(Self::Ids),
            Self::Entries { next, end } => {
                let entries = log.entries(next, end, STEP_BYTES)?;
                let next = entries.last().map_or(end, |last| last.index.next());
                Place::Entries { next, end }.remaining(log)
            }
        })
    }
}

impl Registry {
    /// Whether a new replica was read completely, and is intact. If it was not read yet, the
    /// scrubber does that now.
    pub(crate) fn check_copy(&self, group: GroupId, replica: ReplicaId) -> bool {
        let open = self.by_group(group);
        let Some(partition) = open.filter(|open| open.spec().replica == replica) else {
            return false;
        };
        if partition.health().needs_check() {
            self.worklists().unchecked.add(group);
            self.worklists().check_requested.notify_one();
            return false;
        }
        partition.health().is_good()
    }
}

/// The scrubber task.
pub(crate) struct Scrubber {
    pub(crate) registry: Registry,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Scrubber {
    pub(crate) async fn run(self, stop: CancellationToken) {
        // A move does not wait for the regular pass over another replica, which can take hours.
        let both = async { tokio::join!(self.read_regularly(), self.read_new_replicas()) };
        stop.run_until_cancelled(both).await;
    }

    /// Never returns.
    async fn read_new_replicas(&self) {
        let worklists = self.registry.worklists();
        loop {
            worklists.check_requested.notified().await;
            for partition in self.registry.of_groups(&worklists.unchecked.take()) {
                let health = partition.health();
                if health.needs_check() && self.read(&partition, Pass::NewReplica).await {
                    health.set_checked();
                }
            }
        }
    }

    /// Never returns.
    async fn read_regularly(&self) {
        let mut read: BTreeMap<GroupId, (ReplicaId, Duration)> = BTreeMap::new();
        // It also changes when a replica is published.
        let mut changes = self.registry.leadership_changes();
        let mut repeat_at = Duration::ZERO;
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            if !changes.has_changed().unwrap_or(true) && self.clock.monotonic() < repeat_at {
                continue;
            }
            changes.mark_unchanged();
            let partitions = self.registry.all();
            read.retain(|group, _| self.registry.by_group(*group).is_some());
            for partition in partitions {
                let group = partition.spec().group;
                let replica = partition.spec().replica;
                let now = self.clock.monotonic();
                let fresh = read.get(&group).is_some_and(|(known, at)| {
                    *known == replica && now.saturating_sub(*at) < REPEAT_AFTER
                });
                if fresh {
                    continue;
                }
                self.read(&partition, Pass::Regular).await;
                read.insert(group, (replica, now));
            }
            let oldest = read.values().map(|(_, at)| *at).min();
            repeat_at = oldest.unwrap_or_default() + REPEAT_AFTER;
        }
    }

    /// Reads the compacted records, their keys, the tables of message ids, and the segments of one
    /// replica. Returns whether it could read all of them.
    async fn read(&self, partition: &Partition, pass: Pass) -> bool {
        let log = partition.log();
        let mut is_complete = true;
        for place in Place::all(log, pass) {
            let mut remaining = place.remaining(log);
            let mut failures = 0;
            while let Some(work) = remaining {
                let place = work.place();
                let error = match self.step(partition, work).await {
                    None => return false,
                    Some(Ok(rest)) => {
                        // The checks of keys and ids begin again after an error.
                        if matches!(place, Place::Compacted { .. } | Place::Entries { .. }) {
                            failures = 0;
                        }
                        remaining = rest;
                        if pass == Pass::Regular {
                            tokio::time::sleep(step_pause(self.registry.scrub_rate())).await;
                        }
                        continue;
                    }
                    Some(Err(error)) => error,
                };
                failures += 1;
                if partition.health().note_read_error(&error) || failures == ATTEMPTS_MAX {
                    let partition = partition.spec().label();
                    tracing::warn!(partition, %error, "could not check stored records; continuing behind them");
                    is_complete = false;
                    failures = 0;
                    remaining = place.next_segment(log).and_then(|next| next.remaining(log));
                    continue;
                }
                // Otherwise retention or compaction has removed the file meanwhile.
                if matches!(error, ReadError::Io { .. }) {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                remaining = place.remaining(log);
            }
        }
        is_complete
    }

    /// Does one step on the background pool; `None` if the replica was deleted, or the broker
    /// stops.
    async fn step(
        &self,
        partition: &Partition,
        work: Remaining,
    ) -> Option<Result<Option<Remaining>, ReadError>> {
        let open = self.registry.by_group(partition.spec().group)?;
        if open.spec().replica != partition.spec().replica {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let log = partition.log().clone();
        // The scrubber may have been stopped.
        let read = move || drop(sender.send(work.step(&log)));
        self.storage.submit(IoPool::Background, Box::new(read));
        receiver.await.ok()
    }
}

/// The pause after each step that keeps the scrubber within a rate.
fn step_pause(bytes_per_second: usize) -> Duration {
    Duration::from_micros(STEP_BYTES as u64 * 1_000_000 / bytes_per_second as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_keep_to_the_rate() {
        let pauses = [1 << 20, 32 << 20, 1 << 30].map(|rate| step_pause(rate).as_micros());
        assert_eq!(pauses, [1_000_000, 31_250, 976]);
    }
}
