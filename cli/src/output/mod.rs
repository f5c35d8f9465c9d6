//! All output of commands: results on standard output, everything else on standard error.

pub(crate) mod attempts;
pub(crate) mod check;
pub(crate) mod copy_notes;
pub(crate) mod delay_notes;
pub(crate) mod encoding;
pub(crate) mod group_settings;
pub(crate) mod record_line;
pub(crate) mod spool_notes;

use std::cell::RefCell;
use std::io::{BufWriter, IsTerminal, StdoutLock, Write};
use std::os::fd::AsFd;
use std::process::Stdio;
use std::{fmt, io};

use comfy_table::Table;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate::ErrorCode;
use serde::Serialize;
use tokio::io::{Interest, Ready};
use tokio::net::unix::pipe;

use crate::failure::{Exit, Failure};
use crate::output::attempts::{ATTEMPTS, shown};

/// Large enough for few system calls with many short lines.
const BUFFER_BYTES: usize = 64 * 1024;

/// Where a child command's standard output goes: to standard error if this command prints JSON.
pub(crate) fn stdout_of_child(prints_json: bool) -> Stdio {
    if prints_json {
        Stdio::from(io::stderr())
    } else {
        Stdio::inherit()
    }
}

/// Prints results as text or JSON.
pub(crate) struct Output {
    json: bool,
    quiet: bool,
    terminal: bool,
    stdout: RefCell<BufWriter<StdoutLock<'static>>>,
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Output")
            .field("json", &self.json)
            .field("quiet", &self.quiet)
            .finish()
    }
}

impl Output {
    pub(crate) fn new(json: bool, quiet: bool) -> Self {
        let stdout = io::stdout().lock();
        let terminal = stdout.is_terminal();
        let stdout = RefCell::new(BufWriter::with_capacity(BUFFER_BYTES, stdout));
        Self {
            json,
            quiet,
            terminal,
            stdout,
        }
    }

    /// Whether results are printed as JSON.
    pub(crate) const fn is_json(&self) -> bool {
        self.json
    }

    /// Whether standard output is a terminal.
    pub(crate) const fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Whether only results and errors are printed.
    pub(crate) const fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Prints one JSON object on its own line.
    pub(crate) fn object(&self, value: &impl Serialize) -> Result<(), Failure> {
        let mut stdout = self.stdout.borrow_mut();
        let failed = |error| Failure::output(&io::Error::from(error));
        serde_json::to_writer(&mut *stdout, value).map_err(failed)?;
        stdout
            .write_all(b"\n")
            .map_err(|error| Failure::output(&error))
    }

    /// Prints one line of text.
    pub(crate) fn line(&self, text: impl fmt::Display) -> Result<(), Failure> {
        let mut stdout = self.stdout.borrow_mut();
        writeln!(stdout, "{text}").map_err(|error| Failure::output(&error))
    }

    /// Prints bytes as they are.
    pub(crate) fn bytes(&self, bytes: &[u8]) -> Result<(), Failure> {
        self.stdout
            .borrow_mut()
            .write_all(bytes)
            .map_err(|error| Failure::output(&error))
    }

    /// Prints a table with a header row.
    pub(crate) fn table(&self, head: &[&str], rows: Vec<Vec<String>>) -> Result<(), Failure> {
        let mut table = Table::new();
        table
            .load_style(comfy_table::presets::NOTHING)
            .set_header(head)
            .add_rows(rows);
        self.line(table.trim_fmt())
    }

    /// Clears the terminal.
    pub(crate) fn clear(&self) -> Result<(), Failure> {
        self.bytes(b"\x1b[H\x1b[2J")
    }

    /// Writes all buffered output.
    pub(crate) fn flush(&self) -> Result<(), Failure> {
        self.stdout
            .borrow_mut()
            .flush()
            .map_err(|error| Failure::output(&error))
    }

