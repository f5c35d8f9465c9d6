//! The text of `quorate --help`, which groups the commands by task. clap has only one heading for
//! all subcommands.

use clap::Command;

/// The headings and their commands, beginning with what a new user needs.
const TASKS: &[(&str, &[&str])] = &[
    ("Get started", &["dev", "pub", "sub", "work"]),
    (
        "Manage topics and messages",
        &[
            "topic", "group", "apply", "read", "get", "spool", "producer",
        ],
    ),
    ("Set up this command", &["join", "ctx", "completions"]),
    (
        "Run a cluster",
        &["serve", "cluster", "manifests", "backup", "mirror"],
    ),
    (
        "Control access",
        &["cert", "acl", "quota", "gateway", "audit"],
    ),
    ("Diagnose a problem", &["doctor", "explain", "debug"]),
    #[cfg(feature = "tools")]
    ("Test and measure", &["demo", "bench", "torture"]),
];

/// Gives the root command a help text with these headings.
pub(super) fn group_by_task(root: Command) -> Command {
    let mut lines = vec!["{about}\n\n{usage-heading} {usage}".to_owned()];

    for (heading, names) in TASKS {
        lines.push(format!("\n{heading}:"));
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            lines.push(format!("  {name:11}  {about}"));
        }
    }

    lines.push("\nOptions:\n{options}".to_owned());
    lines.push("\n`quorate COMMAND --help` describes one command.".to_owned());
    root.help_template(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::command;

    /// The reference and the man page list the commands in the order of their definitions.
    #[test]
    fn tasks_have_each_command_once_in_the_defined_order() {
        let root = command();
        let visible = root.get_subcommands().filter(|inner| !inner.is_hide_set());
        let defined: Vec<_> = visible.map(Command::get_name).collect();

        let grouped: Vec<_> = TASKS
            .iter()
            .flat_map(|(_, names)| *names)
            .copied()
            .collect();

        assert_eq!(grouped, defined);
    }

    /// clap does not wrap the text of a template.
    #[test]
    fn help_describes_each_command_in_one_line() {
        let root = command();
        let help = root.clone().render_help().to_string();

        for inner in root.get_subcommands().filter(|inner| !inner.is_hide_set()) {
            let start = format!("  {} ", inner.get_name());
            let about = inner.get_about().unwrap().to_string();
            let line = help.lines().find(|line| line.starts_with(&start)).unwrap();
            assert!(line.ends_with(&about) && line.len() <= 100, "{line}");
        }
    }
}
