//! `quorate completions SHELL`: prints a completion script.

use clap::{Arg, ArgGroup, Command};
use clap_complete::Shell;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;

const NAME: &str = "quorate";
/// The first line of the script for zsh: it makes zsh load the script from a directory of
/// completions.
const ZSH_HEAD: &str = "#compdef quorate\n";
/// The completion system may not be initialized in a zsh that sources the script.
const ZSH_START: &str = "(( $+functions[compdef] )) || { autoload -U compinit && compinit -i; }\n";

/// Arguments of `completions`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Shell that will read the script, such as with `source <(quorate completions bash)`
    shell: Shell,
}

/// Prints the script for `command`.
pub(crate) fn run(
    arguments: &Arguments,
    command: &Command,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut visible(command), NAME, &mut script);
    let output = &invocation.output;
    match script.strip_prefix(ZSH_HEAD.as_bytes()) {
        Some(rest) => {
            output.bytes(ZSH_HEAD.as_bytes())?;
            output.bytes(ZSH_START.as_bytes())?;
            output.bytes(rest)?;
        }
        None => output.bytes(&script)?,
    }
    Ok(Exit::Done)
}

/// The command without its hidden subcommands and options, which only this program uses.
pub(super) fn visible(command: &Command) -> Command {
    // clap needs `'static` names. Leaking is harmless: the process exits after this command.
    let name: &'static str = command.get_name().to_owned().leak();
    let hidden: Vec<_> = command
        .get_arguments()
        .filter(|arg| arg.is_hide_set())
        .map(Arg::get_id)
        .collect();
    let arguments = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let groups = command.get_groups().map(|group| {
        let members = group.get_args().filter(|id| !hidden.contains(id));
        ArgGroup::new(group.get_id().clone()).args(members.cloned())
    });
    let subcommands = command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set());
    let shown = Command::new(name)
        .args(arguments.cloned())
        .groups(groups)
        .subcommands(subcommands.map(visible));
    match command.get_about() {
        Some(about) => shown.about(about.clone()),
        None => shown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line;

    #[test]
    fn script_has_no_hidden_commands_or_options() {
        let mut script = Vec::new();
        let mut command = visible(&command_line::command());
        clap_complete::generate(Shell::Bash, &mut command, NAME, &mut script);
        let script = String::from_utf8(script).unwrap();
        assert_eq!(script.contains("bench"), cfg!(feature = "tools"));
        for shown in ["doctor", "--key-file", "--set"] {
            assert!(script.contains(shown), "no {shown}");
        }
        for hidden in ["bench-load", "bench-skeleton", "demo-step", "--parent"] {
            assert!(!script.contains(hidden), "{hidden}");
        }
    }
}
