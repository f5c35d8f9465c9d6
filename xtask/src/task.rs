//! Named tasks, and the commands that they run.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::{env, fs};

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// A generator, a linter or a kind of package.
pub(crate) struct Task<A> {
    pub(crate) name: &'static str,
    /// The description in `--help`.
    pub(crate) about: &'static str,
    pub(crate) action: A,
}

/// The lines of `--help` for these tasks.
pub(crate) fn list<A>(tasks: &[Task<A>]) -> String {
    tasks
        .iter()
        .map(|task| format!("    {:16}{}\n", task.name, task.about))
        .collect()
}

/// The tasks with these names, in the order of `tasks`. An unknown name is an error.
pub(crate) fn select<'a, A>(
    tasks: impl Iterator<Item = &'a Task<A>> + Clone,
    names: &[&str],
) -> Result<Vec<&'a Task<A>>> {
    let known: Vec<_> = tasks.clone().map(|task| task.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(format!("unknown name `{name}`; expected {}", known.join(", ")).into());
    }
    Ok(tasks.filter(|task| names.contains(&task.name)).collect())
}

/// The root of the repository.
pub(crate) fn root() -> &'static Path {
    let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
    xtask.parent().unwrap_or(xtask)
}

/// Cargo's output directory.
pub(crate) fn target_dir() -> PathBuf {
    root().join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// A directory for intermediate files, without those of an earlier run.
pub(crate) fn empty_directory(name: &str) -> Result<PathBuf> {
    let directory = target_dir().join("xtask").join(name);
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// A command that runs in the root of the repository. `arguments` are split at spaces.
pub(crate) fn command(program: impl AsRef<OsStr>, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace());
    command.current_dir(root());
    // `cargo run` sets these for this crate. Build scripts such as that of `ring` watch them, so a
    // nested cargo would rebuild their crates.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// The Python interpreter: `PYTHON` if it is set, as in the scripts of this repository.
pub(crate) fn python(arguments: &str) -> Command {
    let program = env::var_os("PYTHON").unwrap_or_else(|| "python3".into());
    command(program, arguments)
}

/// Whether a directory of `PATH` has this program.
pub(crate) fn is_installed(program: impl AsRef<Path>) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|directory| directory.join(&program).is_file())
}

/// Runs a command with the standard streams of this process, and fails if it does.
pub(crate) fn run(command: &mut Command) -> Result {
    let status = command.status();
    check(&describe(command), status)
}

/// Runs a tool that a developer's machine may lack. Where `CI` is set, a missing tool is an error.
pub(crate) fn run_if_installed(command: &mut Command) -> Result {
    let tool = command.get_program();
    if is_installed(tool) {
        return run(command);
    }
    not_run(tool.as_ref())
}

/// Whether `CI` is set, so that no check may be left out.
pub(crate) fn is_ci() -> bool {
    env::var_os("CI").is_some_and(|value| !value.is_empty())
}

/// Reports a check that is left out for lack of this tool.
pub(crate) fn not_run(tool: &Path) -> Result {
    let missing = format!("{} is missing; .ci/tools installs it", tool.display());
    if is_ci() {
        return Err(missing.into());
    }
    println!("NOT RUN: {missing}");
    Ok(())
}

/// As [`run`], but returns the standard output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let mut stdout = Vec::new();
    let status = command.stderr(Stdio::inherit()).output().map(|output| {
        stdout = output.stdout;
        output.status
    });
    check(&describe(command), status)?;
    Ok(String::from_utf8(stdout)?)
}

/// Turns a failure to start, or an exit status other than 0, into an error that names the command.
pub(crate) fn check(description: &str, status: std::io::Result<ExitStatus>) -> Result {
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`{description}` failed with {status}").into()),
        Err(error) => Err(format!("cannot run `{description}`: {error}").into()),
    }
}

/// The command line, for error messages.
pub(crate) fn describe(command: &Command) -> String {
    let words: Vec<_> = std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(OsStr::to_string_lossy)
        .collect();
    words.join(" ")
}
