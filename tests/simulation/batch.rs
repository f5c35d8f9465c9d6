//! Simulates seeds, each in its own process, and sums up their results.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use std::{panic, process, thread};

use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, setrlimit};

use crate::command::{Batch, Faults, SCENARIO_SEED};
use crate::host::Log;
use crate::lasting::correlated;
use crate::run::Options;
use crate::{interpose, planted, run, trace};

/// Unoptimised builds of the simulated programs need large stack frames.
pub(crate) const STACK_BYTES: usize = 64 << 20;
/// The command that runs the simulator, without its options.
pub(crate) const SIMULATE: &str =
    "cargo test --config tests/simulation/optimised.toml --workspace --test simulation --";
/// With this many seeds, every counted event must occur.
const COVERING: u64 = 100;
/// A seed that needs more CPU time than this is assumed to loop forever. Most need a few seconds.
const CPU_TIME_MAX: Duration = Duration::from_secs(600);
/// Violations that are printed per seed.
const PRINTED_MAX: usize = 20;

static PANICS: AtomicU64 = AtomicU64::new(0);

/// Simulates a seed in this process; returns whether all guarantees held.
pub(crate) fn run_here(options: Options) -> bool {
    let seconds = Some(CPU_TIME_MAX.as_secs());
    let limit = Rlimit {
        current: seconds,
        maximum: seconds,
    };
    // The kernel kills a process in an endless loop.
    setrlimit(Resource::Cpu, limit).unwrap();
    interpose::enable(options.seed);
    // Threads that are started from now on get no entropy from the machine.
    let simulation = thread::Builder::new()
        .name("simulation".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(move || simulate(&options));
    simulation.unwrap().join().unwrap_or(false)
}

/// Makes the logs of brokers and clients a part of the trace.
pub(crate) fn log_into_trace() {
    tracing_subscriber::fmt()
        .with_writer(|| Log)
        .with_ansi(false)
        .without_time()
        .with_max_level(tracing::Level::INFO)
        .init();
}

fn simulate(options: &Options) -> bool {
    log_into_trace();
    panic::set_hook(Box::new(|panicked| {
        PANICS.fetch_add(1, Relaxed);
        trace::log("panic", &panicked.to_string());
    }));
    let began = interpose::cpu_nanos();
    let name = format!("quorate-simulation-{:010}", process::id());
    let dir = std::env::temp_dir().join(name);
    let ran = panic::catch_unwind(|| match options.faults {
        Faults::Correlated => correlated::run(options, &dir),
        Faults::Ordinary | Faults::Lasting => run::run(options, &dir),
    });
    let Ok(mut outcome) = ran else {
        explain(options, &["the simulator panicked".to_owned()]);
        return false;
    };
    let panics = PANICS.load(Relaxed);
    if panics > 0 {
        let violation = format!("S3 {panics} panics");
        outcome.violations.push(violation);
    }
    let spent = Duration::from_nanos(interpose::cpu_nanos() - began);
    println!("seed={} {outcome}", options.seed);
    println!("processor_ms={}", spent.as_millis());
    if outcome.violations.is_empty() {
        return true;
    }
    explain(options, &outcome.violations);
    false
}

fn explain(options: &Options, violations: &[String]) {
    eprintln!("\nThe last events:");
    for line in trace::last_lines() {
        eprintln!("  {line}");
    }
    eprintln!("\nViolated guarantees of seed {}:", options.seed);
    for violation in violations.iter().take(PRINTED_MAX) {
        eprintln!("  {violation}");
    }
    eprintln!("\nTo repeat it: {}", replay(options));
}

fn replay(options: &Options) -> String {
    let what = match options.scenario {
        Some(scenario) => format!("--scenario {}", scenario.name),
        None if options.faults == Faults::Correlated => "--correlated".to_owned(),
        None if options.faults == Faults::Lasting => "--lasting".to_owned(),
        None => format!("--seconds {}", options.time.as_secs()),
    };
    format!(
        "{SIMULATE} --seed {} {what} --brokers {} --aloud",
        options.seed, options.brokers
    )
}

/// The result of a seed that ran in its own process.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    pub(crate) good: bool,
    /// The summary line, which is always the same for the same seed.
    pub(crate) line: String,
    processor: Duration,
    /// The output on standard error.
    pub(crate) stderr: String,
}

impl Ended {
    /// The first violation.
    fn violation(&self) -> &str {
        let mut lines = self.stderr.lines();
        lines.find(|line| line.starts_with("Violated guarantees"));
        lines.next().map_or("it did not finish", str::trim)
    }
}

/// Simulates a seed in its own process.
pub(crate) fn run_in_child(seed: u64, batch: &Batch, more: &[&str]) -> Ended {
    run_planted(seed, batch, "nothing", more)
}

