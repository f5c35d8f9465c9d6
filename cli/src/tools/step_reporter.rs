//! Prints the steps of a long command as they happen, each with the time since the start.

use std::time::Duration;

use quorate_protocol::internal::millis;
use serde::Serialize;

use crate::failure::Failure;
use crate::output::Output;
use crate::process::clock;
use crate::process::clock::Instant;

/// Prints steps: one line of text each, or with `--json` one object each.
#[derive(Debug)]
pub(crate) struct StepReporter<'a> {
    output: &'a Output,
    start: Instant,
    /// Text goes to standard output; otherwise to standard error.
    as_result: bool,
}

#[derive(Serialize)]
struct Step<'a> {
    event: &'static str,
    name: &'a str,
    t_ms: u64,
    text: &'a str,
}

impl<'a> StepReporter<'a> {
    /// Steps are the result of the command: they go to standard output.
    pub(crate) fn of_results(output: &'a Output) -> Self {
        Self {
            output,
            start: clock::now(),
            as_result: true,
        }
    }

    /// Steps only show progress: as text, they go to standard error.
    pub(crate) fn of_progress(output: &'a Output) -> Self {
        Self {
            as_result: false,
            ..Self::of_results(output)
        }
    }

    /// The time since the start.
    pub(crate) fn elapsed(&self) -> Duration {
        clock::since(self.start)
    }

    /// Prints one step. `name` identifies it in the JSON form.
    pub(crate) fn step(&self, name: &str, text: &str) -> Result<(), Failure> {
        let t_ms = millis(self.elapsed());
        let seconds = t_ms / 1000;
        let tenths = t_ms % 1000 / 100;
        if self.output.is_json() {
            let event = "step";
            self.output.object(&Step {
                event,
                name,
                t_ms,
                text,
            })?;
        } else if self.as_result {
            self.output
                .line(format_args!("{seconds:>4}.{tenths} s  {text}"))?;
        } else {
            self.output
                .note(format_args!("{seconds:>6}.{tenths} s  {text}"));
        }
        self.output.flush()
    }
}
