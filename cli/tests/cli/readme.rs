//! Runs the program and the commands of README.md, and the commands of docs/start.md, with a
//! cluster on the default ports.
//!
//! The cluster runs in its own network namespace, so that its ports are free.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use quorate_tests::could_not_run;

use crate::process::{CommandOutput, Home, binary, read};

/// The program of README.md, word for word.
#[expect(clippy::print_stdout, reason = "it shows what it does")]
mod program {
    include!("readme/hello.rs");

    pub(super) fn run() -> quorate::Result<()> {
        main()
    }
}

#[path = "../../../xtask/src/tutorial/steps.rs"]
mod steps;

/// With this variable, the test process runs the program.
const BE_THE_PROGRAM: &str = "BE_THE_PROGRAM_OF_THE_README";

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_owned()
}

fn readme() -> String {
    read(&workspace().join("README.md"))
}

/// The text between `before` and the next end of a code block.
fn block(text: &str, before: &str) -> String {
    let (_, rest) = text.split_once(before).expect(before);
    rest.split_once("```").unwrap().0.to_owned()
}

/// Runs a script in `quorate dev`, in its own network namespace; returns `None` if this machine
/// does not allow one.
fn develop(test: &str, brokers: u8, script: &str) -> Option<CommandOutput> {
    let start = format!("exec quorate dev --nodes {brokers} -- sh -ec \"$0\"");
    isolate(test, &start, script)
}

/// Runs a script beside `quorate dev`, as in a second terminal.
fn beside_dev(test: &str, script: &str) -> Option<CommandOutput> {
    let start = "quorate dev --nodes 1 >&2 & dev=$!
        until quorate topic list >&2; do kill -0 $dev || exit; sleep 0.1; done
        sh -ec \"$0\"; status=$?
        kill $dev; wait $dev; exit $status";
    isolate(test, start, script)
}

/// Runs `start` in its own network namespace, with `script` as its `$0`.
fn isolate(test: &str, start: &str, script: &str) -> Option<CommandOutput> {
    let home = Home::new();
    let isolated = ["unshare", "--user", "--map-root-user", "--net", "sh", "-c"];
    let begin = "ip link set lo up";
    let (tool, options) = isolated.split_first().unwrap();
    let probe = home.program(tool).args(options).arg(begin).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        could_not_run(test, "needs unshare, ip and a user namespace");
        return None;
    }
    let quorate = Path::new(binary());
    let directories = [quorate.parent().unwrap().to_owned()];
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = directories.into_iter().chain(std::env::split_paths(&path));
    let path: OsString = std::env::join_paths(path).unwrap();
    let start = format!("{begin} || exit; {start}");
    let mut isolated = home.program(tool);
    isolated
        .args(options)
        .args([&start, script])
        .env("PATH", path)
        .env("PROGRAM", std::env::current_exe().unwrap())
        .current_dir(workspace());
    Some(CommandOutput::of(&mut isolated))
}

#[quorate_tests::test]
fn readme_shows_the_program_that_is_tested() {
    let tested = read(&workspace().join("cli/tests/cli/readme/hello.rs"));
    assert_eq!(block(&readme(), "```rust\n"), tested);
}

#[quorate_tests::test]
fn readme_program_connects_without_configuration() {
    if std::env::var_os(BE_THE_PROGRAM).is_some() {
        program::run().unwrap();
        return;
    }
    let name = "readme::readme_program_connects_without_configuration";
    let run = format!("{BE_THE_PROGRAM}=1 \"$PROGRAM\" {name} --exact --nocapture");
    let twice = format!("{run}; {run}");

    for ran in [develop(name, 1, &twice), beside_dev(name, &twice)] {
        let Some(ran) = ran else { return };
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        let printed = ran.stdout.matches("Some(\"hello\")").count();
        assert_eq!(printed, 2, "{}", ran.stdout);
        assert!(ran.stdout.contains("duplicate: true"), "{}", ran.stdout);
    }
}

#[quorate_tests::test]
fn readme_commands_print_what_the_page_shows() {
    let page = readme();
    let steps = steps::commands(&page);
    let name = "readme::readme_commands_print_what_the_page_shows";
    let Some(ran) = develop(name, 3, &steps::script(&steps)) else {
        return;
    };

    assert_eq!(ran.code, 0, "{}\n{}", ran.stdout, ran.stderr);
    let transcript = steps::compare_outputs(&steps, &ran.stdout).unwrap();
    assert!(transcript.contains("$ quorate sub "), "{transcript}");
}

#[quorate_tests::test]
fn tutorial_commands_print_what_the_page_shows() {
    let page = read(&workspace().join("docs/start.md"));
    let steps = steps::parse(&page);
    let name = "readme::tutorial_commands_print_what_the_page_shows";
    // The script finds the process of the leader with it.
    if Home::new().program("pgrep").arg("-V").output().is_err() {
        return could_not_run(name, "there is no pgrep");
    }
    let Some(ran) = develop(name, 3, &steps::script(&steps)) else {
        return;
    };
    assert_eq!(ran.code, 0, "{}\n{}", ran.stdout, ran.stderr);
    if let Err(difference) = steps::compare(&steps, &ran.stdout, &ran.stderr) {
        panic!("{difference}");
    }
}
