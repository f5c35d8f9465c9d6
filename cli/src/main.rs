//! The `quorate` command: parses the command line, runs one command and prints errors.
#![forbid(unsafe_code)]

mod client;
mod command_line;
mod commands;
mod failure;
mod host;
mod input;
mod invocation;
#[cfg_attr(
    not(feature = "tools"),
    expect(dead_code, reason = "only the tools kill and restart brokers")
)]
mod local;
mod logging;
mod output;
mod process;
mod server;
#[cfg(feature = "tools")]
mod tools;

use std::process::ExitCode;

use clap::error::ErrorKind;

use crate::command_line::arguments::{Command, CommandLine};
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;

fn main() -> ExitCode {
    let exit = match command_line::parse() {
        Ok(line) => execute(line),
        Err(error) => report_parse_error(&error),
    };
    ExitCode::from(exit.code())
}

fn execute(line: CommandLine) -> Exit {
    let invocation = Invocation {
        output: Output::new(line.common.json, line.common.quiet),
        verbose: line.common.verbose,
        overrides: line.common.set,
        connection: line.connection,
    };
    let log = logging::flush_on_drop();
    let result = run(line.command, &invocation);
    drop(log);
    let flushed = invocation.output.flush();
    match result.and_then(|exit| flushed.map(|()| exit)) {
        Ok(exit) => exit,
        Err(failure) => {
            invocation.output.failure(&failure);
            failure.exit()
        }
    }
}

fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    match command {
        #[cfg(feature = "tools")]
        Command::Bench(arguments) => tools::bench::run(&arguments, invocation),
        #[cfg(feature = "tools")]
        Command::BenchLoad => tools::bench::run_worker(invocation),
        #[cfg(feature = "tools")]
        Command::BenchSkeleton => tools::bench::run_skeleton_process(),
        #[cfg(feature = "tools")]
        Command::Demo(arguments) => tools::demo::run(&arguments, invocation),
        #[cfg(feature = "tools")]
        Command::DemoStep(arguments) => tools::demo::processing_step::run(&arguments, invocation),
        Command::Dev(arguments) => commands::dev::run(arguments, invocation),
        #[cfg(feature = "tools")]
        Command::Torture(arguments) => tools::torture::run(&arguments, invocation),
        #[cfg(feature = "tools")]
        Command::TortureMember(arguments) => {
            tools::torture::member_process::run(&arguments, invocation)
        }
        Command::Serve(arguments) => server::serve::run(&arguments, invocation),
        Command::Pub(arguments) => commands::publish::run(arguments, invocation),
        Command::Sub(arguments) => commands::sub::run(arguments, invocation),
        Command::Work(arguments) => commands::work::run(arguments, invocation),
        Command::WorkWatchdog => commands::work::watchdog::run(),
        Command::Read(arguments) => commands::read::run(arguments, invocation),
        Command::Get(arguments) => commands::get::run(arguments, invocation),
        Command::Topic(command) => commands::topic::run(command, invocation),
        Command::Group(command) => commands::group::run(command, invocation),
        Command::Producer(command) => commands::producer::run(&command, invocation),
        Command::Join(arguments) => commands::join::run(&arguments, invocation),
        Command::Acl(command) => commands::acl::run(command, invocation),
        Command::Spool(command) => commands::spool::run(command, invocation),
        Command::Quota(command) => commands::quota::run(command, invocation),
        Command::Apply(arguments) => commands::apply::run(&arguments, invocation),
        Command::Cert(command) => commands::cert::run(command, invocation),
        Command::Cluster(command) => commands::cluster::run(command, invocation),
        Command::Backup(command) => commands::backup::run(command, invocation),
        Command::Mirror(arguments) => commands::mirror::run(&arguments, invocation),
        Command::Manifests(command) => commands::manifests::run(&command, invocation),
        Command::Audit(arguments) => commands::audit::run(&arguments, invocation),
        Command::Debug(command) => commands::debug::run(&command, invocation),
        Command::Doctor(arguments) => commands::doctor::run(arguments, invocation),
        Command::Gateway(command) => commands::gateway::run(command, invocation),
        Command::Explain(arguments) => commands::explain::run(&arguments, invocation),
        Command::Ctx(command) => commands::ctx::run(command, invocation),
        Command::Manual(arguments) => {
            commands::manual::run(&arguments, &command_line::command(), invocation)
        }
        Command::Completions(arguments) => {
            commands::completions::run(&arguments, &command_line::command(), invocation)
        }
    }
}

/// Prints help and version to standard output, and any other problem as a usage error.
fn report_parse_error(error: &clap::Error) -> Exit {
    let json = std::env::args_os().any(|argument| argument == "--json");
    let output = Output::new(json, false);
    if matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    ) {
        let printed = output.line(error.render().to_string().trim_end());
        return printed
            .and_then(|()| output.flush())
            .map_or_else(|f| f.exit(), |()| Exit::Done);
    }
    let text = failure::without_keys(error.render().to_string());
    let text = failure::without_passwords(&text);
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand && !json {
        output.help(text.trim_end());
        return Exit::Usage;
    }
    let text = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
    let text = text
        .strip_suffix("For more information, try '--help'.")
        .unwrap_or(text)
        .trim_end();
    let (message, rest) = text.split_once('\n').unwrap_or((text, ""));
    let failure = Failure::usage(message);
    let failure = match rest.trim() {
        "" => failure,
        rest => failure.with_cause(rest),
    };
    let help = format!("{} --help", command_line::named_command());
    output.failure(&failure.with_help(help));
    Exit::Usage
}
