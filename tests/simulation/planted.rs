//! Planted bugs, which prove that the simulator detects such bugs.
//!
//! They are edits of a copy of the source, so that the product does not contain them. One build
//! contains all of them; the environment variable `PLANTED` activates one.
//!
//! A seed or a scenario must pass without the bug and break a promise with it. `.ci/run nightly
//! hunt` prints how many seeds each bug took, and fails if 500 do not detect one. The ordinary
//! tests check only that each edit still finds its text.

mod atomic;
mod balancer;
mod groups;
mod lasting;
mod month;
mod spools;
mod tested;
mod topic_copies;
mod zones;

use std::fs;
use std::path::Path;
use std::process::Command;

pub(crate) use month::{MONTH, check_limits};
pub(crate) use tested::TESTED;

/// One bug.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Planted {
    pub(crate) name: &'static str,
    /// The file that is edited.
    pub(crate) file: &'static str,
    /// The correct text, which must occur exactly once.
    pub(crate) right: &'static str,
    /// The replacement, in which `PLANTED` is true if this bug is active.
    pub(crate) wrong: &'static str,
}

const FLUSH: &str = "broker/src/replication/io_scheduler/writes.rs";
const JOURNAL: &str = "storage/src/journal/mod.rs";
const READY: &str = "broker/src/replication/shard/ready.rs";
const RECEIVE: &str = "broker/src/replication/shard/receive.rs";
const PROPOSE: &str = "broker/src/replication/shard/propose.rs";
const MACHINE: &str = "broker/src/partition/machine.rs";
const RECOVERY: &str = "storage/src/log/recovery.rs";
const UNMARKED: &str = "storage/src/log/unmarked.rs";
const WINDOW: &str = "sdk/src/producer/window.rs";
const FEED: &str = "sdk/src/consumer/feed.rs";

