//! `cargo xtask lint platforms`: type-checks the code for macOS and Windows. Nothing is linked.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::task;
use crate::task::Result;

/// Each target, and what must compile for it. The code behind the feature `age` is the same on all
/// systems, so macOS also checks the build without it. A check of its own would compile most crates
/// once more, because `age` changes the features of libraries below them.
const TARGETS: [(&str, &str); 2] = [
    (
        "aarch64-apple-darwin",
        "-p quorate -p quorate-ffi -p quorate-test -p quorate-cli --no-default-features \
         --features quorate-ffi/default,quorate-cli/otlp,quorate-cli/s3,quorate-cli/tools",
    ),
    ("x86_64-pc-windows-msvc", "-p quorate --lib --tests"),
];
/// The exit status of `.ci/cross` after it has printed `NOT RUN`.
const TARGET_IS_MISSING: i32 = 69;

pub(crate) fn check() -> Result {
    let lock = fs::read_to_string(task::root().join("Cargo.lock"))?;
    let library = native_library(&lock).ok_or("Cargo.lock has no aws-lc-sys")?;
    for (target, packages) in TARGETS {
        let arguments = format!("{target} check --locked --keep-going --color never {packages}");
        let mut command = task::command(task::root().join(".ci/cross"), &arguments);
        // These replace the build script of AWS-LC, which needs a C compiler for the target.
        // The universal bindings declare the function for private seeds themselves.
        for setting in [
            "rustc-cfg=['universal','aws_lc_has_native_private_seed']",
            "include='none'",
        ] {
            command.args(["--config", &format!("target.{target}.{library}.{setting}")]);
        }
        let mut cargo = command.stderr(Stdio::piped()).spawn()?;
        let mut has_warnings = false;
        for line in BufReader::new(cargo.stderr.take().ok_or("no pipe")?).lines() {
            let line = line?;
            has_warnings |= counts_warnings(&line);
            println!("{line}");
        }

        let status = cargo.wait()?;
        if status.code() == Some(TARGET_IS_MISSING) && !task::is_ci() {
            continue;
        }
        task::check(&task::describe(&command), Ok(status))?;
        if has_warnings {
            return Err(format!("the code has warnings for {target}").into());
        }
    }
    Ok(())
}

/// The name by which Cargo knows the C library of `aws-lc-sys`.
fn native_library(lock: &str) -> Option<String> {
    let (_, rest) = lock.split_once("name = \"aws-lc-sys\"\nversion = \"")?;
    let (version, _) = rest.split_once('"')?;
    Some(format!("aws_lc_{}", version.replace('.', "_")))
}

/// Whether this is the line with which Cargo sums up the warnings of a crate. `-D warnings` would
/// replace the developer's own compiler flags.
fn counts_warnings(line: &str) -> bool {
    line.starts_with("warning: `") && line.contains(") generated ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_warnings_of_a_crate_count() {
        assert!(counts_warnings(
            "warning: `quorate` (lib test) generated 1 warning"
        ));
        assert!(!counts_warnings(
            "warning: spurious network error (3 tries remaining)"
        ));
    }
}
