//! Parses the command line.

use std::ops::Range;
use std::path::PathBuf;
use std::str::FromStr;
use std::thread;
use std::time::Duration;

use crate::month::MonthSeeds;
use crate::run::Options;
use crate::scenario::Scenario;
use crate::{disasters, planted};

const USAGE: &str = "\
usage: cargo test --config tests/simulation/optimised.toml --workspace --test simulation -- [OPTIONS]
  --seed N        simulate one seed in this process
  --seeds N[..M]  simulate many seeds, each in its own process: from 0 up to N, or from N up to M
  --lasting       faults that stay while the checks run; without it, --seeds has them in every fourth history
  --correlated    the disks of all replicas have the same fault, in a cluster of four brokers
  --ordinary      with --seeds: no history has lasting faults
  --seconds N     simulated time during which random faults are injected (60)
  --brokers N     number of brokers (3)
  --jobs N        seeds or tests that run in parallel (one for each core)
  --trace FILE    write every event of the seed to a file
  --scenario NAME replay a known failure instead of random faults
  --plant DIR  write a copy of the source with planted bugs, see planted.rs
  --hunt          in that copy: print how many seeds it takes to detect each bug, or those named by the words
  --traffic N     print what the brokers of a cluster of N send to each other, without faults
  --outage N      every handler fails for --seconds, in groups with 12 and with N jobs; the last option
  --links         run the simulated cells of the table of narrow links, or those in LINK_CELLS
  --slow CELL     run a cell of the table of what can be slow, or `all`; the last option
  --month CELL    run a queue with bad jobs, such as `key-many`, or `all`; takes --seed or --seeds
  --half-on N     with --month: run half of the cells on this seed, and the others on a fixed one
  --growth        add partitions to a topic under load and faults; takes --seed or --seeds
  --stage         run a cluster that obeys lines on standard input, see stage/mod.rs
  --aloud         print the logs of brokers, clients and fault injection
  --disasters     run all scenarios, each as a test
Without --seed, --seeds, --scenario and --hunt it runs the tests whose names contain one of the words.";
const SECONDS: u64 = 60;
const BROKERS: u16 = 3;
/// The seed of a scenario, unless `--seed` names one.
pub(crate) const SCENARIO_SEED: u64 = 1;
/// Maximum number of seeds for one planted bug, unless `--seeds` names others.
const HUNTED_SEEDS: u64 = 500;

/// What the program should do.
#[derive(Debug)]
pub(crate) enum Command {
    /// Run the tests with one of these words in their names, this many in parallel.
    Tests(Vec<String>, usize),
    /// Simulate many seeds.
    Batch(Batch),
    /// Simulate one seed.
    Seed(Options),
    /// Count the traffic between this many brokers.
    Traffic(u16),
    /// Let all handlers fail, with a backlog of this many jobs.
    Outage(Batch, u64),
    /// Run the table of narrow links.
    Links { aloud: bool },
    /// Run a cell of the table of what can be slow.
    Slow { cell: String, aloud: bool },
    /// Run a queue with bad jobs.
    Month {
        cell: String,
        seeds: MonthSeeds,
        aloud: bool,
    },
    /// Add partitions to a topic.
    Growth { seeds: Range<u64>, aloud: bool },
    /// Obey the lines of standard input.
    Stage { aloud: bool },
    /// Write a copy of the source with planted bugs.
    Plant(PathBuf),
    /// Find out how many seeds it takes to detect these bugs.
    Hunt(Batch, Vec<String>),
}

/// The faults of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Faults {
    /// Random ones, which end before the checks.
    Ordinary,
    /// One that stays while the checks run.
    Lasting,
    /// The same one on the disks of all replicas.
    Correlated,
}

/// Many seeds.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) seeds: Range<u64>,
    pub(crate) seconds: u64,
    pub(crate) brokers: u16,
    pub(crate) jobs: usize,
    /// The faults of all histories. `None`: most are ordinary, and some are lasting.
    pub(crate) faults: Option<Faults>,
}

impl Batch {
    /// The options that choose the kind of a seed's history. The short tests use the first seeds,
    /// so those keep their random faults.
    pub(crate) fn options_of(&self, seed: u64) -> &'static [&'static str] {
        match self.faults {
            Some(Faults::Correlated) => &["--correlated"],
            Some(Faults::Lasting) => &["--lasting"],
            None if seed % 4 == 3 && seed > 7 => &["--lasting"],
            Some(Faults::Ordinary) | None => &[],
        }
    }
}