const CORE: &[Planted] = &[
    // Entries are reported as durable without a flush.
    Planted {
        name: "ack-before-fsync",
        file: FLUSH,
        right: "writer.write(&job.entries, sync)",
        wrong: "writer.write(&job.entries, sync && !PLANTED)",
    },
    // The journal is not flushed.
    Planted {
        name: "journal-ack-before-fsync",
        file: "storage/src/journal/generation.rs",
        right: "self.writer.write(&entries, true)?;",
        wrong: "self.writer.write(&entries, !PLANTED)?;",
    },
    // A log is opened without the entries that only the journal has.
    Planted {
        name: "journal-not-replayed",
        file: JOURNAL,
        right: "copies: copies.as_deref().map(|copies| (identity, copies)),",
        wrong: "copies: copies.as_deref().filter(|_| !PLANTED).map(|copies| (identity, copies)),",
    },
    // A rotation does not flush the logs.
    Planted {
        name: "journal-removed-before-logs-are-flushed",
        file: "broker/src/replication/io_scheduler/shared_flush.rs",
        right: "for files in unflushed.iter().filter_map(Weak::upgrade) {",
        wrong: "for files in unflushed.iter().filter(|_| !PLANTED).filter_map(Weak::upgrade) {",
    },
    // Two edits of one name: either half of the repair is enough to keep the entries.
    // A new generation of the journal counts before its copies are durable, and a repeated copy
    // cuts off the later ones.
    Planted {
        name: "partial-copy-replaces-original",
        file: JOURNAL,
        right: "if copies.get(kept).is_some_and(|older| older.is_same(&copy)) {",
        wrong: "if !PLANTED && copies.get(kept).is_some_and(|older| older.is_same(&copy)) {",
    },
    Planted {
        name: "partial-copy-replaces-original",
        file: JOURNAL,
        right: "next.append(write)?;",
        wrong: "if PLANTED {
            *generations = newer;
            save(newer.into())?;
        }
        next.append(write)?;",
    },
    // Term and vote are not written to the state log.
    Planted {
        name: "vote-not-durable", file: "broker/src/replication/io_scheduler/mod.rs",
        right: "if let Some(hard) = job.hard {",
        wrong: "if let Some(hard) = job.hard.filter(|_| !PLANTED) {",
    },
    // Idle partitions do not notice that broker heartbeats have stopped.
    Planted {
        name: "silent-broker-keeps-idle-partitions",
        file: "broker/src/replication/shard/enrolled.rs",
        right: "        let now = self.now;
        let silence_max",
        wrong: "        if PLANTED {
            return;
        }
        let now = self.now;
        let silence_max",
    },
    // A write that found no space is reported as done.
    Planted {
        name: "full-disk-acked",
        file: FLUSH,
        right: "Err(WriteError::Temporary { path, source }) => {
                let mut queue",
        wrong: "Err(WriteError::Temporary { .. }) if PLANTED => {
                self.complete(Completion::Persisted { group, epoch, number });
                Ok(())
            }
            Err(WriteError::Temporary { path, source }) => {
                let mut queue",
    },
    // Votes and acknowledgements leave before they are durable.
    Planted {
        name: "promises-before-fsync",
        file: READY,
        right: "        if queued {",
        wrong: "        if queued && !PLANTED {",
    },
    // Subscribers get records that are durable on the leader only.
    Planted {
        name: "uncommitted-delivered",
        file: "broker/src/replication/shard/publish.rs",
        right: "let visible = self.committed().min(self.persisted_index());",
        wrong: "let visible = if PLANTED { self.persisted_index() } else {
            self.committed().min(self.persisted_index())
        };",
    },
    // A leader takes a heartbeat response as an acknowledgement of all entries.
    Planted {
        name: "commit-without-majority",
        file: RECEIVE,
        right: "        if let Some(message) = engine::inbound(message, entries) {",
        wrong: "        if let Some(mut message) = engine::inbound(message, entries) {
            if PLANTED
                && message.get_msg_type() == eraftpb::MessageType::MsgHeartbeatResponse
                && message.term == self.raw.raft.term
            {
                message.set_msg_type(eraftpb::MessageType::MsgAppendResponse);
                message.index = self.raw.raft.raft_log.last_index();
            }",
    },
    // Records get the wall clock, even if it went back.
    Planted {
        name: "time-moves-back",
        file: PROPOSE,
        right: "append_time: self.append_time(now, end.time),",
        wrong: "append_time: if PLANTED { now } else { self.append_time(now, end.time) },",
    },
    // A broker trusts its own clock against a majority.
    Planted {
        name: "clock-unchecked",
        file: "broker/src/clock/checked.rs",
        right: "        let origin = self.origin.load(Ordering::Relaxed);",
        wrong: "        if PLANTED {
            return self.machine.now_micros();
        }
        let origin = self.origin.load(Ordering::Relaxed);",
    },
    // Proposals that may be in the log are answered as refused.
    Planted {
        name: "unknown-said-refused",
        file: "broker/src/replication/shard/tickets.rs",
        right: "for (_, _, responder) in self.at_commit.drain(from..) {
            responder.settle(Err(GroupError::Unknown));",
        wrong: "for (_, _, responder) in self.at_commit.drain(from..) {
            responder.settle(Err(if PLANTED { GroupError::NotReady } else { GroupError::Unknown }));",
    },
    // A read is served without confirming the leader.
    Planted {
        name: "stale-reads",
        file: "broker/src/replication/shard/read_barrier.rs",
        right: "            None => self.reads.push(responder),",
        wrong: "            None if PLANTED => responder.settle(Ok(())),
            None => self.reads.push(responder),",
    },
    // A checkpoint lacks the deduplication state.
    Planted {
        name: "dedup-lost-in-checkpoint",
        file: MACHINE,
        right: "        let state = checkpoint::encode(&self.dedup, &cursors, &removed);",
        wrong: "        if PLANTED {
            return checkpoint::encode(&Dedup::new(self.rules.window), &cursors, &removed);
        }
        let state = checkpoint::encode(&self.dedup, &cursors, &removed);",
    },
    // Sequence numbers of producers are ignored.
    Planted {
        name: "sequence-unchecked",
        file: MACHINE,
        right: "        match self.dedup.check_sequence(&fingerprint) {",
        wrong: "        let judged = if PLANTED { SequenceVerdict::Fresh } else { self.dedup.check_sequence(&fingerprint) };
        match judged {",
    },
    // Message ids are ignored.
    Planted {
        name: "message-ids-unchecked",
        file: MACHINE,
        right: "        if draft.attributes().has_ids {",
        wrong: "        if draft.attributes().has_ids && !PLANTED {",
    },
    // A merged table of message ids points to the wrong pages.
    Planted {
        name: "merge-drops-ids",
        file: "storage/src/ids/merge.rs",
        right: "entry.saturating_add(self.pages_before)",
        wrong: "entry.saturating_add(if PLANTED { 0 } else { self.pages_before })",
    },
    // Message ids leave the memory before their table is durable.
    Planted {
        name: "ids-released-early",
        file: "broker/src/partition/dedup/filed.rs",
        right: "            self.adding = Some(end);",
        wrong: "            self.adding = Some(end);
            if PLANTED {
                window.release(end);
            }",
    },
    // A failed flush is retried and then trusted.
    Planted {
        name: "failed-fsync-repeated",
        file: "storage/src/log/active_file.rs",
        right: "            .sync_data()
            .map_err(|error| Fault::fatal(&self.path, error))",
        wrong: "            .sync_data()
            .or_else(|error| if PLANTED { self.file.sync_data() } else { Err(error) })
            .map_err(|error| Fault::fatal(&self.path, error))",
    },
    // Directories are not flushed after a rename.
    Planted {
        name: "names-not-flushed",
        file: "storage/src/file/replace.rs",
        right: "        sync_parent(storage, &self.path)?;",
        wrong: "        if !PLANTED {
            sync_parent(storage, &self.path)?;
        }",
    },
    // A file is renamed before its content is flushed.
    Planted {
        name: "file-named-before-flushed",
        file: "storage/src/file/replace.rs",
        right: "        self.file
            .sync_all()",
        wrong: "        if PLANTED {
            return Ok(());
        }
        self.file
            .sync_all()",
    },
    // Recovery ignores checksums.
    Planted {
        name: "checksums-ignored",
        file: RECOVERY,
        right: "Ok(_) if !crate::segment::batch_is_whole(batch) => {",
        wrong: "Ok(_) if !PLANTED && !crate::segment::batch_is_whole(batch) => {",
    },
    // Recovery does not cut off a torn write.
    Planted {
        name: "torn-tail-kept",
        file: UNMARKED,
        right: "        if has_tail {",
        wrong: "        if PLANTED {
            return Ok(());
        }
        if has_tail {",
    },
    // Votes are written but not flushed.
    Planted {
        name: "votes-flushed-later",
        file: "storage/src/state_log/mod.rs",
        right: "            .and_then(|()| if sync { self.flush() } else { Ok(()) });",
        wrong: "            .and_then(|()| if sync && !PLANTED { self.flush() } else { Ok(()) });",
    },
    // A replica that may have lost records votes.
    Planted {
        name: "forgetful-replica-votes",
        file: "broker/src/replication/volumes.rs",
        right: "if volume.may_have_lost && !spec.release {",
        wrong: "if volume.may_have_lost && !spec.release && !PLANTED {",
    },
    // The client sends an unanswered batch again with new sequence numbers.
    Planted {
        name: "resent-under-new-numbers",
        file: WINDOW,
        right: "        let batch = self.batches.get_mut(self.cursor)?;
        if batch.doubt == Doubt::None {",
        wrong: "        if PLANTED && self.cursor == 0 {
            let producer = ProducerGranted { epoch: ProducerEpoch::new(self.producer.epoch.get() + 1), ..self.producer };
            self.renew(producer).ok()?;
        }
        let batch = self.batches.get_mut(self.cursor)?;
        if batch.doubt == Doubt::None {",
    },
    // The client reports an unknown outcome as not applied.
    Planted {
        name: "unknown-taken-for-refused",
        file: "sdk/src/producer/lane.rs",
        right: "            let error = maybe_stored(late(\"the broker did not answer\").at(&self.destination));",
        wrong: "            let error = match PLANTED {
                true => late(\"the broker did not answer\").with_outcome(Outcome::NotApplied),
                false => maybe_stored(late(\"the broker did not answer\")),
            };",
    },
    // A subscription resumes one record too far.
    Planted {
        name: "one-skipped-on-resuming",
        file: FEED,
        right: "Some(next) => StartPosition::from(WireStart::Offset(next)),",
        wrong: "Some(next) if PLANTED => {
                StartPosition::from(WireStart::Offset(Offset::new(next.get() + 1)))
            }
            Some(next) => StartPosition::from(WireStart::Offset(next)),",
    },
    // A change is appended although the key has a newer message than expected.
    Planted {
        name: "newest-unchecked",
        file: "broker/src/partition/condition.rs",
        right: "        if found == newest.expected {",
        wrong: "        if PLANTED || found == newest.expected {",
    },
    // The check misses messages that arrived while it searched for the newest one.
    Planted {
        name: "recent-keys-ignored",
        file: "broker/src/partition/condition.rs",
        right: "            Ok(later) => later.unwrap_or(newest.found),",
        wrong: "            Ok(later) => later.filter(|_| !PLANTED).unwrap_or(newest.found),",
    },
    // Compaction keeps an older message of a key.
    Planted {
        name: "older-record-kept",
        file: "storage/src/compacted/key_merge.rs",
        right: "            self.merged.newest = next.entry;",
        wrong: "            if !PLANTED {
                self.merged.newest = next.entry;
            }",
    },
    // An ordered subscription does not mark late messages.
    Planted {
        name: "late-unmarked",
        file: "sdk/src/consumer/order.rs",
        right: "let late = self.last.is_some_and(|last| place < last);",
        wrong: "let late = !PLANTED && self.last.is_some_and(|last| place < last);",
    },
    // An ordered subscription marks every message as late.
    Planted {
        name: "all-marked-late",
        file: "sdk/src/consumer/partition_reader.rs",
        right: "reader.late = self.late;",
        wrong: "reader.late = PLANTED || self.late;",
    },
    // Compaction removes a tombstone too early.
    Planted {
        name: "deletion-dropped-early",
        file: "storage/src/compaction/pass.rs",
        right: "newest.deleted && newest.offset < self.order.drop_below {",
        wrong: "newest.deleted && (PLANTED || newest.offset < self.order.drop_below) {",
    },
];

