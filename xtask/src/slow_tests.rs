//! `cargo xtask slow-tests`: the tests that `cargo test --workspace` leaves out.

use crate::task;
use crate::task::Result;

/// Each has `test = false` in its manifest.
pub(crate) const TARGETS: [&str; 13] = [
    "attacks",
    "backup",
    "cli",
    "client",
    "cluster",
    "cpp",
    "exhaustive",
    "files",
    "gateway",
    "heap",
    "log",
    "promises",
    "protocol",
];

const TEST: &str = "test --config tests/simulation/optimised.toml --workspace";

/// Passes `arguments` on to `cargo test`.
pub(crate) fn run(arguments: &[&str]) -> Result {
    let mut cargo = task::command("cargo", TEST);
    cargo.args(TARGETS.iter().flat_map(|target| ["--test", target]));
    task::run(cargo.args(arguments))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::{fs, io};

    use toml::{Table, Value};

    use super::*;

    fn read(path: &str) -> String {
        fs::read_to_string(task::root().join(path)).expect(path)
    }

    /// The names of the targets with `test = false`.
    fn left_out() -> Vec<String> {
        let workspace: Table = read("Cargo.toml").parse().unwrap();

        let mut names = Vec::new();
        for member in workspace["workspace"]["members"].as_array().unwrap() {
            let path = format!("{}/Cargo.toml", member.as_str().unwrap());
            let manifest: Table = read(&path).parse().unwrap();
            let targets = manifest.get("test").and_then(Value::as_array);
            for target in targets.into_iter().flatten() {
                if target.get("test") == Some(&Value::Boolean(false)) {
                    names.push(target["name"].as_str().unwrap().to_owned());
                }
            }
        }
        names
    }

    /// Cargo runs the tests of this crate last, so this line stands near the end of its output.
    #[test]
    fn targets_that_are_left_out_are_named_in_ci() {
        let ci = read(".ci/run") + &read("xtask/src/lint.rs");
        let (mut slow, others): (Vec<_>, Vec<_>) = left_out()
            .into_iter()
            .partition(|name| TARGETS.contains(&name.as_str()));
        slow.sort();

        assert_eq!(slow, TARGETS, "each slow target needs `test = false`");
        assert!(ci.contains("cargo xtask slow-tests"));
        for name in others {
            let option = format!("--test {name}");
            assert!(ci.contains(&option), "no step of CI has `{option}`");
        }

        // The test runner hides what `eprintln!` writes.
        let advice = "LEFT OUT: the slow tests. This runs them:\n    cargo xtask slow-tests";
        writeln!(io::stderr(), "{advice}").unwrap();
    }
}
