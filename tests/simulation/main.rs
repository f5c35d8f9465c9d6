//! A deterministic simulator: real brokers and clients in one thread, with simulated network, disks
//! and time.
//!
//! One process simulates one seed, and the same seed always gives the same history. Without
//! arguments this program runs its tests; `--seeds` simulates many seeds, `--seed` one.
//!
//! `command.rs` lists the options. A seed that breaks a promise prints the last events, the
//! promise, and the command that runs it again.
//!
//! A simulated host runs until all its tasks wait; then time jumps to the next event. A minute of
//! three brokers with a few hundred messages a second takes about six seconds of one core.
//!
//! # What happens in a history
//!
//! The seed chooses the topics, the producers, the subscribers, the members of a consumer group,
//! sometimes an operator, and the faults:
//!
//! * Brokers and applications are killed or suspended, one or all, or all brokers of a zone.
//! * Machines lose power, also during a write and again while they recover. Any subset of the
//!   unflushed blocks survives, and files whose directory was not flushed may be missing.
//! * Links are cut in one or both directions. Datagrams are lost, duplicated, delayed, reordered or
//!   damaged.
//! * Disks are slow, stuck or full. Reads fail, writes fail half-way, and flushes fail and lose
//!   their data.
//! * On one broker at a time, flushed bytes are corrupted, a completed write is lost or
//!   misdirected, a file is truncated or missing, an older copy replaces the data directory, or the
//!   disk is lost. A simulated operator replaces a broker that needs it.
//! * Clocks jump, and the clock of one broker is hours ahead.
//! * Leaderships and partitions are moved, by the operator or the balancer. Brokers are drained,
//!   join and leave, and topics are deleted and created again.
//!
//! At the end all faults are repaired. Within ten seconds a new client must be able to publish to
//! every partition. Every publish and every administrative command must have ended, and the
//! subscriber must have received everything. The simulator then compares what clients were told
//! with what can be read, and the logs of all replicas with each other. It also checks the
//! guarantees of groups, order, compaction, zones and copies of topics.
//!
//! In some histories each broker has only 6 MiB of memory, and must serve a larger burst after the
//! faults. That finds memory permits that were never returned.
//!
//! With many seeds, the last lines say how often each fault happened, and how often brokers did
//! something rare, such as cutting off a torn write or rebuilding a replica. A run of a hundred
//! seeds fails if one of these never happened.
//!
//! # What the simulator does not cover
//!
//! * It measures no speed, because time moves in steps of a millisecond, and simulated work takes
//!   no CPU time. `broker/tests/attacks/admission.rs` checks how a busy broker admits clients.
//! * It has one thread, so it finds no data race.
//! * Its applications use the Rust client, and it runs no HTTP gateway, but only imitates callers
//!   of `take`. `gateway/tests/gateway/slow_clients.rs` has slow HTTP clients, and counts failures
//!   but no rate.
//! * Segmentation offload, the MTU of routes and real disks are left to `tests/cluster`.
//! * It does not damage what only the latest flush of a file covered, because that loss looks like
//!   a torn write.
//! * On topics that are flushed later, only one broker loses power at a time. Of the guarantees of
//!   groups, order and compaction, only G2, G5 and C14 are checked there, with the progress of
//!   groups and the order of a closed range.
//! * After a fault on all replicas, deleted message ids, keys and compacted records need not
//!   return, and neither need the records that were acknowledged in the first 10 s after a
//!   deletion. These histories are too short for a second pass of the scrubber.

#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_possible_wrap,
    reason = "the numbers of a simulation are small"
)]

#[cfg(simulator)]
mod atomic;
#[cfg(simulator)]
mod balancer;
#[cfg(simulator)]
mod batch;
#[cfg(simulator)]
mod broker;
#[cfg(simulator)]
mod certificates;
#[cfg(simulator)]
mod client_cuts;
#[cfg(simulator)]
mod clock;
#[cfg(simulator)]
mod command;
#[cfg(simulator)]
mod copies;
#[cfg(simulator)]
mod counters;
#[cfg(simulator)]
mod coverage;
#[cfg(simulator)]
mod damage;
#[cfg(simulator)]
mod dates;
#[cfg(simulator)]
mod device;
#[cfg(simulator)]
mod disasters;
#[cfg(simulator)]
mod disk;
#[cfg(simulator)]
mod fault;
#[cfg(simulator)]
mod fence;
#[cfg(simulator)]
mod growth;
#[cfg(simulator)]
mod handled;
#[cfg(simulator)]
mod host;
#[cfg(simulator)]
mod interpose;
#[cfg(simulator)]
mod jumbo;
#[cfg(simulator)]
mod large_topic;
#[cfg(simulator)]
mod lasting;
#[cfg(simulator)]
mod link;
#[cfg(simulator)]
mod machines;
#[cfg(simulator)]
mod members;
#[cfg(simulator)]
mod memory;
#[cfg(simulator)]
mod merged;
#[cfg(simulator)]
mod month;
#[cfg(simulator)]
mod narrow_links;
#[cfg(simulator)]
mod nemesis;
#[cfg(simulator)]
mod network;
#[cfg(simulator)]
mod operator;
#[cfg(simulator)]
mod outage;
#[cfg(simulator)]
mod planted;
#[cfg(simulator)]
mod random;
#[cfg(simulator)]
mod run;
#[cfg(simulator)]
mod scenario;
#[cfg(simulator)]
mod slowness;
#[cfg(simulator)]
mod socket;
#[cfg(simulator)]
#[path = "../../broker/tests/broker/spool/simulated.rs"]
mod spool_disk;
#[cfg(simulator)]
mod spools;
#[cfg(simulator)]
mod stage;
#[cfg(simulator)]
mod tests;
#[cfg(simulator)]
mod tombstones;
#[cfg(simulator)]
mod topic_copies;
#[cfg(simulator)]
mod trace;
#[cfg(simulator)]
mod traffic;
#[cfg(simulator)]
mod turn;
#[cfg(simulator)]
mod workload;
#[cfg(simulator)]
mod world;
#[cfg(simulator)]
mod zones;

#[cfg(not(simulator))]
fn main() {
    eprintln!("NOT RUN: the simulator needs x86-64 Linux with glibc");
}

#[cfg(simulator)]
fn main() -> std::process::ExitCode {
    use std::process::ExitCode;

    use crate::command::Command;

    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let good = match Command::parse(&arguments) {
        Ok(Command::Tests(words, jobs)) => tests::run(&words, jobs),
        Ok(Command::Batch(batch)) => batch::run(&batch),
        Ok(Command::Plant(dir)) => {
            planted::plant(&dir);
            true
        }
        Ok(Command::Hunt(batch, names)) => batch::hunt(&batch, &names),
        Ok(Command::Outage(batch, jobs)) => outage::run(&batch, jobs),
        Ok(Command::Traffic(brokers)) => traffic::count(brokers),
        Ok(Command::Links { aloud }) => narrow_links::run(aloud),
        Ok(Command::Slow { cell, aloud }) => slowness::run(&cell, aloud),
        Ok(Command::Month { cell, seeds, aloud }) => month::run(&cell, &seeds, aloud),
        Ok(Command::Growth { seeds, aloud }) => growth::run(seeds, aloud),
        Ok(Command::Stage { aloud }) => stage::run(aloud),
        Ok(Command::Seed(options)) => batch::run_here(options),
        Err(usage) => {
            eprintln!("{usage}");
            false
        }
    };
    if good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