impl Command {
    pub(crate) fn parse(arguments: &[String]) -> Result<Self, String> {
        let mut words = Vec::new();
        let mut seed = None;
        let mut seeds = None;
        let mut batch = Batch {
            seeds: 0..0,
            seconds: SECONDS,
            brokers: BROKERS,
            jobs: thread::available_parallelism().map_or(1, usize::from),
            faults: None,
        };
        let mut trace = None;
        let mut aloud = false;
        let mut scenario = None;
        let mut month = None;
        let mut half_on = None;
        let mut grows = false;
        let mut hunts = false;
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let mut value = || rest.next().ok_or_else(|| USAGE.to_owned());
            match argument.as_str() {
                "--seed" => seed = Some(number(value()?)?),
                "--seeds" => seeds = Some(range(value()?)?),
                "--seconds" => batch.seconds = number(value()?)?,
                "--brokers" => batch.brokers = number(value()?)?,
                "--jobs" => batch.jobs = number(value()?)?,
                "--trace" => trace = Some(PathBuf::from(value()?)),
                "--scenario" => scenario = Some(disaster(value()?)?),
                "--plant" => return Ok(Self::Plant(PathBuf::from(value()?))),
                "--traffic" => return Ok(Self::Traffic(number(value()?)?)),
                "--outage" => return Ok(Self::Outage(batch, number(value()?)?)),
                "--lasting" => batch.faults = Some(Faults::Lasting),
                "--correlated" => batch.faults = Some(Faults::Correlated),
                "--ordinary" => batch.faults = Some(Faults::Ordinary),
                "--links" => {
                    let aloud = arguments.iter().any(|one| one == "--aloud");
                    return Ok(Self::Links { aloud });
                }
                "--stage" => return Ok(stage(arguments)),
                "--slow" => {
                    let cell = value()?.clone();
                    return Ok(Self::Slow { cell, aloud });
                }
                "--month" => month = Some(value()?.clone()),
                "--half-on" => half_on = Some(number(value()?)?),
                "--growth" => grows = true,
                "--hunt" => hunts = true,
                "--disasters" => words.extend(disasters::all().map(|one| one.name.to_owned())),
                "--aloud" => aloud = true,
                "--help" => return Err(USAGE.to_owned()),
                // Options of the standard test runner, which have no effect here.
                "--test-threads" | "--skip" | "--format" | "--color" => drop(value()?),
                other if other.starts_with('-') => {}
                word => words.push(word.to_owned()),
            }
        }
        if half_on.is_some() && (month.is_none() || seed.is_some() || seeds.is_some()) {
            return Err(format!(
                "--half-on needs --month, and replaces --seed and --seeds\n{USAGE}"
            ));
        }
        if month.is_some() || grows {
            let first: u64 = seed.unwrap_or(0);
            let seeds = seeds.unwrap_or(first..first + 1);
            return Ok(match month {
                Some(cell) => {
                    let seeds = half_on.map_or(MonthSeeds::Each(seeds), MonthSeeds::HalfOn);
                    Self::Month { cell, seeds, aloud }
                }
                None => Self::Growth { seeds, aloud },
            });
        }
        if scenario.is_some() && (seeds.is_some() || hunts || batch.faults.is_some()) {
            return Err(format!(
                "--scenario runs one seed, so leave out --seeds, --lasting, --correlated, --ordinary and --hunt\n{USAGE}"
            ));
        }
        if let Some(seed) = seed.or_else(|| scenario.map(|_| SCENARIO_SEED)) {
            return Ok(Self::Seed(Options {
                seed,
                time: Duration::from_secs(batch.seconds),
                brokers: batch.brokers,
                scenario,
                faults: batch.faults.unwrap_or(Faults::Ordinary),
                trace,
                aloud,
            }));
        }
        if hunts {
            let seeds = seeds.unwrap_or(0..HUNTED_SEEDS);
            return Ok(Self::Hunt(Batch { seeds, ..batch }, bugs(words)?));
        }
        Ok(match seeds {
            Some(seeds) => Self::Batch(Batch { seeds, ..batch }),
            None if batch.faults.is_some() => {
                return Err(format!(
                    "--lasting, --correlated and --ordinary need seeds\n{USAGE}"
                ));
            }
            None => Self::Tests(words, batch.jobs),
        })
    }
}

fn stage(arguments: &[String]) -> Command {
    let aloud = arguments.iter().any(|one| one == "--aloud");
    Command::Stage { aloud }
}

fn number<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse()
        .map_err(|_| format!("`{text}` is not a valid number\n{USAGE}"))
}

fn disaster(name: &str) -> Result<Scenario, String> {
    let names: Vec<_> = disasters::all().map(|one| one.name).collect();
    Scenario::named(name)
        .ok_or_else(|| format!("unknown scenario `{name}`; there are {}", names.join(", ")))
}

/// Refuses a name that no planted bug has: a hunt for it would find nothing wrong.
fn bugs(names: Vec<String>) -> Result<Vec<String>, String> {
    let known: Vec<_> = planted::all().map(|one| one.name).collect();
    match names.iter().find(|name| !known.contains(&name.as_str())) {
        Some(name) => Err(format!(
            "unknown bug `{name}`; there are {}",
            known.join(", ")
        )),
        None => Ok(names),
    }
}

fn range(text: &str) -> Result<Range<u64>, String> {
    match text.split_once("..") {
        Some((from, to)) => Ok(number(from)?..number(to)?),
        None => Ok(0..number(text)?),
    }
}
