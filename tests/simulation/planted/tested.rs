//! Bugs that need a coincidence or a setting that simulated histories seldom have. One test detects
//! each of them.

use std::process::Command;

use crate::planted::Planted;

/// A bug, and the test that fails with it.
#[derive(Debug)]
pub(crate) struct TestedBug {
    pub(crate) test: &'static str,
    pub(crate) bug: Planted,
}

impl TestedBug {
    /// Whether the test passes without the bug and fails with it.
    pub(crate) fn is_noticed(&self) -> bool {
        let passes = |planted| {
            let mut cargo = Command::new(env!("CARGO"));
            cargo.args([
                "test",
                "--workspace",
                "--lib",
                "--test=broker",
                "--test=cluster",
                "--test=log",
            ]);
            let output = cargo.arg(self.test).env("PLANTED", planted).output();
            output.unwrap().status.success()
        };
        passes("nothing") && !passes(self.bug.name)
    }
}

pub(crate) const TESTED: &[TestedBug] = &[
    TestedBug {
        test: "enrolled_group_notices_each_fault_as_soon_as_an_idle_one",
        bug: Planted {
            name: "refused-follower-counts-as-heard",
            file: "broker/src/replication/shard/enrolled.rs",
            right: "let refused = reply.refused.iter();",
            wrong: "let refused = reply.refused.iter().filter(|_| !PLANTED);",
        },
    },
    TestedBug {
        test: "enrolled_group_notices_each_fault_as_soon_as_an_idle_one",
        bug: Planted {
            name: "lost-removal-goes-unnoticed",
            file: "broker/src/replication/shard/enrolled.rs",
            right: "matches: received.set.checksum == heartbeat.checksum,",
            wrong: "matches: PLANTED || received.set.checksum == heartbeat.checksum,",
        },
    },
    TestedBug {
        test: "replaced_entry_does_not_displace_its_successor",
        bug: Planted {
            name: "journal-restores-replaced-entry",
            file: "storage/src/journal/mod.rs",
            right: "copies.truncate(kept);",
            wrong: "copies.truncate(if PLANTED { usize::MAX } else { kept });",
        },
    },
    TestedBug {
        test: "two_crashes_in_the_recovery_of_the_journal_lose_nothing",
        bug: Planted {
            name: "journal-drops-unopened-log",
            file: "storage/src/journal/mod.rs",
            right: "for (replica, copies) in unrestored.iter() {",
            wrong: "for (replica, copies) in unrestored.iter().filter(|_| !PLANTED) {",
        },
    },
    TestedBug {
        test: "truncated_file_is_damage_only_below_the_durable_mark",
        bug: Planted {
            name: "damage-taken-for-a-tear",
            file: "storage/src/log/recovery.rs",
            right: "        if position < self.mark.length {",
            wrong: "        if position < self.mark.length && !PLANTED {",
        },
    },
    TestedBug {
        test: "bytes_lost_by_a_failed_flush_never_count_as_durable",
        bug: Planted {
            name: "page-cache-trusted",
            file: "storage/src/log/unmarked.rs",
            right: "has_all && device_has(bytes, at)",
            wrong: "has_all && (PLANTED || device_has(bytes, at))",
        },
    },
    TestedBug {
        test: "member_with_a_slow_clock_gives_up_before_its_broker",
        bug: Planted {
            name: "session-without-margin",
            file: "sdk/src/group/owned.rs",
            right: "session_time * 5 / 6",
            wrong: "session_time * (5 + u32::from(PLANTED)) / 6",
        },
    },
    TestedBug {
        test: "jobs_wait_when_leader_and_member_end_together",
        bug: Planted {
            name: "earlier-leader-not-awaited",
            file: "broker/src/consumer_groups/runtime/dispatcher/partitions.rs",
            right: "parts.election_max * 2",
            wrong: "parts.election_max * 2 * u32::from(!PLANTED)",
        },
    },
    TestedBug {
        test: "next_leader_gets_a_failure_before_a_claim_without_it",
        bug: Planted {
            name: "claim-before-failures",
            file: "sdk/src/group/progress/leases.rs",
            right: "self.number.filter(|_| self.failed.is_empty())?",
            wrong: "self.number.filter(|_| PLANTED || self.failed.is_empty())?",
        },
    },
    TestedBug {
        test: "answer_out_of_key_order_waits_when_its_member_closes",
        bug: Planted {
            name: "receipt-out-of-turn",
            file: "broker/src/consumer_groups/queue/answers.rs",
            right: "partition.may_answer(Offset::new(offset))",
            wrong: "PLANTED || partition.may_answer(Offset::new(offset))",
        },
    },
    TestedBug {
        test: "next_record_of_a_key_waits_until_the_log_has_the_ack",
        bug: Planted {
            name: "key-free-before-the-log",
            file: "broker/src/consumer_groups/queue/partition/mod.rs",
            right: "self.settling.insert(start, end);",
            wrong: "if PLANTED { self.free.finish(start, end) } else { self.settling.insert(start, end) }",
        },
    },
    TestedBug {
        test: "cursors_continue_from_a_checkpoint",
        bug: Planted {
            name: "attempts-lost-in-checkpoint",
            file: "broker/src/partition/cursors/cursor.rs",
            right: "writer.varint(u64::from(*attempts));",
            wrong: "writer.varint(if PLANTED { 0 } else { u64::from(*attempts) });",
        },
    },
    TestedBug {
        test: "second_record_waits_until_the_first_is_withdrawn",
        bug: Planted {
            name: "neighbours-counted",
            file: "sdk/src/group/crash_guard.rs",
            right: "if is_wanted && others == 0 &&",
            wrong: "if is_wanted && (PLANTED || others == 0) &&",
        },
    },
    TestedBug {
        test: "rejected_records_are_never_sent_as_done",
        bug: Planted {
            name: "rejected-sent-as-done",
            file: "sdk/src/group/progress.rs",
            right: "self.parked.insert(offset, offset.next());",
            wrong: "(if PLANTED { &mut self.settled } else { &mut self.parked }).insert(offset, offset.next());",
        },
    },
    TestedBug {
        test: "next_leader_knows_which_record_failed_and_when_it_is_due",
        bug: Planted {
            name: "delay-lost-with-the-leader",
            file: "broker/src/consumer_groups/queue/partition/failures.rs",
            right: "failure.delay.left(wall_start + now)",
            wrong: "failure.delay.left(wall_start + now) * u32::from(!PLANTED)",
        },
    },
    TestedBug {
        test: "recalled_partition_is_released_after_the_last_answer",
        bug: Planted {
            name: "released-while-handled",
            file: "sdk/src/group/progress/requests.rs",
            right: "release && self.delivered.is_empty()",
            wrong: "release && (PLANTED || self.delivered.is_empty())",
        },
    },
    TestedBug {
        test: "missing_dead_letter_topic_parks_the_job",
        bug: Planted {
            name: "dead-letter-without-receipt",
            file: "sdk/src/group/assigned/dead_letter.rs",
            right: "let answer = published.map_or_else(",
            wrong: "let answer = (if PLANTED { Ok(()) } else { published }).map_or_else(",
        },
    },
    TestedBug {
        test: "owner_changes_only_with_a_higher_generation",
        bug: Planted {
            name: "owner-with-equal-generation",
            file: "broker/src/partition/cursors/cursor.rs",
            right: "} else if generation == self.generation &&",
            wrong: "} else if PLANTED && generation == self.generation {
                self.owner = member;
            } else if generation == self.generation &&",
        },
    },
    TestedBug {
        test: "group_from_latest_gets_what_came_before_its_first_read",
        bug: Planted {
            name: "latest-at-first-read",
            file: "broker/src/consumer_groups/log/positions.rs",
            right: "GroupStart::Latest => Start::Time(",
            wrong: "GroupStart::Latest if PLANTED => Start::Latest, GroupStart::Latest => Start::Time(",
        },
    },
    TestedBug {
        test: "records_at_the_offsets_of_lost_ones_are_not_settled",
        bug: Planted {
            name: "positions-outlive-lost-records",
            file: "broker/src/partition/cursors/mod.rs",
            right: "cursor.truncate(from);",
            wrong: "if !PLANTED { cursor.truncate(from); }",
        },
    },
    TestedBug {
        test: "record_is_at_one_member_and_none_is_forgotten",
        bug: Planted {
            name: "lent-before-holder-is-stored",
            file: "broker/src/consumer_groups/queue/leasing.rs",
            right: "if partition.add_member(id, member.joining.session) {",
            wrong: "if partition.add_member(id, member.joining.session) {
                if let Some(leases) = partition.members.get_mut(&id).filter(|_| PLANTED) {
                    leases.stored = true;
                    self.assign(id, key);
                    self.changed.insert(key);
                    return false;
                }",
        },
    },
    TestedBug {
        test: "client_has_many_members_after_it_has_closed_a_stream",
        bug: Planted {
            name: "closed-streams-counted",
            file: "sdk/src/connection/link.rs",
            right: "streams - streams / 8",
            wrong: "streams - streams / 8 * usize::from(!PLANTED)",
        },
    },
    // After a growth, nobody asks the older partitions for an id.
    TestedBug {
        test: "repeated_id_gets_its_first_receipt_after_each_change",
        bug: Planted {
            name: "moved-ids-forgotten",
            file: "broker/src/partition/boundary.rs",
            right: "if self.moved_ids.is_empty() {",
            wrong: "if self.moved_ids.is_empty() || PLANTED {",
        },
    },
    // A subscription or a member passes a boundary at once.
    TestedBug {
        test: "subscription_from_the_start_returns_each_key_in_order",
        bug: Planted {
            name: "boundary-not-awaited",
            file: "broker/src/session/consume/boundary.rs",
            right: "stretch.partitions <= self.entered) {",
            wrong: "stretch.partitions <= self.entered || PLANTED) {",
        },
    },
    // A job runs beside an older one of its key in another partition.
    TestedBug {
        test: "delayed_or_running_job_holds_back_only_its_key",
        bug: Planted {
            name: "older-keys-not-held",
            file: "broker/src/consumer_groups/queue/partition/older_keys.rs",
            right: "!self.waiting.is_empty() &&",
            wrong: "!PLANTED && !self.waiting.is_empty() &&",
        },
    },
    // A duplicate is acknowledged before its first copy is committed.
    TestedBug {
        test: "duplicate_of_an_uncommitted_batch_waits_for_its_commit",
        bug: Planted {
            name: "duplicate-acked-early",
            file: "broker/src/partition/machine.rs",
            right: "                if early {",
            wrong: "                if early || PLANTED {",
        },
    },
    // Uncommitted deduplication entries survive a lost leadership.
    TestedBug {
        test: "answers_match_the_model_on_random_histories",
        bug: Planted {
            name: "dedup-outlives-leadership",
            file: "broker/src/partition/machine.rs",
            right: "        if role != RaftRole::Leader || !ready {",
            wrong: "        if (role != RaftRole::Leader || !ready) && !PLANTED {",
        },
    },
];
