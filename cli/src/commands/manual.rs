//! `quorate manual`: writes the command reference or the man pages from the definitions of the
//! commands.

use std::path::PathBuf;

use clap::{Arg, Args, Command};

use crate::commands::completions::visible;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;

const INTRODUCTION: &str = "# Commands

<!-- Generated: cargo xtask generate commands -->

Every command and option of `quorate`. `quorate COMMAND --help` prints the same, and the Debian package has it as man pages, such
as `man quorate-topic-create`. [Exit codes](../operations/monitoring/README.md#exit-codes) are the same for all commands.

Of the options under `quorate`, every command takes `--json`, `--quiet`, `--verbose` and `--set`, and commands that connect to a cluster
take the others. They may stand before or after the command, and are not repeated below.
";

/// Arguments of `manual`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Write man pages into this directory, instead of Markdown to standard output
    #[arg(long, value_name = "DIR")]
    man: Option<PathBuf>,
}

/// Prints the reference, or writes the man pages.
pub(crate) fn run(
    arguments: &Arguments,
    command: &Command,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    match &arguments.man {
        Some(directory) => {
            let command = visible(command).version(env!("CARGO_PKG_VERSION"));
            clap_mangen::generate_to(command, directory)
                .map_err(|error| Failure::file("write to", directory, &error))?;
        }
        None => invocation.output.bytes(markdown(command).as_bytes())?,
    }
    Ok(Exit::Done)
}

fn markdown(command: &Command) -> String {
    let root = visible(command);
    let mut text = INTRODUCTION.to_owned();
    add_section(&mut text, &root, "quorate", &[]);
    text
}

/// Adds a command and its subcommands. `described` are the options that need not be listed again.
fn add_section(text: &mut String, command: &Command, path: &str, described: &[&Arg]) {
    let is_described = |arg: &Arg| {
        let same =
            |known: &&Arg| (known.get_long(), known.get_help()) == (arg.get_long(), arg.get_help());
        described.iter().any(same)
    };
    let help = command
        .clone()
        .bin_name(path)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .term_width(120)
        .help_template("{usage}\n\n{all-args}")
        .mut_args(|arg| {
            let hidden = is_described(&arg);
            arg.hide(hidden)
        })
        .render_help()
        .to_string();
    let lines: Vec<_> = help.trim_end().lines().map(str::trim_end).collect();
    let level = if path.matches(' ').count() > 1 {
        "###"
    } else {
        "##"
    };
    let about = command
        .get_about()
        .map(ToString::to_string)
        .unwrap_or_default();
    text.extend([
        "\n",
        level,
        " ",
        path,
        "\n\n",
        &about,
        ".\n\n```\n",
        &lines.join("\n"),
        "\n```\n",
    ]);
    let own: Vec<_> = command.get_arguments().collect();
    let described = if described.is_empty() {
        &own
    } else {
        described
    };
    for inner in command.get_subcommands() {
        add_section(
            text,
            inner,
            &format!("{path} {}", inner.get_name()),
            described,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line;

    #[cfg(feature = "tools")]
    #[test]
    fn command_reference_is_fresh() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
        if std::env::var_os("QUORATE_GENERATE").is_some() {
            std::fs::write(page, markdown(&command_line::command())).unwrap();
        }
        assert!(
            std::fs::read_to_string(page).unwrap() == markdown(&command_line::command()),
            "docs/reference/commands.md is stale: run cargo xtask generate commands"
        );
    }

    #[test]
    fn reference_has_nested_commands_and_no_hidden_ones() {
        let text = markdown(&command_line::command());
        assert!(text.contains("\n### quorate topic create\n") && text.contains("--if-not-exists"));
        assert!(!text.contains("bench-load") && !text.contains("--found-until"));
        assert_eq!(text.matches("Print only results and errors").count(), 1);
    }
}