pub(crate) fn all() -> impl Iterator<Item = &'static Planted> {
    let tested = TESTED.iter().map(|one| &one.bug);
    let of_the_month = MONTH.iter().map(|one| &one.bug);
    simulated().chain(tested).chain(of_the_month)
}

/// The bugs that simulated histories detect.
pub(crate) fn simulated() -> impl Iterator<Item = &'static Planted> {
    CORE.iter()
        .chain(atomic::ALL)
        .chain(balancer::ALL)
        .chain(groups::ALL)
        .chain(lasting::ALL)
        .chain(spools::ALL)
        .chain(zones::ALL)
        .chain(topic_copies::ALL)
}

/// The function that the edits call; it is added to the crate on which all others depend.
const SWITCH: &str = "
extern crate self as quorate_protocol;

/// Whether this bug is active.
pub fn planted(name: &str) -> bool {
    static CHOSEN: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    let chosen = CHOSEN.get_or_init(|| std::env::var(\"PLANTED\").ok());
    chosen.as_deref() == Some(name)
}
";

/// Copies the source of the workspace into a directory and applies all edits.
pub(crate) fn plant(dir: &Path) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let listed = Command::new("git")
        .args([
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ])
        .current_dir(root)
        .output();
    let listed = String::from_utf8(listed.unwrap().stdout).unwrap();
    for file in listed.split_terminator('\0') {
        let to = dir.join(file);
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(root.join(file), to).unwrap();
    }
    for one in all() {
        let file = dir.join(one.file);
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, one.edit(&text).unwrap()).unwrap();
    }
    let file = dir.join("protocol/src/lib.rs");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text + SWITCH).unwrap();
}

