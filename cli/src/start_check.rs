//! Checks that a running broker could start again, by running `quorate serve --check`.
//!
//! The program is found as at the start of this process. So after an upgrade the new version checks, which is the one that will
//! start.

use std::env;
use std::path::Path;
use std::process::Output;
use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

/// Runs the check with a broker's configuration file and `--set` flags. The error has the problems as one text.
pub(crate) fn run(
    file: Option<&Path>,
    flags: &[(String, String)],
) -> impl Future<Output = Result<(), String>> + use<> {
    let program = env::args_os().next().unwrap_or_default();
    let mut command = Command::new(&program);
    command.args(["serve", "--check", "--json"]);
    if let Some(file) = file {
        command.arg("--config").arg(file);
    }
    command.args(
        flags
            .iter()
            .map(|(key, value)| format!("--set={key}={value}")),
    );
    command.stdin(Stdio::null()).kill_on_drop(true);
    async move {
        match command.output().await {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(problems(&output)),
            Err(error) => Err(format!("cannot run {}: {error}", program.display())),
        }
    }
}

fn problems(output: &Output) -> String {
    let printed = String::from_utf8_lossy(&output.stderr);
    let problems = printed.lines().filter_map(|line| {
        let Ok(object) = serde_json::from_str::<Value>(line) else {
            return Some(line.to_owned());
        };
        let message = object.pointer("/error/message")?.as_str()?;
        Some(message.to_owned())
    });
    let problems: Vec<_> = problems.collect();
    match problems.is_empty() {
        true => format!("`quorate serve --check` ended with {}", output.status),
        false => problems.join("; "),
    }
}
