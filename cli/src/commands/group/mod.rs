//! `quorate group`: creates, lists, describes, changes and deletes consumer groups.

mod aside;
mod configure;
mod delete;
mod describe;
mod drop;
mod incomplete;
mod list;
mod redrive;
mod reset;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;

/// The subcommands of `group`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a group before its first member joins
    Create(configure::Arguments),
    /// List all consumer groups with their lag and their last use
    List(list::Arguments),
    /// Show the members of a group, and its position in each partition
    Describe(describe::Arguments),
    /// Change settings of a group; its members may be connected
    Set(configure::Arguments),
    /// Reset a group to another position; its members may be connected
    Reset(reset::Arguments),
    /// List the messages that a group has parked, with attempts and reasons
    Aside(aside::Arguments),
    /// Redeliver a group's parked messages or its dead letters
    Redrive(redrive::Arguments),
    /// Mark parked messages as done
    Drop(drop::Arguments),
    /// Delete a group and its positions, or all unused groups that match a pattern
    Delete(delete::Arguments),
}

/// Runs a subcommand of `group`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    match command {
        Command::Create(arguments) => configure::run(&configure::CREATE, &arguments, invocation),
        Command::Set(arguments) => configure::run(&configure::SET, &arguments, invocation),
        Command::Aside(arguments) => aside::run(&arguments, invocation),
        Command::List(arguments) => list::run(arguments, invocation),
        Command::Describe(arguments) => describe::run(arguments, invocation),
        Command::Reset(arguments) => reset::run(&arguments, invocation),
        Command::Redrive(arguments) => redrive::run(&arguments, invocation),
        Command::Drop(arguments) => drop::run(&arguments, invocation),
        Command::Delete(arguments) => delete::run(&arguments, invocation),
    }
}
