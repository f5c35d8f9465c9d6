//! `quorate manual`: writes the command reference or the man pages from the definitions of the
//! commands.

use std::path::PathBuf;

use clap::{Arg, Args, Command};

use crate::commands::completions::visible;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;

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

/// The sections that `cargo xtask docs` appends to `docs/reference/commands.md` for the site.
fn markdown(command: &Command) -> String {
    let root = visible(command);
    let mut text = String::new();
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

    fn assert_described(command: &Command, path: &str, text: &str) {
        let about = command.get_about().map(ToString::to_string);
        let about = about.unwrap_or_default();
        assert!(!about.is_empty(), "`{path}` has no description");

        let section = format!("## {path}\n\n{about}.\n\n```\n{path}");
        assert!(text.contains(&section), "`{path}` has no section");

        for inner in command.get_subcommands() {
            assert_described(inner, &format!("{path} {}", inner.get_name()), text);
        }
    }

    #[test]
    fn every_command_has_a_section_with_its_description_and_usage() {
        let command = command_line::command();

        assert_described(&visible(&command), "quorate", &markdown(&command));
    }

    #[test]
    fn reference_has_nested_commands_and_no_hidden_ones() {
        let text = markdown(&command_line::command());
        assert!(text.contains("\n### quorate topic create\n") && text.contains("--if-not-exists"));
        assert!(!text.contains("bench-load"));
        assert_eq!(text.matches("Print only results and errors").count(), 1);
    }
}
