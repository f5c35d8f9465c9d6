//! The tests of the simulator: a few short seeds, and on request all scenarios.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::{fs, io, thread};

use parking_lot::Mutex;
use quorate_broker::clock::{Clock, SystemClock};
use quorate_tests::deadline::record_time;

use crate::batch::run_in_child;
use crate::command::{Batch, Command, Faults, SCENARIO_SEED};
use crate::scenario::Scenario;
use crate::{disasters, month, planted};

/// A test with its name.
type Test = (String, Box<dyn Fn() -> Result<(), String> + Send>);

fn all() -> Vec<Test> {
    let always: [(_, fn() -> _); 7] = [
        ("options_are_not_ignored", options_are_not_ignored),
        ("planted_bugs_fit_the_source", planted::check),
        ("each_limit_has_a_planted_bug", planted::check_limits),
        (
            "known_failure_excuses_only_itself",
            month::known_failures::check,
        ),
        ("scenarios_are_documented", scenarios_are_documented),
        (
            "same_seed_gives_the_same_history",
            same_seed_gives_the_same_history,
        ),
        ("guarantees_hold_under_faults", guarantees_hold_under_faults),
    ];
    let mut all: Vec<Test> = Vec::new();
    for (name, test) in always {
        all.push((name.to_owned(), Box::new(test)));
    }
    for one in disasters::all() {
        all.push((
            one.name.to_owned(),
            Box::new(|| guarantees_hold_in(one.name)),
        ));
    }
    all
}

/// Runs the tests with one of these words in their names, `jobs` at a time.
pub(crate) fn run(words: &[String], jobs: usize) -> bool {
    let wanted = |name: &str| match words {
        // Scenarios take long, so they run only on request.
        [] => Scenario::named(name).is_none(),
        words => words.iter().any(|word| name.contains(word)),
    };
    let waiting = Mutex::new(all().into_iter().filter(|(name, _)| wanted(name)));
    let passed = AtomicUsize::new(0);
    let failed = AtomicUsize::new(0);
    let next = || waiting.lock().next();
    let work = || {
        while let Some((name, test)) = next() {
            let clock = SystemClock::new();
            let result = test();
            record_time(&name, clock.monotonic());
            match result {
                Ok(()) => {
                    println!("test {name} ... ok");
                    passed.fetch_add(1, Relaxed);
                }
                Err(why) => {
                    println!("test {name} ... FAILED\n{why}");
                    failed.fetch_add(1, Relaxed);
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(work);
        }
    });
    let passed = passed.into_inner();
    let failed = failed.into_inner();
    let verdict = if failed == 0 { "ok" } else { "FAILED" };
    println!("\ntest result: {verdict}. {passed} passed; {failed} failed");
    failed == 0
}

fn batch(seconds: u64) -> Batch {
    Batch {
        seeds: 0..0,
        seconds,
        brokers: 3,
        jobs: 1,
        faults: None,
    }
}

/// An option that is ignored would run the ordinary tests, which pass.
fn options_are_not_ignored() -> Result<(), String> {
    let parse =
        |line: &str| Command::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
    let parsed = [
        "--scenario kip-966",
        "--hunt",
        "--hunt no-such-bug",
        "--scenario kip-966 --seeds 5",
        "--lasting",
        "--ordinary",
        "--correlated",
        "--half-on 7",
        "--lasting --seed 1",
    ]
    .map(parse);
    match &parsed {
        [
            Ok(Command::Seed(options)),
            Ok(Command::Hunt(..)),
            Err(_),
            Err(_),
            Err(_),
            Err(_),
            Err(_),
            Err(_),
            Ok(Command::Seed(lasting)),
        ] if options.scenario.is_some() && lasting.faults == Faults::Lasting => Ok(()),
        _ => Err(format!("{parsed:?}")),
    }
}

/// A name such as `nats-7564` does not say what the scenario checks, so each needs a comment.
fn scenarios_are_documented() -> Result<(), String> {
    let source = source_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("simulation"));
    let lines: Vec<_> = source.lines().map(str::trim_start).collect();

    let names = disasters::all().map(|one| one.name);
    let missing: Vec<_> = names.filter(|name| !has_comment(&lines, name)).collect();
    if missing.is_empty() {
        Ok(())
    } else {
        Err(format!("no comment above the scenarios {missing:?}"))
    }
}

/// Whether a comment precedes the scenario. Its name is in its first or its second line.
fn has_comment(lines: &[&str], name: &str) -> bool {
    let in_first_line = format!("scenario(\"{name}\",");
    let in_second_line = format!("\"{name}\",");
    lines.windows(3).any(|window| {
        let [above, first, second] = window else {
            return false;
        };
        let opens = *first == "scenario(" || first.ends_with("Scenario {");
        let is_named =
            first.starts_with(&in_first_line) || (opens && second.ends_with(&in_second_line));
        is_named && above.starts_with("//")
    })
}

/// The text of all Rust files in a directory and its subdirectories.
fn source_below(directory: &Path) -> String {
    let mut source = String::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            source.push_str(&source_below(&path));
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            source.push_str(&fs::read_to_string(path).unwrap());
        }
    }
    source
}

/// Compares the traces, which include checksums of the encrypted bytes; reports the first
/// difference.
fn same_seed_gives_the_same_history() -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    let traced = |seed, name: &str| {
        let file = dir.path().join(name);
        let more = ["--trace", file.to_str().unwrap()];
        let ended = run_in_child(seed, &batch(3), &more);
        if ended.good {
            Ok(BufReader::new(File::open(&file).unwrap()))
        } else {
            Err(format!("{}\n{}", ended.line, ended.stderr))
        }
    };
    if let Some((number, first, again)) = difference(traced(1, "first")?, traced(1, "again")?) {
        return Err(format!("line {number} of seed 1:\n  {first}\n  {again}"));
    }
    let first = BufReader::new(File::open(dir.path().join("first")).unwrap());
    match difference(first, traced(2, "other")?) {
        Some(_) => Ok(()),
        None => Err("seeds 1 and 2 give the same history".to_owned()),
    }
}

/// The first line that differs, with its number.
fn difference(one: impl BufRead, other: impl BufRead) -> Option<(usize, String, String)> {
    let mut one = one.lines();
    let mut other = other.lines();
    for number in 1.. {
        let next = |lines: &mut dyn Iterator<Item = io::Result<String>>| {
            lines.next().map(|line| line.unwrap())
        };
        match (next(&mut one), next(&mut other)) {
            (None, None) => return None,
            (one, other) if one == other => {}
            (one, other) => {
                let text =
                    |line: Option<String>| line.unwrap_or_else(|| "end of the trace".to_owned());
                return Some((number, text(one), text(other)));
            }
        }
    }
    None
}

fn guarantees_hold_under_faults() -> Result<(), String> {
    let seeds: u64 = std::env::var("SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    let failures: Vec<_> = (0..seeds)
        .map(|seed| run_in_child(seed, &batch(5), &[]))
        .filter(|ended| !ended.good)
        .map(|ended| format!("{}\n{}", ended.line, ended.stderr))
        .collect();
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n"))
    }
}

fn guarantees_hold_in(scenario: &str) -> Result<(), String> {
    let ended = run_in_child(SCENARIO_SEED, &batch(0), &["--scenario", scenario]);
    if ended.good {
        Ok(())
    } else {
        Err(format!("{}\n{}", ended.line, ended.stderr))
    }
}
