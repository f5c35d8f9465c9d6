//! Accepts a topic or a group named like `-x` without a `--` before it, because messages of brokers
//! and clients put names into the commands that they advise.

use std::ffi::OsString;

use clap::error::{Error, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

/// The ids of the arguments that name a topic, a group or a record.
const NAMES: [&str; 6] = ["name", "topic", "topics", "group", "groups", "record"];
/// The letters of all short options.
const SHORT_OPTIONS: [char; 5] = ['h', 'q', 'v', 'y', 'V'];

/// Parses a line as it is, and after a refusal once more with such names.
pub(super) fn matches(command: Command, words: &[OsString]) -> Result<ArgMatches, Error> {
    let refusal = match command.clone().try_get_matches_from(words) {
        Ok(matches) => return Ok(matches),
        Err(refusal) => refusal,
    };
    let mut own_words = words.iter().take_while(|word| *word != "--");
    if !own_words.any(|word| word.to_str().is_some_and(is_dashed_name)) {
        return Err(refusal);
    }

    match with_dashed_names(command).try_get_matches_from(words) {
        // The word has taken the place of the real name, as in `topic delete -f orders`.
        Err(error) if error.kind() == ErrorKind::UnknownArgument => Err(refusal),
        parsed => parsed,
    }
}

/// A word with two dashes is more likely a misspelled option.
fn is_dashed_name(word: &str) -> bool {
    word.strip_prefix('-').is_some_and(|letters| {
        !letters.starts_with('-') && !letters.trim_matches(SHORT_OPTIONS).is_empty()
    })
}

fn with_dashed_names(command: Command) -> Command {
    command
        .mut_args(accepting_a_dash)
        .mut_subcommands(with_dashed_names)
}

fn accepting_a_dash(argument: Arg) -> Arg {
    if !NAMES.contains(&argument.get_id().as_str()) || !argument.get_action().takes_values() {
        return argument;
    }
    let argument = argument.allow_hyphen_values(true);
    if argument.is_positional() {
        // A list would take the options after it for further names.
        argument.action(ArgAction::Set).num_args(1)
    } else {
        argument
    }
}
