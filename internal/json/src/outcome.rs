//! Whether a failed operation took effect.

use quorate::Outcome;

/// The name of an outcome: `not_applied`, `applied` or `unknown`.
#[must_use]
pub const fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::NotApplied => "not_applied",
        Outcome::Applied => "applied",
        // Also outcomes that this version does not know.
        _ => "unknown",
    }
}
