//! Decides which replicas the scrubber reads next, and remembers that across restarts. No I/O.
//!
//! The file has a line for each replica: its id, when it was last read to the end (Unix seconds),
//! and the file at which an unfinished read continues. `-` stands for none. The file is a hint: a
//! replica without a valid line is read at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_protocol::ReplicaId;

/// The name of the file in the data directory.
pub(super) const SCHEDULE_FILE: &str = "scrubbed";
/// A replica rests for so many times as long as reading all replicas takes.
const REST_FACTOR: u64 = 10;
const REST_MIN: Duration = Duration::from_secs(3_600);
const REST_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// A pass saves its progress at the next file after so many bytes. So a broker with less data
/// writes nothing, and reads all of it after each start.
const SAVE_AFTER_BYTES: u64 = 128 << 20;
const NONE: &str = "-";

/// The time between two reads of a replica, on a broker that stores so many bytes.
pub(super) fn rest_time(stored_bytes: u64, bytes_per_second: usize) -> Duration {
    let pass_seconds = stored_bytes / bytes_per_second as u64;
    Duration::from_secs(pass_seconds * REST_FACTOR).clamp(REST_MIN, REST_MAX)
}

/// How far one replica is scrubbed.
#[derive(Debug, Default)]
pub(super) struct ScrubProgress {
    pub(super) finished_at: Option<Duration>,
    pub(super) next_file: Option<String>,
    /// A restart forgets the mark of damage, so it must forget this progress too.
    pub(super) has_failed: bool,
}

/// The progress of all replicas. Times count from the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct ScrubSchedule {
    replicas: BTreeMap<ReplicaId, ScrubProgress>,
    unsaved_bytes: u64,
    /// The replicas that are unfinished according to the file.
    saved_unfinished: BTreeSet<ReplicaId>,
}

impl ScrubSchedule {
    /// Ignores times after `now`, which a wrong clock has written.
    pub(super) fn decode(text: &str, now: Duration) -> Self {
        let lines = text.lines().filter_map(decode_line);
        let mut schedule = Self {
            replicas: lines
                .filter(|(_, progress)| progress.finished_at <= Some(now))
                .collect(),
            ..Self::default()
        };
        schedule.note_saved();
        schedule
    }

    /// Returns those of the `open` replicas that are due: an unfinished one first, then those that
    /// have waited longest. Forgets all that are not open.
    pub(super) fn begin_pass(
        &mut self,
        open: &BTreeSet<ReplicaId>,
        rest: Duration,
        now: Duration,
    ) -> Vec<ReplicaId> {
        self.unsaved_bytes = 0;
        self.replicas.retain(|replica, _| open.contains(replica));

        let mut due = Vec::new();
        for replica in open {
            let progress = self.progress(*replica);
            let is_unfinished = progress.next_file.is_some();
            if is_unfinished || progress.finished_at.is_none_or(|at| at + rest <= now) {
                due.push((!is_unfinished, progress.finished_at, *replica));
            }
        }
        due.sort_unstable();
        due.into_iter().map(|(.., replica)| replica).collect()
    }

    /// When to begin the next pass. The rest gets shorter if data is deleted meanwhile.
    pub(super) fn next_pass(&self, rest: Duration, now: Duration) -> Duration {
        let finished = self
            .replicas
            .values()
            .filter_map(|progress| progress.finished_at);
        finished.map(|at| at + rest).fold(now + REST_MIN, Ord::min)
    }

    pub(super) fn progress(&mut self, replica: ReplicaId) -> &mut ScrubProgress {
        self.replicas.entry(replica).or_default()
    }

    pub(super) const fn count_read(&mut self, bytes: u64) {
        self.unsaved_bytes += bytes;
    }

    pub(super) fn finish(&mut self, replica: ReplicaId, now: Duration) {
        let progress = self.progress(replica);
        progress.finished_at = Some(now);
        progress.next_file = None;

        // Otherwise each start would finish the same read again, and begin the rest anew.
        if self.saved_unfinished.contains(&replica) {
            self.unsaved_bytes = SAVE_AFTER_BYTES;
        }
    }

    /// The text of the file, if it is time to save it.
    pub(super) fn take_unsaved(&mut self) -> Option<String> {
        if self.unsaved_bytes < SAVE_AFTER_BYTES {
            return None;
        }
        self.note_saved();

        let intact = self
            .replicas
            .iter()
            .filter(|(_, progress)| !progress.has_failed);
        Some(
            intact
                .map(|(replica, progress)| encode_line(*replica, progress))
                .collect(),
        )
    }

