//! Decides which replicas the scrubber reads next, and what a restart must not forget. No I/O.
//!
//! Each start reads every replica once, because the disk may have been repaired or exchanged. It
//! begins where the scrubber stood, so that a broker that restarts often reads everything too.
//!
//! The file has the line `REPLICA - FILE` for that position, and `REPLICA - - damaged` for each
//! replica with confirmed damage. A stored file may have a time in the second field.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::ReplicaId;

/// The name of the file in the data directory.
pub(super) const SCHEDULE_FILE: &str = "scrubbed";
/// A replica rests for so many times as long as reading all replicas takes.
const REST_FACTOR: u64 = 10;
const REST_MIN: Duration = Duration::from_secs(3_600);
const REST_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// A pass saves its position at the next file after so many bytes. So a broker with less data
/// writes nothing.
const SAVE_AFTER_BYTES: u64 = 128 << 20;

/// The time between two reads of a replica, on a broker that stores so many bytes.
pub(super) fn rest_time(stored_bytes: u64, bytes_per_second: usize) -> Duration {
    let pass_seconds = stored_bytes / bytes_per_second as u64;
    Duration::from_secs(pass_seconds * REST_FACTOR).clamp(REST_MIN, REST_MAX)
}

/// A replica that is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ScrubRead {
    pub(super) replica: ReplicaId,
    /// The file at which it begins, if it is not read whole.
    pub(super) from: Option<String>,
}

/// The progress of the scrubber, in monotonic time.
#[derive(Debug, Default)]
pub(super) struct ScrubSchedule {
    finished_at: BTreeMap<ReplicaId, Duration>,
    position: Option<(ReplicaId, String)>,
    damaged: BTreeSet<ReplicaId>,
    unsaved_bytes: u64,
    is_unsaved: bool,
}

impl ScrubSchedule {
    pub(super) fn decode(text: &str) -> Self {
        let mut schedule = Self::default();
        for line in text.lines() {
            let mut fields = line.split(' ');
            let replica = fields.next().and_then(|id| id.parse().ok());
            match (replica.map(ReplicaId::new), fields.nth(1), fields.next()) {
                (Some(replica), _, Some("damaged")) => {
                    schedule.damaged.insert(replica);
                }
                (Some(replica), Some(file), None) if file != "-" => {
                    schedule.position = Some((replica, file.to_owned()));
                }
                _ => {}
            }
        }
        schedule
    }

    /// Returns those of the `open` replicas that are due, in a circle that begins at the position.
    /// Forgets all that are not open.
    pub(super) fn begin_pass(
        &mut self,
        open: &BTreeSet<ReplicaId>,
        rest: Duration,
        now: Duration,
    ) -> Vec<ScrubRead> {
        self.unsaved_bytes = 0;
        self.finished_at.retain(|replica, _| open.contains(replica));
        self.damaged.retain(|replica| open.contains(replica));

        let is_due = |replica: &ReplicaId| {
            let finished_at = self.finished_at.get(replica);
            finished_at.is_none_or(|at| *at + rest <= now)
        };
        let whole = |replica| ScrubRead {
            replica,
            from: None,
        };
        let mut due: Vec<_> = open.iter().copied().filter(is_due).map(whole).collect();

        if let Some((replica, file)) = self.position.clone() {
            due.sort_by_key(|read| read.replica <= replica);
            if open.contains(&replica) && !self.was_read(replica) {
                let from = Some(file);
                due.insert(0, ScrubRead { replica, from });
            }
        }
        due
    }

    /// When to begin the next pass. The rest gets shorter if data is deleted meanwhile.
    pub(super) fn next_pass(&self, rest: Duration, now: Duration) -> Duration {
        let finished = self.finished_at.values();
        finished.map(|at| *at + rest).fold(now + REST_MIN, Ord::min)
    }

    /// Whether the whole replica was read since the start.
    pub(super) fn was_read(&self, replica: ReplicaId) -> bool {
        self.finished_at.contains_key(&replica)
    }

    pub(super) const fn count_read(&mut self, bytes: u64) {
        self.unsaved_bytes += bytes;
    }

    pub(super) fn begin_file(&mut self, replica: ReplicaId, file: &str) {
        self.position = Some((replica, file.to_owned()));
        self.is_unsaved |= self.unsaved_bytes >= SAVE_AFTER_BYTES;
    }