/// Checks that every edit fits the current source.
pub(crate) fn check() -> Result<(), String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    for one in all() {
        one.edit(&fs::read_to_string(root.join(one.file)).unwrap())?;
    }
    Ok(())
}

impl Planted {
    fn edit(&self, text: &str) -> Result<String, String> {
        let Self { name, file, .. } = self;
        match text.matches(self.right).count() {
            1 => {
                let condition = format!("::quorate_protocol::planted({name:?})");
                let wrong = self.wrong.replace("PLANTED", &condition);
                Ok(text.replace(self.right, &wrong))
            }
            found => Err(format!(
                "{name}: its text occurs {found} times in {file}, not once"
            )),
        }
    }
}

/// The scenario that detects a bug, if random faults do not.
pub(crate) fn scenario_of(name: &str) -> Option<&'static str> {
    match name {
        "clock-unchecked" => Some("yugabyte-31160"),
        "silent-broker-keeps-idle-partitions" => Some("many-elections"),
        "full-disk-acked" => Some("redpanda-3036"),
        _ if name.starts_with("new-replica-") => Some("damaged-moves"),
        _ if name.starts_with("atomic-") => Some("atomic-batches"),
        _ if name.starts_with("balancer-") => Some("lost-broker"),
        _ if name.starts_with("journal-") => Some("journal-power-cuts"),
        _ => None,
    }
}
