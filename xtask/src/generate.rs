//! `cargo xtask generate`: rewrites the files that are derived from the source.
//!
//! Most generators are tests named `..._is_fresh`, because they need private items of their crate.
//! Such a test compares its file with the source, and rewrites it if `QUORATE_GENERATE` is set.

use std::io::{BufRead, BufReader};
use std::process::Command;

use crate::task::{Result, Task};
use crate::{api, task};

/// Generators that run by default. One that reads a generated file comes after its generator.
pub(crate) const DERIVED: &[Task<fn() -> Result>] = &[
    Task {
        name: "protocol",
        about: "the tables in protocol/PROTOCOL.md and docs/reference/error-codes.md",
        action: || test("--test protocol protocol_page_is_fresh"),
    },
    Task {
        name: "metrics",
        about: "the table in docs/reference/metrics.md",
        action: || test("--lib metrics_table_is_fresh"),
    },
    Task {
        name: "config",
        about: "docs/reference/quorate.toml",
        action: || test("--lib example_config_is_fresh"),
    },
    Task {
        name: "client-options",
        about: "docs/reference/client-options.md",
        action: || test("--lib client_options_page_is_fresh"),
    },
    Task {
        name: "topic-settings",
        about: "docs/reference/topic-settings.md",
        action: || test("--lib topic_settings_page_is_fresh"),
    },
    Task {
        name: "header",
        about: "include/quorate.h",
        action: || test("--test library header_is_fresh"),
    },
    Task {
        name: "python-abi",
        about: "python/src/quorate/_abi.py",
        action: || task::run(&mut task::python("python/generate_abi.py")),
    },
    Task {
        name: "openapi",
        about: "gateway/openapi.json",
        action: || test("--lib openapi_is_fresh"),
    },
    Task {
        name: "http",
        about: "the output of the examples in the pages about HTTP",
        action: || test("--test cli http_page_is_fresh"),
    },
    Task {
        name: "lock-outs",
        about: "the tables in docs/reference/security.md",
        action: || test("--test cli lock_out_tables_are_fresh"),
    },
    Task {
        name: "clients",
        about: "the tables in tests/conformance/coverage.md",
        action: || {
            let runner = task::root().join("tests/conformance/run");
            task::run(task::command(runner, "--check").env(VARIABLE, "1"))
        },
    },
];

/// Generators whose output a reviewer has to accept: a new format, a slower hot path, or a release.
pub(crate) const DECISIONS: &[Task<fn() -> Result>] = &[
    Task {
        name: "golden",
        about: "adds missing golden files of the protocol, the metadata and backups; changes none",
        action: || {
            // Leaves out the test that lists the files, which would race with their creation.
            test("--test protocol golden::stored_")?;
            test("--test files merging::golden_")?;
            test("--lib metadata::tests::golden::")
        },
    },
    Task {
        name: "budgets",
        about: "tests/instructions/budgets.toml, from the present instruction counts",
        action: || {
            let arguments =
                "test --config tests/simulation/optimised.toml --workspace --bench instructions";
            generate(task::command("cargo", arguments)).map(drop)
        },
    },
    Task {
        name: "sizes",
        about: "the table in docs/clients/c.md, from three optimised builds of the C library",
        action: || task::run(&mut task::python("packaging/library_sizes.py table")),
    },
    Task {
        name: "api",
        about: "xtask/api/released, which gains the present API; only for a release",
        action: api::renew,
    },
];

/// Tells a freshness test to write its file.
const VARIABLE: &str = "QUORATE_GENERATE";

pub(crate) fn run(names: &[&str]) -> Result {
    let generators = match names {
        [] => DERIVED.iter().collect(),
        _ => task::select(DERIVED.iter().chain(DECISIONS), names)?,
    };
    for generator in generators {
        println!("== generate {}", generator.name);
        (generator.action)()?;
    }
    Ok(())
}

/// Runs the tests that `selection` names, and fails if there are none.
///
/// `--workspace` resolves features as `cargo test --workspace` does, so both share one build.
fn test(selection: &str) -> Result {
    let arguments = format!("test --workspace {selection}");
    let output = generate(task::command("cargo", &arguments))?;
    if !output.iter().any(|line| reports_a_passed_test(line)) {
        return Err(format!("`cargo {arguments}` matched no test; was it renamed?").into());
    }
    Ok(())
}

fn reports_a_passed_test(line: &str) -> bool {
    line.strip_prefix("test result: ok. ")
        .is_some_and(|counts| !counts.starts_with("0 passed"))
}

/// Runs a generator, prints its output and returns it. Fails if the generator was skipped.
fn generate(mut command: Command) -> Result<Vec<String>> {
    let description = task::describe(&command);
    let (reader, writer) = std::io::pipe()?;
    command.env(VARIABLE, "1");
    command.stdout(writer.try_clone()?).stderr(writer);
    let child = command.spawn();
    // The command holds the writing end, and the pipe has no end of file until that is closed.
    drop(command);
    let mut output = Vec::new();
    for line in BufReader::new(reader).lines() {
        let line = line?;
        println!("{line}");
        output.push(line);
    }
    task::check(&description, child.and_then(|mut child| child.wait()))?;
    match output.iter().find_map(|line| line.split_once("NOT RUN: ")) {
        Some((_, reason)) => Err(format!("nothing was generated: {reason}").into()),
        None => Ok(output),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Result<Vec<String>> {
        let mut command = task::command("sh", "-c");
        command.arg(script);
        generate(command)
    }

    #[test]
    fn generator_gets_the_variable() {
        assert_eq!(shell("echo $QUORATE_GENERATE").unwrap(), ["1"]);
    }

    #[test]
    fn failed_or_skipped_generator_is_an_error() {
        let failed = shell("exit 3").unwrap_err().to_string();
        assert_eq!(failed, "`sh -c exit 3` failed with exit status: 3");
        let skipped = shell("echo 'NOT RUN: no curl' >&2").unwrap_err();
        assert_eq!(skipped.to_string(), "nothing was generated: no curl");
    }

    #[test]
    fn run_without_a_matching_test_is_recognised() {
        assert!(reports_a_passed_test(
            "test result: ok. 10 passed; 0 failed"
        ));
        assert!(!reports_a_passed_test(
            "test result: ok. 0 passed; 0 failed"
        ));
    }

    #[test]
    fn unknown_name_is_refused_before_anything_runs() {
        let error = run(&["header", "heder"]).unwrap_err().to_string();
        assert!(error.starts_with("unknown name `heder`; expected protocol, "));
    }
}