fn run_planted(seed: u64, batch: &Batch, planted: &str, more: &[&str]) -> Ended {
    let program = std::env::current_exe().unwrap();
    let output = process::Command::new(program)
        .env("PLANTED", planted)
        .args(["--seed", &seed.to_string()])
        .args(["--seconds", &batch.seconds.to_string()])
        .args(["--brokers", &batch.brokers.to_string()])
        .args(more)
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let mut lines = stdout.lines();
    let line = lines.next().unwrap_or("no output").to_owned();
    let spent = lines.find_map(|line| line.strip_prefix("processor_ms="));
    Ended {
        good: output.status.success(),
        line,
        processor: Duration::from_millis(spent.map_or(0, |spent| spent.parse().unwrap())),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Activates each planted bug in turn and prints how many seeds it takes to detect it; returns
/// whether all were detected. Requires a build of the source copy that [`planted::plant`] writes.
pub(crate) fn hunt(batch: &Batch, names: &[String]) -> bool {
    let wanted = |name: &str| names.is_empty() || names.iter().any(|one| one == name);
    let mut all = true;
    for one in planted::TESTED.iter().filter(|one| wanted(one.bug.name)) {
        let noticed = one.is_noticed();
        all &= noticed;
        let by = if noticed { one.test } else { "not detected" };
        println!("| `{}` | {by} | |", one.bug.name);
    }
    for one in planted::MONTH.iter().filter(|one| wanted(one.bug.name)) {
        let miss = one.miss();
        all &= miss.is_some();
        match miss {
            Some(miss) => println!("| `{}` | `--month {}` | {miss} |", one.bug.name, one.cell),
            None => println!("| `{}` | not detected | |", one.bug.name),
        }
    }
    // A bug may consist of several edits.
    let mut hunted = BTreeSet::new();
    for one in planted::simulated().filter(|one| wanted(one.name) && hunted.insert(one.name)) {
        if let Some(scenario) = planted::scenario_of(one.name) {
            all &= hunt_in(scenario, batch, one.name);
            continue;
        }
        let mut found = BTreeMap::new();
        for_each_seed(batch, one.name, |seed, ended| {
            // A seed that fails without the bug does not prove that the bug was detected.
            if ended.good || !run_in_child(seed, batch, batch.options_of(seed)).good {
                return ControlFlow::Continue(());
            }
            found.insert(seed, ended.violation().to_owned());
            ControlFlow::Break(())
        });
        all &= !found.is_empty();
        match found.first_key_value() {
            Some((seed, why)) => println!("| `{}` | {} | {why} |", one.name, seed + 1),
            None => println!("| `{}` | not detected | |", one.name),
        }
    }
    all
}

/// Simulates many seeds; returns whether all guarantees held.
pub(crate) fn run(batch: &Batch) -> bool {
    let mut total = Total::default();
    for_each_seed(batch, "nothing", |seed, ended| {
        if !ended.good {
            println!("{}\n{}", ended.line, ended.stderr);
        }
        total.add(seed, &ended);
        ControlFlow::Continue(())
    });
    total.print();
    let never = total.never();
    let covers = total.seeds < COVERING || never.is_empty();
    if !covers {
        println!("these events should have occurred with so many seeds: {never:?}");
    }
    covers && total.failed.is_empty()
}

/// Simulates seeds, several at a time, and passes each result to `look`. After a `Break` no further
/// seed is started.
fn for_each_seed(
    batch: &Batch,
    planted: &str,
    look: impl FnMut(u64, Ended) -> ControlFlow<()> + Send,
) {
    let waiting = Mutex::new(batch.seeds.clone());
    let look = Mutex::new(look);
    let work = || {
        loop {
            let Some(seed) = waiting.lock().next() else {
                return;
            };
            let ended = run_planted(seed, batch, planted, batch.options_of(seed));
            if look.lock()(seed, ended).is_break() {
                *waiting.lock() = 0..0;
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..batch.jobs.max(1) {
            scope.spawn(work);
        }
    });
}

/// The summed results of many seeds.
#[derive(Default)]
struct Total {
    seeds: u64,
    failed: Vec<u64>,
    sums: BTreeMap<String, u64>,
    processor: Duration,
}

impl Total {
    fn add(&mut self, seed: u64, ended: &Ended) {
        self.seeds += 1;
        self.processor += ended.processor;
        if !ended.good {
            self.failed.push(seed);
        }
        let pairs = ended
            .line
            .split(' ')
            .filter_map(|pair| pair.split_once('='));
        for (name, value) in pairs.filter(|(name, _)| !["seed", "trace"].contains(name)) {
            let value: u64 = value.parse().unwrap_or(0);
            *self.sums.entry(name.to_owned()).or_default() += value;
        }
    }

    /// The counted events that did not occur with any seed.
    fn never(&self) -> Vec<&str> {
        let never = self.sums.iter().filter(|(_, count)| **count == 0);
        never
            .filter_map(|(name, _)| name.strip_prefix(run::REACHED))
            .collect()
    }

    fn print(&self) {
        for (name, sum) in &self.sums {
            println!("{name:<32} {sum}");
        }
        let simulated = self.sums.get("simulated_ms").copied().unwrap_or(0);
        let spent = self.processor.as_millis().max(1);
        println!(
            "{} seeds, {} simulated s in {} s of CPU time ({} per s), failed: {:?}",
            self.seeds,
            simulated / 1_000,
            spent / 1_000,
            u128::from(simulated) / spent,
            self.failed
        );
    }
}

/// Prints whether a scenario holds without a bug and fails with it.
fn hunt_in(scenario: &str, batch: &Batch, name: &str) -> bool {
    let more = ["--scenario", scenario];
    let ended = run_planted(SCENARIO_SEED, batch, name, &more);
    let noticed = !ended.good && run_in_child(SCENARIO_SEED, batch, &more).good;
    if noticed {
        println!(
            "| `{name}` | `--scenario {scenario}` | {} |",
            ended.violation()
        );
    } else {
        println!("| `{name}` | not detected | |");
    }
    noticed
}