    pub(super) fn finish(&mut self, read: &ScrubRead, now: Duration) {
        if read.from.is_none() {
            self.finished_at.insert(read.replica, now);
        }
    }

    pub(super) fn is_damaged(&self, replica: ReplicaId) -> bool {
        self.damaged.contains(&replica)
    }

    pub(super) fn set_damaged(&mut self, replica: ReplicaId, is_damaged: bool) {
        self.is_unsaved |= if is_damaged {
            self.damaged.insert(replica)
        } else {
            self.damaged.remove(&replica)
        };
    }

    /// The text of the file, if it is time to save it.
    pub(super) fn unsaved(&self) -> Option<String> {
        let position = self.position.iter();
        let position = position.map(|(replica, file)| format!("{} - {file}\n", replica.get()));
        let damaged = self.damaged.iter();
        let damaged = damaged.map(|replica| format!("{} - - damaged\n", replica.get()));

        self.is_unsaved.then(|| position.chain(damaged).collect())
    }

    pub(super) const fn note_saved(&mut self) {
        self.is_unsaved = false;
        self.unsaved_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: ReplicaId = ReplicaId::new(1);
    const B: ReplicaId = ReplicaId::new(2);
    const C: ReplicaId = ReplicaId::new(3);
    const NOW: Duration = Duration::from_secs(100);
    const SECOND: Duration = Duration::from_secs(1);

    fn restarted(schedule: &ScrubSchedule) -> ScrubSchedule {
        ScrubSchedule::decode(&schedule.unsaved().unwrap())
    }

    /// Makes a pass, and returns what it has read.
    fn pass(schedule: &mut ScrubSchedule, now: Duration) -> Vec<String> {
        let reads = schedule.begin_pass(&[A, B, C].into(), REST_MAX, now);
        let finish = |read: ScrubRead| {
            schedule.finish(&read, now);
            format!("{}:{}", read.replica.get(), read.from.unwrap_or_default())
        };
        reads.into_iter().map(finish).collect()
    }

    #[test]
    fn rest_grows_with_the_data_from_an_hour_to_a_week() {
        let hours = [0, 225, 2_000].map(|gib| rest_time(gib << 30, 32 << 20).as_secs() / 3_600);
        assert_eq!(hours, [1, 20, 168]);
    }

    #[test]
    fn replica_is_due_when_it_has_rested() {
        let mut schedule = ScrubSchedule::default();
        let rested = NOW + REST_MAX;
        pass(&mut schedule, NOW);

        assert_eq!(schedule.next_pass(REST_MAX, NOW), NOW + REST_MIN);
        assert_eq!(schedule.next_pass(REST_MAX, rested - SECOND), rested);
        assert!(pass(&mut schedule, rested - SECOND).is_empty());
        assert_eq!(pass(&mut schedule, rested), ["1:", "2:", "3:"]);
    }

    #[test]
    fn restart_reads_everything_from_the_saved_position() {
        let mut schedule = ScrubSchedule::default();
        pass(&mut schedule, NOW);
        schedule.count_read(SAVE_AFTER_BYTES);
        schedule.begin_file(B, "7.seg");

        let of_0_7 = ScrubSchedule::decode("1 1800000000 -\n2 1800000000 7.seg\n3\nx - y\n\0");
        for mut schedule in [restarted(&schedule), of_0_7] {
            assert_eq!(pass(&mut schedule, NOW), ["2:7.seg", "3:", "1:", "2:"]);
            assert!(pass(&mut schedule, NOW).is_empty());
        }
    }

    #[test]
    fn damage_and_its_end_are_saved_at_once() {
        let mut schedule = ScrubSchedule::default();
        for is_damaged in [true, false] {
            schedule.set_damaged(C, is_damaged);
            schedule = restarted(&schedule);
            assert_eq!(schedule.is_damaged(C), is_damaged);

            schedule.set_damaged(C, is_damaged);
            assert_eq!(schedule.unsaved(), None);
        }
    }

    #[test]
    fn short_passes_save_nothing() {
        let mut schedule = ScrubSchedule::default();
        for _ in 0..2 {
            pass(&mut schedule, NOW);
            schedule.count_read(SAVE_AFTER_BYTES - 1);
            schedule.begin_file(A, "7.seg");
            assert_eq!(schedule.unsaved(), None);
        }
    }
}
