//! Random faults. The environment variable `SEEDS` sets the number of runs, `SEED` the first seed.
//! `SEED_FACTOR`, which CI sets, multiplies the number that each test names.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::replication::tests::sim::{Sim, Stats};

fn add(total: &mut Stats, stats: Stats) {
    total.crashes += stats.crashes;
    total.committed += stats.committed;
    total.acked += stats.acked;
    total.ahead += stats.ahead;
    total.conflicts += stats.conflicts;
    total.trims += stats.trims;
    total.installs += stats.installs;
    total.refused += stats.refused;
    total.fetches += stats.fetches;
    total.headers += stats.headers;
    total.transfers += stats.transfers;
    total.duplicated += stats.duplicated;
    total.replaced += stats.replaced;
    total.messages += stats.messages;
    total.reads += stats.reads;
    total.early += stats.early;
}

fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().expect(variable))
}

fn run(name: &str, seeds: u64, steps: usize, make: impl Fn(u64) -> Sim) -> Stats {
    let first = number_in("SEED").unwrap_or(0);
    let usual = seeds * number_in("SEED_FACTOR").unwrap_or(1);
    let count = number_in("SEEDS").unwrap_or(usual);

    let mut total = Stats::default();
    for seed in first..first + count {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let mut sim = make(seed);
            for _ in 0..steps {
                sim.random_step();
            }
            sim.converge();
            sim.stats
        }));
        match outcome {
            Ok(stats) => add(&mut total, stats),
            Err(why) => panic!("{name}, seed {seed}: {:?}", why.downcast_ref::<String>()),
        }
    }
    total
}

const VOTERS: [u64; 3] = [1, 2, 3];

#[test]
fn crashes_lose_nothing_that_was_acknowledged() {
    let total = run("restart", 20, 800, |seed| Sim::new(seed, &VOTERS));
    assert!(total.crashes > 0 && total.acked > 0 && total.conflicts > 0 && total.ahead > 0);
}

#[test]
fn logs_are_equal_after_retention_and_snapshots() {
    let total = run("retention", 15, 2000, |seed| {
        let mut sim = Sim::new(seed, &VOTERS);
        sim.trimming = true;
        sim
    });
    assert!(total.trims > 0 && total.installs > 0);
}

/// The leader trims at the ends of its own segments, which other replicas do not have.
#[test]
fn replicas_with_different_segments_are_trimmed_and_agree() {
    let total = run("resized", 15, 2000, |seed| {
        let mut sim = Sim::new(seed, &VOTERS);
        sim.trimming = true;
        sim.nodes.values_mut().for_each(|node| node.resized = true);
        sim
    });
    assert!(total.trims > 0 && total.installs > 0 && total.crashes > 0);
}

/// No entries are kept in memory: they are read from disk for followers and for applying.
#[test]
fn cold_entries_are_fetched() {
    let total = run("cold", 15, 1500, |seed| Sim::with_tail(seed, &VOTERS, 0));
    assert!(total.fetches > 0 && total.headers > 0);
}

/// Replica 3 loses its disk. Replica 4 replaces it: as a learner, then by a joint change.
#[test]
fn a_dead_disk_is_replaced_under_faults() {
    let total = run("membership", 15, 1000, |seed| {
        let mut sim = Sim::with_tail(seed, &VOTERS, if seed % 2 == 0 { 0 } else { 1 << 20 });
        sim.trimming = true;
        for _ in 0..500 {
            sim.random_step();
        }
        sim.replace(3, 4);
        sim
    });
    assert!(total.replaced > 0);
}

#[test]
fn duplicated_messages_do_no_harm_during_transfers() {
    let total = run("unruly", 30, 1200, |seed| {
        let mut sim = Sim::with_tail(seed, &VOTERS, if seed % 3 == 0 { 0 } else { 1 << 20 });
        sim.reordering = true;
        sim.transferring = true;
        sim.trimming = seed % 2 == 0;
        sim
    });
    assert!(total.transfers > 0 && total.duplicated > 0);
}

/// With more voters, a majority is ahead of the leader's own disk more often.
#[test]
fn five_voters_agree() {
    let total = run("five", 10, 1500, |seed| {
        let mut sim = Sim::new(seed, &[1, 2, 3, 4, 5]);
        sim.transferring = true;
        sim.trimming = true;
        sim
    });
    assert!(total.ahead > 0 && total.acked > 0);
}

/// Replicas are isolated, leaders deposed and messages duplicated. Every read must see all that was
/// committed when it began.
#[test]
fn reads_are_never_stale_when_leaders_change() {
    let total = run("reads", 30, 1500, |seed| {
        let mut sim = Sim::with_tail(seed, &VOTERS, if seed % 3 == 0 { 0 } else { 1 << 20 });
        sim.reading = true;
        sim.transferring = true;
        sim.reordering = seed % 2 == 0;
        sim.isolating = seed % 4 < 2;
        sim
    });
    assert!(total.reads > 0 && total.early > 0 && total.transfers > 0);
}

/// Processes crash at any time, and nothing is flushed. A restart must find all that was written.
#[test]
fn crashed_process_loses_nothing_of_an_unflushed_log() {
    let total = run("weak", 15, 1000, |seed| {
        let mut sim = Sim::new(seed, &VOTERS);
        sim.nodes.values_mut().for_each(|node| node.weak = true);
        for id in VOTERS {
            sim.crash(id);
            sim.restart(id);
        }
        sim.trimming = seed % 2 == 0;
        sim
    });
    assert!(total.crashes > 0 && total.acked > 0 && total.conflicts > 0);
}
