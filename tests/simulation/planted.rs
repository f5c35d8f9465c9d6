//! Planted bugs, which prove that the simulator detects such bugs.
//!
//! They are edits of a copy of the source, so that the product does not contain them. One build
//! contains all of them; the environment variable `PLANTED` activates one.

mod balancer;
mod groups;
mod lasting;
mod spools;
mod tested;
mod topic_copies;
mod zones;

use std::fs;
use std::path::Path;
use std::process::Command;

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

const FLUSH: &str = "broker/src/replication/io_scheduler/mod.rs";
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
    Planted {
        name: "ack-before-fsync",
        file: FLUSH,
        right: "writer.write(&job.entries, sync)",
        wrong: "writer.write(&job.entries, sync && !PLANTED)",
    },
    Planted {
        name: "journal-ack-before-fsync",
        file: "storage/src/journal/generation.rs",
        right: "self.writer.write(&entries, true)?;",
        wrong: "self.writer.write(&entries, !PLANTED)?;",
    },
    Planted {
        name: "journal-not-replayed",
        file: JOURNAL,
        right: "copies: copies.as_deref().map(|copies| (identity, copies)),",
        wrong: "copies: copies.as_deref().filter(|_| !PLANTED).map(|copies| (identity, copies)),",
    },
    Planted {
        name: "journal-removed-before-logs-are-flushed",
        file: "broker/src/replication/io_scheduler/shared_flush.rs",
        right: "for files in unflushed.iter().filter_map(Weak::upgrade) {",
        wrong: "for files in unflushed.iter().filter(|_| !PLANTED).filter_map(Weak::upgrade) {",
    },
    // Two edits of one name: either half of the repair is enough to keep the entries.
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
    Planted {
        name: "vote-not-durable",
        file: FLUSH,
        right: "if let Some(hard) = job.hard {",
        wrong: "if let Some(hard) = job.hard.filter(|_| !PLANTED) {",
    },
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
    Planted {
        name: "promises-before-fsync",
        file: READY,
        right: "        if queued {",
        wrong: "        if queued && !PLANTED {",
    },
    Planted {
        name: "uncommitted-delivered",
        file: "broker/src/replication/shard/publish.rs",
        right: "let visible = self.committed().min(self.persisted_index());",
        wrong: "let visible = if PLANTED { self.persisted_index() } else {
            self.committed().min(self.persisted_index())
        };",
    },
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
    Planted {
        name: "time-moves-back",
        file: PROPOSE,
        right: "append_time: self.append_time(now, end.time),",
        wrong: "append_time: if PLANTED { now } else { self.append_time(now, end.time) },",
    },
    Planted {
        name: "clock-unchecked",
        file: "broker/src/clock/checked.rs",
        right: "        let origin = self.origin.load(Ordering::Relaxed);",
        wrong: "        if PLANTED {
            return self.machine.now_micros();
        }
        let origin = self.origin.load(Ordering::Relaxed);",
    },
    Planted {
        name: "unknown-said-refused",
        file: "broker/src/replication/shard/tickets.rs",
        right: "for (_, _, responder) in self.at_commit.drain(from..) {
            responder.settle(Err(GroupError::Unknown));",
        wrong: "for (_, _, responder) in self.at_commit.drain(from..) {
            responder.settle(Err(if PLANTED { GroupError::NotReady } else { GroupError::Unknown }));",
    },
    Planted {
        name: "stale-reads",
        file: "broker/src/replication/shard/read_barrier.rs",
        right: "            None => self.reads.push(responder),",
        wrong: "            None if PLANTED => responder.settle(Ok(())),
            None => self.reads.push(responder),",
    },
    Planted {
        name: "dedup-lost-in-checkpoint",
        file: MACHINE,
        right: "        let state = checkpoint::encode(&self.dedup, &cursors, &removed);",
        wrong: "        if PLANTED {
            return checkpoint::encode(&Dedup::new(self.rules.window), &cursors, &removed);
        }
        let state = checkpoint::encode(&self.dedup, &cursors, &removed);",
    },
    Planted {
        name: "duplicate-acked-early",
        file: MACHINE,
        right: "                if early {",
        wrong: "                if early || PLANTED {",
    },
    Planted {
        name: "dedup-outlives-leadership",
        file: MACHINE,
        right: "        if role != RaftRole::Leader || !ready {",
        wrong: "        if (role != RaftRole::Leader || !ready) && !PLANTED {",
    },
    Planted {
        name: "sequence-unchecked",
        file: MACHINE,
        right: "        match self.dedup.check_sequence(&fingerprint) {",
        wrong: "        let judged = if PLANTED { SequenceVerdict::Fresh } else { self.dedup.check_sequence(&fingerprint) };
        match judged {",
    },
    Planted {
        name: "message-ids-unchecked",
        file: MACHINE,
        right: "        if draft.attributes().has_ids {",
        wrong: "        if draft.attributes().has_ids && !PLANTED {",
    },
    Planted {
        name: "merge-drops-ids",
        file: "storage/src/ids/merge.rs",
        right: "entry.saturating_add(self.pages_before)",
        wrong: "entry.saturating_add(if PLANTED { 0 } else { self.pages_before })",
    },
    Planted {
        name: "ids-released-early",
        file: "broker/src/partition/dedup/filed.rs",
        right: "            self.adding = Some(end);",
        wrong: "            self.adding = Some(end);
            if PLANTED {
                window.release(end);
            }",
    },
    Planted {
        name: "failed-fsync-repeated",
        file: "storage/src/log/active_file.rs",
        right: "            .sync_data()
            .map_err(|error| Fault::fatal(&self.path, error))",
        wrong: "            .sync_data()
            .or_else(|error| if PLANTED { self.file.sync_data() } else { Err(error) })
            .map_err(|error| Fault::fatal(&self.path, error))",
    },
    Planted {
        name: "names-not-flushed",
        file: "storage/src/file/replace.rs",
        right: "        sync_parent(storage, &self.path)?;",
        wrong: "        if !PLANTED {
            sync_parent(storage, &self.path)?;
        }",
    },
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
    Planted {
        name: "checksums-ignored",
        file: RECOVERY,
        right: "Ok(_) if !crate::segment::batch_is_whole(batch) => {",
        wrong: "Ok(_) if !PLANTED && !crate::segment::batch_is_whole(batch) => {",
    },
    Planted {
        name: "torn-tail-kept",
        file: UNMARKED,
        right: "        if has_tail {",
        wrong: "        if PLANTED {
            return Ok(());
        }
        if has_tail {",
    },
    Planted {
        name: "votes-flushed-later",
        file: "storage/src/state_log/mod.rs",
        right: "            .and_then(|()| if sync { self.flush() } else { Ok(()) });",
        wrong: "            .and_then(|()| if sync && !PLANTED { self.flush() } else { Ok(()) });",
    },
    Planted {
        name: "forgetful-replica-votes",
        file: "broker/src/replication/volumes.rs",
        right: "if volume.may_have_lost && !spec.release {",
        wrong: "if volume.may_have_lost && !spec.release && !PLANTED {",
    },
    Planted {
        name: "resent-under-new-numbers",
        file: WINDOW,
        right: "        let batch = self.batches.get_mut(self.cursor)?;
        batch.maybe_applied = true;",
        wrong: "        if PLANTED && self.cursor == 0 {
            let producer = ProducerGranted { epoch: ProducerEpoch::new(self.producer.epoch.get() + 1), ..self.producer };
            self.renew(producer).ok()?;
        }
        let batch = self.batches.get_mut(self.cursor)?;
        batch.maybe_applied = true;",
    },
    Planted {
        name: "unknown-taken-for-refused",
        file: "sdk/src/producer/lane.rs",
        right: "            let error = maybe_stored(late(\"the broker did not answer\"));",
        wrong: "            let error = match PLANTED {
                true => late(\"the broker did not answer\").with_outcome(Outcome::NotApplied),
                false => maybe_stored(late(\"the broker did not answer\")),
            };",
    },
    Planted {
        name: "one-skipped-on-resuming",
        file: FEED,
        right: "Some(next) => StartPosition::from(WireStart::Offset(next)),",
        wrong: "Some(next) if PLANTED => {
                StartPosition::from(WireStart::Offset(Offset::new(next.get() + 1)))
            }
            Some(next) => StartPosition::from(WireStart::Offset(next)),",
    },
    Planted {
        name: "newest-unchecked",
        file: "broker/src/partition/condition.rs",
        right: "        if found == newest.expected {",
        wrong: "        if PLANTED || found == newest.expected {",
    },
    Planted {
        name: "recent-keys-ignored",
        file: "broker/src/partition/condition.rs",
        right: "            Ok(later) => later.unwrap_or(newest.found),",
        wrong: "            Ok(later) => later.filter(|_| !PLANTED).unwrap_or(newest.found),",
    },
    Planted {
        name: "older-record-kept",
        file: "storage/src/compacted/key_merge.rs",
        right: "            self.merged.newest = next.entry;",
        wrong: "            if !PLANTED {
                self.merged.newest = next.entry;
            }",
    },
    Planted {
        name: "late-unmarked",
        file: "sdk/src/consumer/order.rs",
        right: "let late = self.last.is_some_and(|last| place < last);",
        wrong: "let late = !PLANTED && self.last.is_some_and(|last| place < last);",
    },
    Planted {
        name: "all-marked-late",
        file: "sdk/src/consumer/partition_reader.rs",
        right: "reader.late = self.late;",
        wrong: "reader.late = PLANTED || self.late;",
    },
    Planted {
        name: "deletion-dropped-early",
        file: "storage/src/compaction/pass.rs",
        right: "newest.deleted && newest.offset < self.order.drop_below {",
        wrong: "newest.deleted && (PLANTED || newest.offset < self.order.drop_below) {",
    },
];

pub(crate) fn all() -> impl Iterator<Item = &'static Planted> {
    simulated().chain(TESTED.iter().map(|tested| &tested.bug))
}

/// The bugs that simulated histories detect.
pub(crate) fn simulated() -> impl Iterator<Item = &'static Planted> {
    CORE.iter()
        .chain(balancer::ALL)
        .chain(groups::ALL)
        .chain(lasting::ALL)
        .chain(spools::ALL)
        .chain(zones::ALL)
        .chain(topic_copies::ALL)
}

/// The function that the edits call; it is added to the crate on which all others depend.
const SWITCH: &str = "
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
        _ if name.starts_with("balancer-") => Some("lost-broker"),
        _ if name.starts_with("journal-") => Some("journal-power-cuts"),
        _ => None,
    }
}
