//! A group's limit of attempts as text for people, to whom 0 would mean "no attempt".

pub(crate) const ATTEMPTS: &str = "retry_attempts_max";

/// The value of any setting of a group.
pub(crate) fn shown<'a>(name: &str, value: &'a str) -> &'a str {
    match (name, value) {
        (ATTEMPTS, "0") => "no limit",
        _ => value,
    }
}
