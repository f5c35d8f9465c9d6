//! Asks before `apply` makes a change that has side effects or weakens a setting.

use std::io;

use quorate::ErrorCode;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionread;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::commands::apply::plan::ApplyPlan;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::process::signals::Stop;

/// Side effects need a yes. Weaker settings pass if nobody can be asked, because they destroy
/// nothing yet.
pub(super) async fn ask(plan: &ApplyPlan, weakens: bool) -> Result<(), Failure> {
    let risky = plan.changes.iter().filter(|change| change.needs_consent());
    let lines: Vec<_> = risky
        .map(|change| format!("  {}: {}", change.wanted, change.effects.join("; ")))
        .collect();

    let message = if lines.is_empty() {
        if !weakens || !Output::can_ask() || input_has_ended() || confirm("").await? {
            return Ok(());
        }
        "nothing was changed, because the weaker settings are not confirmed".to_owned()
    } else {
        let effects = lines.join("\n");
        if Output::can_ask() && confirm(&format!("{effects}\n")).await? {
            return Ok(());
        }
        format!("nothing was changed, because these effects are not confirmed:\n{effects}")
    };
    Err(
        Failure::new(ErrorCode::PRECONDITION_FAILED, Exit::Failed, message)
            .with_help("--yes confirms them"),
    )
}

/// Waits for an answer without a time limit. The command handles signals itself by now, so a
/// blocking read would outlast Ctrl-C.
async fn confirm(preface: &str) -> Result<bool, Failure> {
    let mut stop = Stop::listen()?;
    Output::prompt(format_args!("{preface}Apply the file? [y/N] "))?;

    let mut input = BufReader::new(tokio::io::stdin());
    let mut answer = String::new();
    tokio::select! {
        biased;
        () = stop.requested() => Err(Failure::silent(Exit::Interrupted)),
        read = input.read_line(&mut answer) => read
            .map(|_| Output::is_yes(&answer))
            .map_err(|error| Failure::system("cannot read the confirmation", &error)),
    }
}

/// Whether the terminal's input has ended before the question, as that of a script under `ssh -t`
/// does. After the question, Ctrl-D is a no.
fn input_has_ended() -> bool {
    let stdin = io::stdin();
    let mut watched = [PollFd::new(&stdin, PollFlags::IN)];
    let polled = poll(&mut watched, Some(&Timespec::default()));

    let [input] = watched;
    polled.is_ok() && input.revents() == PollFlags::IN && ioctl_fionread(&stdin) == Ok(0)
}
