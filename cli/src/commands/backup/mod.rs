//! `quorate backup`: copies a cluster into a directory or a bucket, and back.

pub(super) mod create;
pub(super) mod keys;
mod list;
mod point;
pub(super) mod progress;
mod prune;
mod restore;
pub(super) mod retry;
pub(super) mod store;
pub(super) mod topics;
mod verify;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;

/// Subcommands of `backup`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add a point to a backup; only new records are copied
    Create(create::Arguments),
    /// List the points of a backup
    List(list::Arguments),
    /// Read every byte of a backup; exit status 1 if it is damaged or too old
    Verify(verify::Arguments),
    /// Delete old points and the small files that were merged; a running writer need not stop
    Prune(prune::Arguments),
    /// Restore topics with their offsets, times, message ids and the positions of groups
    Restore(restore::Arguments),
}

pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_member(invocation.verbose, invocation.output.is_json());
    match command {
        Command::Create(arguments) => create::run(&arguments, invocation),
        Command::List(arguments) => list::run(&arguments, &invocation.output),
        Command::Verify(arguments) => verify::run(&arguments, &invocation.output),
        Command::Prune(arguments) => prune::run(&arguments, &invocation.output),
        Command::Restore(arguments) => restore::run(&arguments, invocation),
    }
}
