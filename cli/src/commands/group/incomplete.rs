//! The exit status of a command whose output may be incomplete.

use crate::failure::{Exit, Failure};
use crate::output::Output;

/// Prints what is missing in the output, if anything is, and returns the exit status.
pub(super) fn report(output: &Output, missing: Option<quorate::Error>) -> Exit {
    missing.map_or(Exit::Done, |missing| {
        output.failure(&Failure::from(missing));
        Exit::Partly
    })
}
