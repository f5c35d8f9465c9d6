//! The flags `--dry-run` and `--trial` of the commands that change access rules.

use std::time::Duration;

use quorate::admin::ChangeAccess;

use crate::input::values;
use crate::output::Output;

/// How a change of the rules is applied.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct ChangeMode {
    /// Check the change, but do not make it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Roll the change back after this time, unless `quorate acl keep` confirms it first
    #[arg(long, value_name = "DURATION", value_parser = values::duration, conflicts_with = "dry_run")]
    pub(crate) trial: Option<Duration>,
}

impl ChangeMode {
    pub(crate) fn apply_to(self, change: ChangeAccess) -> ChangeAccess {
        let change = match self.trial {
            Some(time) => change.trial(time),
            None => change,
        };
        if self.dry_run {
            change.dry_run()
        } else {
            change
        }
    }

    /// Prints a note about a dry run or a trial.
    pub(crate) fn note_to(self, output: &Output) {
        if self.dry_run {
            output.note("this was a dry run: nothing was changed");
        } else if let Some(time) = self.trial {
            output.note(format_args!(
                "the previous rules will be restored in {time:?}, unless you run: quorate acl keep"
            ));
        }
    }
}
