//! Asks before `apply` makes a change that has side effects or weakens a setting.

use std::io;
use std::time::Duration;

use quorate::ErrorCode;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionread;

use crate::commands::apply::plan::ApplyPlan;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::process::signals::Stop;

/// How long weaker settings wait for an objection. A script may have a terminal too, as under
/// `ssh -t`, and never answers.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);
const INPUT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Side effects need a yes. Weaker settings pass if nobody answers, because they destroy nothing
/// yet.
pub(super) async fn ask(plan: &ApplyPlan, weakens: bool, output: &Output) -> Result<(), Failure> {
    let risky = plan.changes.iter().filter(|change| change.needs_consent());
    let lines: Vec<_> = risky
        .map(|change| format!("  {}: {}", change.wanted, change.effects.join("; ")))
        .collect();

    let message = if lines.is_empty() {
        if !weakens || !Output::can_ask() || confirm_weaker_settings().await? {
            return Ok(());
        }
        "nothing was changed, because the weaker settings are not confirmed".to_owned()
    } else {
        let effects = lines.join("\n");
        if Output::can_ask() && output.confirm(&format!("{effects}\nApply the file?"))? {
            return Ok(());
        }
        format!("nothing was changed, because these effects are not confirmed:\n{effects}")
    };
    Err(
        Failure::new(ErrorCode::PRECONDITION_FAILED, Exit::Failed, message)
            .with_help("--yes confirms them"),
    )
}

async fn confirm_weaker_settings() -> Result<bool, Failure> {
    // Input that has ended before the question is that of a script. Afterwards, Ctrl-D is a no.
    if input_events() == PollFlags::IN && ioctl_fionread(io::stdin()) == Ok(0) {
        return Ok(true);
    }

    let mut stop = Stop::listen()?;
    Output::prompt(format_args!(
        "Unless you enter an answer, the file is applied in {} s.\nApply the file? [y/N] ",
        ANSWER_TIME_MAX.as_secs()
    ))?;

    tokio::select! {
        biased;
        () = stop.requested() => Err(Failure::silent(Exit::Interrupted)),
        () = typed_line() => Output::read_confirmation(),
        () = tokio::time::sleep(ANSWER_TIME_MAX) => Output::prompt("no answer\n").map(|()| true),
    }
}

/// Waits until the terminal has a line, has ended or has failed. A blocked read could not be
/// cancelled, and would take the next line from the shell.
async fn typed_line() {
    while input_events().is_empty() {
        tokio::time::sleep(INPUT_CHECK_INTERVAL).await;
    }
}

fn input_events() -> PollFlags {
    let stdin = io::stdin();
    let mut watched = [PollFd::new(&stdin, PollFlags::IN)];
    let polled = poll(&mut watched, Some(&Timespec::default()));

    let [input] = watched;
    polled.map_or(PollFlags::ERR, |_| input.revents())
}
