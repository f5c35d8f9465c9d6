//! `quorate group`: creates, lists, describes, changes and deletes consumer groups.

mod configure;
mod delete;
mod describe;
mod failing;
mod incomplete;
mod job_change;
mod jobs;
mod list;
mod park;
mod parked;
mod pause;
mod redrive;
mod reset;
mod status;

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
    /// Give the members of a group no further messages; running jobs finish
    Pause(pause::Arguments),
    /// End the pause of a group
    Resume(pause::ResumeArguments),
    /// Deliver the messages from a position on again, and keep all unfinished work
    Replay(reset::ReplayArguments),
    /// Reset a group to another position, and give up the unfinished work before it
    Reset(reset::Arguments),
    /// List the running, retrying, delayed and parked messages of a group, oldest first
    Jobs(jobs::Arguments),
    /// Deliver one unfinished message now, whatever its state
    Retry(job_change::Arguments),
    /// Mark one unfinished message as done, whatever its state
    Done(job_change::DoneArguments),
    /// Park all messages that have failed at least N times
    Park(park::Arguments),
    /// List the messages that a group has parked, with attempts and reasons
    Parked(parked::Arguments),
    /// Redeliver a group's parked messages or its dead letters
    Redrive(redrive::Arguments),
    /// Delete a group and its positions, or all unused groups that match a pattern
    Delete(delete::Arguments),
}

/// Runs a subcommand of `group`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    match command {
        // The client warns of the dead letters that it skips.
        Command::Redrive(_) => {
            logging::start_member(invocation.verbose, invocation.output.is_json())
        }
        _ => logging::start_client(invocation.verbose),
    }

    match command {
        Command::Create(arguments) => configure::run(&configure::CREATE, &arguments, invocation),
        Command::Set(arguments) => configure::run(&configure::SET, &arguments, invocation),
        Command::Pause(arguments) => pause::pause(&arguments, invocation),
        Command::Resume(arguments) => pause::resume(&arguments, invocation),
        Command::Jobs(arguments) => jobs::run(&arguments, invocation),
        Command::Retry(arguments) => job_change::retry(&arguments, invocation),
        Command::Done(arguments) => job_change::finish(&arguments, invocation),
        Command::Park(arguments) => park::run(&arguments, invocation),
        Command::Parked(arguments) => parked::run(&arguments, invocation),
        Command::List(arguments) => list::run(arguments, invocation),
        Command::Describe(arguments) => describe::run(arguments, invocation),
        Command::Replay(arguments) => reset::replay(&arguments, invocation),
        Command::Reset(arguments) => reset::run(&arguments, invocation),
        Command::Redrive(arguments) => redrive::run(&arguments, invocation),
        Command::Delete(arguments) => delete::run(&arguments, invocation),
    }
}
