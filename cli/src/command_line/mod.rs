//! Parses the command line. Repeatable options accumulate before and after the subcommand, whereas
//! for a global option clap would keep only the occurrences after it.

pub(crate) mod arguments;
mod dashed_names;
mod overview;

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};

use crate::command_line::arguments::{CommandLine, Common};

/// The ids of these options, which are the names of their fields in [`Common`].
const SET: &str = "set";
const VERBOSE: &str = "verbose";

/// Parses the arguments of this process.
pub(crate) fn parse() -> Result<CommandLine, clap::Error> {
    parse_from(std::env::args_os())
}

/// The command that the arguments of this process name, such as `quorate topic create`, even if they
/// are not valid.
pub(crate) fn named_command() -> String {
    let matches = command().ignore_errors(true).try_get_matches().ok();
    let first = matches.as_ref().and_then(ArgMatches::subcommand);
    let subcommands = std::iter::successors(first, |(_, inner)| inner.subcommand());

    let mut words = vec!["quorate"];
    words.extend(subcommands.map(|(name, _)| name));
    words.join(" ")
}

/// The whole command, with all options that each subcommand accepts.
pub(crate) fn command() -> Command {
    let command = overview::group_by_task(CommandLine::command());
    let repeated: Vec<_> = command
        .get_arguments()
        .filter(|arg| [SET, VERBOSE].contains(&arg.get_id().as_str()))
        .cloned()
        .collect();
    command.mut_subcommands(|inner| with(&repeated, inner))
}

fn with(repeated: &[Arg], command: Command) -> Command {
    let command = command.args(repeated.iter().cloned());
    command.mut_subcommands(|inner| with(repeated, inner))
}

fn parse_from(
    arguments: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<CommandLine, clap::Error> {
    let words: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
    let matches = dashed_names::matches(command(), &words)?;
    let mut line =
        CommandLine::from_arg_matches(&matches).map_err(|error| error.format(&mut command()))?;
    let mut inner = matches.subcommand();
    while let Some((_, matches)) = inner {
        line.common.add(matches);
        check_one_cluster(&line, matches)?;
        inner = matches.subcommand();
    }
    Ok(line)
}

/// Refuses an option that names one cluster before a subcommand and another one after it.
fn check_one_cluster(line: &CommandLine, inner: &ArgMatches) -> Result<(), clap::Error> {
    let target = &line.connection;
    for (id, before) in [("context", &target.context), ("servers", &target.servers)] {
        // Not every subcommand has these options.
        if let (Some(before), Ok(Some(after))) = (before, inner.try_get_one::<String>(id))
            && before != after
        {
            let message = format!("--{id} is given twice with different values: remove one");
            return Err(command().error(ErrorKind::ArgumentConflict, message));
        }
    }
    Ok(())
}

impl Common {
    /// Adds the options after a subcommand. They override earlier ones, because they are later in
    /// the list.
    fn add(&mut self, matches: &ArgMatches) {
        let set = matches.get_many::<(String, String)>(SET);
        self.set.extend(set.into_iter().flatten().cloned());
        self.verbose = self.verbose.saturating_add(matches.get_count(VERBOSE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn repeated_options_add_up_around_the_command() {
        let line = "quorate -v --set a.b=1 topic --set c.d=2 list -v --set a.b=3";
        let common = parse_from(line.split(' ')).unwrap().common;
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let expected = [pair("a.b", "1"), pair("c.d", "2"), pair("a.b", "3")];
        assert_eq!((common.set, common.verbose), (expected.to_vec(), 2));
    }

    #[test]
    fn time_without_a_unit_is_refused_where_it_deletes() {
        for line in [
            "topic set a --retention-time 7",
            "topic create a --retention-time=1",
            "topic set -a --dedup-window 24",
            "topic create a --dedup-window 24",
            "pub a b --ttl 10",
            "pub a b --ttl 0",
            "topic delete-records a --before time:-30",
            "group reset a --to time:-30",
            "backup create b --keep 30",
            "backup prune b --keep 30",
        ] {
            let refused = parse_from(format!("quorate {line}").split(' ')).expect_err(line);
            assert!(refused.to_string().contains("unit"), "{line}: {refused}");
        }
    }

    #[test]
    fn number_needs_no_unit_if_it_is_clear() {
        for line in [
            "topic set a --retention-time 0 --dedup-window 0 --retention-bytes 5_000",
            "topic set a --set topic.retention_time_ms=7",
            "read a --from time:-60000",
            "pub a time:-30 --delay 10 --header from=time:-30",
        ] {
            parse_from(format!("quorate {line}").split(' ')).expect(line);
        }
    }

    #[test]
    fn name_may_begin_with_a_dash() {
        for line in [
            "topic describe -x",
            "topic set -hot --replicas 3 -y",
            "group jobs -x --state running",
            "group done -x -y.z/0@1",
            "sub -x --partition 0 --from offset:1 --count 1",
            "sub orders --group -x",
            "acl allow client/a consume -x --group -y.z",
        ] {
            parse_from(format!("quorate {line}").split(' ')).expect(line);
        }
    }

    #[test]
    fn misspelled_option_is_no_name() {
        for line in [
            "topic create --dry-rnu",
            "topic create -q --dry-rnu",
            "topic delete -f orders",
            "pub orders -x",
            "sub orders -f",
            "sub -x --form earliest",
        ] {
            parse_from(format!("quorate {line}").split(' ')).expect_err(line);
        }
    }
}
