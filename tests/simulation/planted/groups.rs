//! Bugs of consumer groups.

use crate::planted::Planted;

pub(super) const ALL: &[Planted] = &[
    // A partition gets another owner before the session of the last one has ended.
    Planted {
        name: "owner-not-awaited",
        file: "broker/src/consumer_groups/partitioned/mod.rs",
        right: "let over = partition.released ||",
        wrong: "let over = PLANTED || partition.released ||",
    },
    // The end of a member's session is noticed only when something else changes.
    Planted {
        name: "session-end-missed",
        file: "broker/src/consumer_groups/partitioned/mod.rs",
        right: "        if now >= self.check_at {",
        wrong: "        if !PLANTED && now >= self.check_at {",
    },
    // A new leader leases out records that a member may still have.
    Planted {
        name: "holders-not-awaited",
        file: "broker/src/consumer_groups/queue/partition/mod.rs",
        right: "            self.unknown_below = self.end;",
        wrong: "            self.unknown_below = match PLANTED {
                true => Offset::ZERO,
                false => self.end,
            };",
    },
    // A member does not tell a new leader which records it has.
    Planted {
        name: "claim-without-held",
        file: "sdk/src/group/progress/leases.rs",
        right: "        let mut held = leases.open.clone();",
        wrong: "        let mut held = match PLANTED {
            true => RangeSet::default(),
            false => leases.open.clone(),
        };",
    },
    // Two members get records of one key at the same time.
    Planted {
        name: "key-at-two-members",
        file: "broker/src/consumer_groups/queue/partition/key_order.rs",
        right: "        key.is_none_or(|key| self.next_of(key) == Some(offset))",
        wrong: "        PLANTED || key.is_none_or(|key| self.next_of(key) == Some(offset))",
    },
    // Records between two acknowledged ones count as acknowledged.
    Planted {
        name: "gap-taken-for-settled",
        file: "broker/src/partition/cursors/cursor.rs",
        right: "        if start > self.reach {",
        wrong: "        if !PLANTED && start > self.reach {",
    },
    // A member that reaches no broker keeps its partitions for ever.
    Planted {
        name: "session-never-ends",
        file: "sdk/src/group/owned.rs",
        right: "        self.suspended_until.or(session).unwrap_or_default()",
        wrong: "        match PLANTED {
            true => Duration::MAX,
            false => self.suspended_until.or(session).unwrap_or_default(),
        }",
    },
    // A member does not tell a new leader which acknowledgements had no answer.
    Planted {
        name: "claim-without-unconfirmed",
        file: "sdk/src/group/progress/leases.rs",
        right: "        held.extend(self.settled.clone());",
        wrong: "        if !PLANTED {
            held.extend(self.settled.clone());
        }",
    },
    // The log does not say which members may have records.
    Planted {
        name: "holder-not-stored",
        file: "broker/src/partition/cursors/cursor.rs",
        right: "            self.holders.entry(member).or_default().session_ms = session_ms;",
        wrong: "            if !PLANTED {
                self.holders.entry(member).or_default().session_ms = session_ms;
            }",
    },
    // A checkpoint lacks the records that are not acknowledged.
    Planted {
        name: "open-lost-in-checkpoint",
        file: "broker/src/partition/cursors/cursor.rs",
        right: "        self.open.encode(writer);",
        wrong: "        match PLANTED {
            true => OffsetSet::default().encode(writer),
            false => self.open.encode(writer),
        }",
    },
    // A record is parked one attempt too early.
    Planted {
        name: "parked-early",
        file: "sdk/src/group/progress.rs",
        right: "rules.attempts_max > 0 && attempt >= rules.attempts_max;",
        wrong: "rules.attempts_max > 0 && attempt + u32::from(PLANTED) >= rules.attempts_max;",
    },
];
