//! Names the test targets that `cargo test --workspace` leaves out, near the end of its output.

use std::io::Write;
use std::{fs, io};

use toml::{Table, Value};

use crate::task;

fn read(path: &str) -> String {
    fs::read_to_string(task::root().join(path)).expect(path)
}

/// The option that selects each target with `test = false`.
fn left_out() -> Vec<String> {
    let workspace: Table = read("Cargo.toml").parse().unwrap();
    let mut options = Vec::new();
    for member in workspace["workspace"]["members"].as_array().unwrap() {
        let path = format!("{}/Cargo.toml", member.as_str().unwrap());
        let manifest: Table = read(&path).parse().unwrap();
        let targets = manifest.get("test").and_then(Value::as_array);
        for target in targets.into_iter().flatten() {
            if target.get("test") == Some(&Value::Boolean(false)) {
                options.push(format!("--test {}", target["name"].as_str().unwrap()));
            }
        }
    }
    options
}

#[test]
fn targets_that_are_left_out_are_named_in_ci() {
    let options = left_out();
    assert!(
        options.contains(&"--test cluster".to_owned()),
        "{options:?}"
    );
    let ci = read(".ci/run") + &read("xtask/src/lint.rs");
    for option in &options {
        assert!(ci.contains(option), "no step of CI has `{option}`");
    }
    // The test runner hides what `eprintln!` writes.
    writeln!(
        io::stderr(),
        "LEFT OUT: the slow tests and the rules for the source. This runs them:\n    \
         cargo test --workspace {}",
        options.join(" ")
    )
    .unwrap();
}
