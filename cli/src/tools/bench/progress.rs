//! Prints the progress of a run to standard error.

use std::cell::Cell;

use indicatif::ProgressBar;
use quorate_bench::{Mode, Params, RunProgress, Second};

use crate::failure::Failure;
use crate::output::Output;

/// Without a terminal, one line is printed per this many seconds.
const SECONDS_PER_LINE: u64 = 10;

/// Prints progress as a status line on a terminal, otherwise as lines.
pub(super) struct ProgressReporter<'a> {
    output: &'a Output,
    bar: ProgressBar,
    mode: Mode,
    /// The length of the run after a slash, if it is known.
    length: String,
    reported: Cell<u64>,
}

impl<'a> ProgressReporter<'a> {
    pub(super) fn new(output: &'a Output, params: &Params) -> Self {
        Self {
            output,
            bar: output.status(),
            mode: params.mode,
            length: match params.messages {
                0 => format!("/{}", params.duration.as_secs()),
                _ => String::new(),
            },
            reported: Cell::new(0),
        }
    }

    pub(super) fn report(&self, progress: RunProgress<'_>) {
        match progress {
            RunProgress::Started(what) if self.bar.is_hidden() => self.output.note(what),
            RunProgress::Started(what) => self.bar.set_message(what.to_owned()),
            RunProgress::Second(second) => self.second(second),
            RunProgress::LeftBehind(what) => {
                self.bar
                    .suspend(|| self.output.warning(&Failure::usage(what)));
            }
            RunProgress::ActionNeeded(what) => self.bar.suspend(|| self.output.note(what)),
        }
    }

    fn second(&self, second: &Second) {
        let number = second.t_s + 1;
        let counted = match self.mode {
            Mode::Sub | Mode::Queue | Mode::Group if second.read_back > 0 => {
                ("read", second.read_back)
            }
            Mode::Fanout => ("received", second.received),
            _ => ("acked", second.acked),
        };
        let (what, count) = counted;
        let p99 = second.ack_p99_us as f64 / 1e3;
        let text = format!(
            "{number}{} s  {count} {what}  ack p99 {p99:.2} ms",
            self.length
        );
        if !self.bar.is_hidden() {
            self.bar.set_message(text);
        } else if number >= self.reported.get() + SECONDS_PER_LINE {
            self.reported.set(number);
            self.output.note(text);
        }
    }
}

impl Drop for ProgressReporter<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
