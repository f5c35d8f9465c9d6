//! `quorate topic`: creates, lists, describes, changes and deletes topics.

mod create;
mod delete;
mod delete_records;
mod describe;
pub(super) mod limits;
mod list;
mod options;
mod partition;
mod promote;
mod set;

pub(super) use crate::commands::topic::set::refuse_read_only;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;

/// The subcommands of `topic`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a topic
    Create(Box<create::Arguments>),
    /// List all topics
    List(list::Arguments),
    /// Show a topic's settings and partitions
    Describe(describe::Arguments),
    /// Print the partition of a key
    Partition(partition::Arguments),
    /// Change a topic's settings, partitions or replicas
    Set(Box<set::Arguments>),
    /// Delete a topic and its records
    Delete(delete::Arguments),
    /// Delete the oldest records of a topic
    DeleteRecords(delete_records::Arguments),
    /// Let clients publish to the read-only copies of a mirror or a restore
    Promote(promote::Arguments),
}

/// Runs a subcommand of `topic`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    match command {
        Command::Create(arguments) => create::run(*arguments, invocation),
        Command::List(arguments) => list::run(arguments, invocation),
        Command::Describe(arguments) => describe::run(arguments, invocation),
        Command::Partition(arguments) => partition::run(&arguments, invocation),
        Command::Set(arguments) => set::run(*arguments, invocation),
        Command::Promote(arguments) => promote::run(&arguments, invocation),
        Command::Delete(arguments) => delete::run(arguments, invocation),
        Command::DeleteRecords(arguments) => delete_records::run(&arguments, invocation),
    }
}
