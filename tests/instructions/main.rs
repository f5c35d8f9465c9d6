//! Compares the instruction counts of the hot paths with their budgets.
//!
//! ```sh
//! cargo test --config tests/simulation/optimised.toml --workspace --bench instructions    # compares with the budgets
//! cargo xtask generate budgets                                                            # rewrites them
//! ```
//!
//! Valgrind counts the instructions, and more than 5 % above a budget fails. A commit that raises a
//! budget says what is gained. Unlike a time, a count hardly depends on the load of the machine,
//! although the brokers' timers add a few percent if the process is starved. The counts do not
//! include the kernel and the disk.
//!
//! The counts are those of the simulator's build, which is optimised but checks for overflows. A
//! release takes fewer instructions, which
//! `cargo bench -p quorate-tests --bench instructions` counts without budgets.

mod brokers;
mod budget;
mod callgrind;
mod cluster;
mod packets;
mod paths;

use std::error::Error;
use std::process::ExitCode;

use budget::Budgets;
use paths::PATHS;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Environment variables of the counted process: the path and the number of rounds.
const PATH: &str = "QUORATE_COUNTED_PATH";
const ROUNDS: &str = "QUORATE_COUNTED_ROUNDS";

fn main() -> Outcome<ExitCode> {
    if let (Ok(name), Ok(rounds)) = (std::env::var(PATH), std::env::var(ROUNDS)) {
        let path = PATHS.iter().find(|path| path.name == name);
        (path.ok_or("no such path")?.run)(rounds.parse()?)?;
        return Ok(ExitCode::SUCCESS);
    }
    if !callgrind::is_installed() {
        eprintln!("NOT RUN: counting instructions needs valgrind");
        // With `CI` set, a check that cannot run is a failure.
        let required = std::env::var_os("CI").is_some();
        return Ok(ExitCode::from(u8::from(required)));
    }
    let budgets = Budgets::load()?;
    let mut counted = Vec::new();
    for path in &PATHS {
        let count = callgrind::count(path)?;
        println!("{}", budgets.line(path, count));
        counted.push((path, count));
    }
    if std::env::var_os("QUORATE_GENERATE").is_some() {
        return budget::save(&counted).map(|()| ExitCode::SUCCESS);
    }
    let violations: Vec<_> = counted
        .iter()
        .filter_map(|(path, count)| budgets.violation(path, *count))
        .collect();
    for violation in &violations {
        eprintln!("\n{violation}");
    }
    Ok(if violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
