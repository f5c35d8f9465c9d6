//! `quorate acl`: manages the access rules for topics and consumer groups.

mod apply;
mod change;
mod equal;
mod list;
mod mode;
mod open_cluster;
mod rule;
mod scope;
mod suggest;
mod test;
mod trial;
mod wanted;

pub(super) use crate::commands::acl::apply::{RulesDifference, wanted_rules};
pub(super) use crate::commands::acl::equal::add_missing;
pub(super) use crate::commands::acl::mode::ChangeMode;
pub(crate) use crate::commands::acl::open_cluster::OpenCluster;
pub(super) use crate::commands::acl::rule::{FileRule, RuleLine, rules_as_toml};
pub(super) use crate::commands::acl::wanted::WantedRule;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::logging;

/// The subcommands of `acl`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Allow clients an action on topics, or reserve consumer group names for them
    Allow(change::RuleArguments),
    /// Deny clients an action; overrides every allow rule
    Deny(change::RuleArguments),
    /// Remove rules by id
    Remove(change::RemoveArguments),
    /// List the rules
    List(list::Arguments),
    /// Show whether a client is allowed an action on a topic or consumer group, and if not, why
    Test(test::Arguments),
    /// Print rules that allow what clients have done since their brokers started
    Suggest(suggest::Arguments),
    /// Replace all rules with those in a file
    Apply(apply::Arguments),
    /// Keep the rules that are on trial
    Keep(trial::Arguments),
    /// Restore the rules from before the trial
    Undo(trial::Arguments),
}

/// Runs a subcommand of `acl`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    match command {
        Command::Allow(arguments) => change::add(&arguments, false, invocation),
        Command::Deny(arguments) => change::add(&arguments, true, invocation),
        Command::Remove(arguments) => change::remove(arguments, invocation),
        Command::List(arguments) => list::run(arguments, invocation),
        Command::Test(arguments) => test::run(arguments, invocation),
        Command::Suggest(arguments) => suggest::run(arguments, invocation),
        Command::Apply(arguments) => apply::run(arguments, invocation),
        Command::Keep(arguments) => trial::end(arguments, true, invocation),
        Command::Undo(arguments) => trial::end(arguments, false, invocation),
    }
}
