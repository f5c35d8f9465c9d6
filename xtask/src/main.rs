//! `cargo xtask`: generates files, runs the linters and the slow tests, and builds packages and
//! the manual.
//!
//! The crate has no dependencies, so that it compiles in seconds.

#![forbid(unsafe_code)]
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool for developers"
)]

mod api;
mod build_directory;
mod generate;
mod lint;
mod package;
mod platforms;
mod report_fields;
mod site;
mod slow_tests;
mod task;
mod tutorial;

use std::process::ExitCode;

use crate::task::Result;

fn help() -> String {
    format!(
        "\
cargo xtask docs
  Builds the manual as a site in target/site. Compiles `quorate`, to add the help of every command.

cargo xtask generate [NAME...]
  Rewrites generated files. Without a name, all of these:
{}  Only when named, because a change to them is a decision:
{}
cargo xtask lint [--except] [NAME...]
  Runs the linters of CI, and names each that fails. Without a name, all of these:
{}
cargo xtask package NAME [DIR] [--target TRIPLE] [--profile dev|release|dist|pgo]
  Builds a package in DIR, by default target/packages:
{}  Only binary, deb and wheel take the options. The default profile is dist, which optimises fully.
  pgo also trains the command on this machine, and needs llvm-tools; image takes that profile too.
  TRIPLE is x86_64- or aarch64- with unknown-linux-gnu (glibc 2.28), unknown-linux-musl, or on a Mac
  apple-darwin. For Linux, pip installs Zig and auditwheel in target/package-tools.

cargo xtask slow-tests [ARGUMENT...]
  Runs the slow tests with an optimised broker and client. The arguments go to `cargo test`, such as a
  part of a test's name. The targets: {}.

cargo xtask tutorial BINARY
  Types the commands of docs/start.md with this `quorate`, and compares their output with the page.
",
        task::list(generate::DERIVED),
        task::list(generate::DECISIONS),
        task::list(lint::LINTS),
        task::list(package::PACKAGES),
        slow_tests::TARGETS.join(", "),
    )
}

fn run(arguments: &[&str]) -> Result {
    if arguments
        .iter()
        .any(|argument| matches!(*argument, "--help" | "-h"))
    {
        print!("{}", help());
        return Ok(());
    }
    match arguments {
        ["docs"] => {
            println!("{}", site::build()?.join("index.html").display());
            Ok(())
        }
        ["generate", names @ ..] => generate::run(names),
        ["lint", names @ ..] => lint::run(names),
        ["package", name, arguments @ ..] => package::run(name, arguments),
        ["slow-tests", arguments @ ..] => slow_tests::run(arguments),
        ["tutorial", binary] => tutorial::run(&std::path::absolute(binary)?),
        _ => Err(format!("expected one of the following commands.\n\n{}", help()).into()),
    }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