    fn note_saved(&mut self) {
        let unfinished = self
            .replicas
            .iter()
            .filter(|(_, progress)| progress.next_file.is_some());
        self.saved_unfinished = unfinished.map(|(replica, _)| *replica).collect();
        self.unsaved_bytes = 0;
    }
}

fn encode_line(replica: ReplicaId, progress: &ScrubProgress) -> String {
    let seconds = progress.finished_at.map(|at| at.as_secs().to_string());
    let seconds = seconds.as_deref().unwrap_or(NONE);
    let next_file = progress.next_file.as_deref().unwrap_or(NONE);
    format!("{} {seconds} {next_file}\n", replica.get())
}

fn decode_line(line: &str) -> Option<(ReplicaId, ScrubProgress)> {
    let mut fields = line.split(' ');
    let replica = ReplicaId::new(fields.next()?.parse().ok()?);
    let seconds = fields.next()?.parse().ok();
    let next_file = fields.next()?;

    let progress = ScrubProgress {
        finished_at: seconds.map(Duration::from_secs),
        next_file: (next_file != NONE).then(|| next_file.to_owned()),
        has_failed: false,
    };
    Some((replica, progress))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: ReplicaId = ReplicaId::new(1);
    const B: ReplicaId = ReplicaId::new(2);
    const C: ReplicaId = ReplicaId::new(3);
    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const SECOND: Duration = Duration::from_secs(1);

    fn restarted(mut schedule: ScrubSchedule) -> ScrubSchedule {
        schedule.count_read(SAVE_AFTER_BYTES);
        ScrubSchedule::decode(&schedule.take_unsaved().unwrap(), NOW)
    }

    fn due(schedule: &mut ScrubSchedule, now: Duration) -> Vec<ReplicaId> {
        schedule.begin_pass(&[A, B, C].into(), REST_MAX, now)
    }

    #[test]
    fn rest_grows_with_the_data_from_an_hour_to_a_week() {
        let hours = [0, 225, 2_000].map(|gib| rest_time(gib << 30, 32 << 20).as_secs() / 3_600);
        assert_eq!(hours, [1, 20, 168]);
    }

    #[test]
    fn restart_keeps_the_rest_and_the_unfinished_replica() {
        let mut schedule = ScrubSchedule::default();
        schedule.finish(A, NOW);
        schedule.progress(C).next_file = Some("7.seg".to_owned());

        let mut schedule = restarted(schedule);
        let rested = NOW + REST_MAX;
        assert_eq!(schedule.progress(C).next_file.as_deref(), Some("7.seg"));
        assert_eq!(due(&mut schedule, rested - SECOND), [C, B]);
        assert_eq!(due(&mut schedule, rested), [C, B, A]);
        assert_eq!(schedule.next_pass(REST_MAX, NOW), NOW + REST_MIN);
        assert_eq!(schedule.next_pass(REST_MAX, rested - SECOND), rested);
    }

    #[test]
    fn damage_or_a_wrong_clock_gives_no_rest_after_a_restart() {
        let mut schedule = ScrubSchedule::default();
        schedule.finish(A, NOW + SECOND);
        schedule.finish(B, NOW);
        schedule.finish(C, NOW);
        schedule.progress(C).has_failed = true;
        assert_eq!(due(&mut restarted(schedule), NOW), [A, C]);

        let garbled = format!("1 {} -\n2 x -\n3\n\0", u64::MAX);
        assert_eq!(
            due(&mut ScrubSchedule::decode(&garbled, NOW), NOW),
            [A, B, C]
        );
    }

    #[test]
    fn end_of_a_resumed_read_is_saved_at_once() {
        let mut schedule = ScrubSchedule::decode("1 - 7.seg", NOW);
        schedule.finish(A, NOW);
        assert_eq!(schedule.take_unsaved().unwrap(), "1 1800000000 -\n");
    }

    #[test]
    fn short_passes_save_nothing() {
        let mut schedule = ScrubSchedule::default();
        for _ in 0..2 {
            due(&mut schedule, NOW);
            schedule.count_read(SAVE_AFTER_BYTES - 1);
            assert_eq!(schedule.take_unsaved(), None);
        }
    }
}
