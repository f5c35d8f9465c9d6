//! `cargo xtask`: generates files, runs the linters and builds packages.
//!
//! The crate has no dependencies, so that it compiles in seconds.

#![forbid(unsafe_code)]
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool for developers"
)]

mod api;
mod generate;
mod lint;
mod package;
mod task;

use std::process::ExitCode;

use crate::task::Result;

fn help() -> String {
    format!(
        "\
cargo xtask generate [NAME...]
  Rewrites generated files. Without a name, all of these:
{}  Only when named, because a change to them is a decision:
{}
cargo xtask lint [NAME...]
  Runs the linters of CI until one fails. Without a name, all of these:
{}
cargo xtask package NAME [DIR]
  Builds a fully optimised package in DIR, by default target/packages:
{}",
        task::list(generate::DERIVED),
        task::list(generate::DECISIONS),
        task::list(lint::LINTS),
        task::list(package::PACKAGES),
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
        ["generate", names @ ..] => generate::run(names),
        ["lint", names @ ..] => lint::run(names),
        ["package", name] => package::run(name, &task::target_dir().join("packages")),
        ["package", name, directory] => package::run(name, &std::path::absolute(directory)?),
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