    /// Waits until the reader of standard output has closed the pipe (`| head`), without writing to
    /// it. Never returns for other kinds of output. Must be called within a tokio runtime.
    /// Cancel-safe.
    pub(crate) async fn closed(&self) {
        let stdout = self.stdout.borrow().get_ref().as_fd().try_clone_to_owned();
        // Unchecked, because the check would make the pipe non-blocking for all processes that
        // share it. A regular file cannot be watched.
        if let Ok(stdout) = stdout.and_then(pipe::Sender::from_owned_fd_unchecked) {
            let ready = stdout.ready(Interest::ERROR).await;
            if ready.is_ok_and(Ready::is_error) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Prints a note to standard error; not with `--quiet` or `--json`.
    pub(crate) fn note(&self, text: impl fmt::Display) {
        if !self.quiet && !self.json {
            self.print_error(format_args!("{text}"));
        }
    }

    /// Prints the settings that a consumer inherits from its group. The client logs those that are
    /// ignored.
    pub(crate) fn note_inherited(&self, group: &quorate::Group) {
        let inherited = group.inherited();
        let applied = inherited
            .iter()
            .filter(|setting| setting.ignored_because.is_none());
        let settings: Vec<_> = applied.map(ToString::to_string).collect();
        if !settings.is_empty() {
            self.note(format_args!(
                "inherited from group {}: {}",
                group.name(),
                settings.join(", ")
            ));
        }

        // The default depends on the version that has created the group.
        let settings = group.settings();
        if !settings.dead_letter.is_empty() {
            let limit = settings.retry_attempts_max.to_string();
            self.note(format_args!(
                "group {} has {ATTEMPTS}: {}",
                group.name(),
                shown(ATTEMPTS, &limit)
            ));
        }
    }

    /// Prints a problem that does not stop the command.
    pub(crate) fn warning(&self, failure: &Failure) {
        if self.json {
            self.failure(failure);
        } else {
            let text = failure.to_string();
            self.print_error(format_args!("{}", text.replacen("error[", "warning[", 1)));
        }
    }

    /// Prints a warning with a hint, for a command that succeeds.
    pub(crate) fn remark(&self, message: &str, help: &str) {
        if !self.json {
            self.print_error(format_args!("warning: {message}\n  help: {help}"));
            return;
        }
        let remark = serde_json::json!({ "warning": { "message": message, "help": help } });
        self.print_error(format_args!("{remark}"));
    }

    /// Prints an error.
    pub(crate) fn failure(&self, failure: &Failure) {
        if failure.is_silent() {
            return;
        }
        match serde_json::to_string(&failure.to_json()) {
            Ok(text) if self.json => self.print_error(format_args!("{text}")),
            _ => self.print_error(format_args!("{failure}")),
        }
    }

    /// Prints the help text after an incomplete command.
    pub(crate) fn help(&self, text: &str) {
        self.print_error(format_args!("{text}"));
    }

    /// A progress bar for `total` bytes; hidden without any, and if standard error is not a
    /// terminal.
    pub(crate) fn progress(&self, total: u64) -> ProgressBar {
        if total == 0 || self.json || self.quiet || !io::stderr().is_terminal() {
            return ProgressBar::hidden();
        }
        let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr());
        let template = "{bar:40} {percent:>3}% {bytes}/{total_bytes} {eta}";
        match ProgressStyle::with_template(template) {
            Ok(style) => bar.with_style(style),
            Err(_) => bar,
        }
    }

    /// A status line; hidden if standard error is not a terminal.
    pub(crate) fn status(&self) -> ProgressBar {
        if self.json || self.quiet || !io::stderr().is_terminal() {
            return ProgressBar::hidden();
        }
        let line = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        match ProgressStyle::with_template("{spinner} {msg}") {
            Ok(style) => line.with_style(style),
            Err(_) => line,
        }
    }

    /// Asks whether a command is to do what its name says. Without a terminal the answer is yes.
    pub(crate) fn confirm(&self, question: &str) -> Result<bool, Failure> {
        if !Self::can_ask() {
            return Ok(true);
        }
        Self::prompt(format_args!("{question} [y/N] "))?;

        let mut answer = String::new();
        io::stdin()
            .read_line(&mut answer)
            .map_err(|error| Failure::system("cannot read the confirmation", &error))?;
        Ok(Self::is_yes(&answer))
    }

    /// Writes a question, without ending the line.
    pub(crate) fn prompt(text: impl fmt::Display) -> Result<(), Failure> {
        write!(io::stderr().lock(), "{text}")
            .map_err(|error| Failure::system("cannot ask for confirmation", &error))
    }

    /// Whether the answer to a question says yes.
    pub(crate) fn is_yes(answer: &str) -> bool {
        matches!(answer.trim(), "y" | "Y" | "yes")
    }

    /// Whether a person can answer a question.
    pub(crate) fn can_ask() -> bool {
        io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Warns of the records that a change deletes.
    pub(crate) fn warn_of_deletions(&self, effects: &[String]) {
        for effect in effects {
            self.remark(
                &format!("the change {effect}"),
                "deleted records cannot be brought back",
            );
        }
    }

    /// Asks like [`Self::confirm`], and fails at a no. If the change also `loses_data` that the
    /// command does not name, the answer without a terminal is no.
    pub(crate) fn confirm_change(&self, question: &str, loses_data: bool) -> Result<(), Failure> {
        if loses_data && !Self::can_ask() {
            let message = "nothing was changed, because this loss is not confirmed";
            let failure = Failure::new(ErrorCode::PRECONDITION_FAILED, Exit::Failed, message);
            return Err(failure.with_help("--yes confirms it"));
        }

        if self.confirm(question)? {
            Ok(())
        } else {
            Err(Failure::silent(Exit::Failed))
        }
    }

    /// Warns of the records that a change deletes. If there are any, they need a yes, unless the
    /// answer is `decided`.
    pub(crate) fn confirm_effects(
        &self,
        effects: &[String],
        question: &str,
        decided: bool,
    ) -> Result<(), Failure> {
        self.warn_of_deletions(effects);
        if effects.is_empty() || decided {
            return Ok(());
        }
        self.confirm_change(question, true)
    }

    /// Prints to standard error. If this fails, the error cannot be reported.
    fn print_error(&self, text: fmt::Arguments<'_>) {
        // Messages repeat the names of files and the answers of servers.
        let text = text.to_string();
        let lines: Vec<_> = if self.json {
            vec![text]
        } else {
            text.split('\n')
                .map(|line| encoding::visible(line.as_bytes()))
                .collect()
        };
        drop(writeln!(io::stderr().lock(), "{}", lines.join("\n")));
    }
}
