//! Whether this broker's metadata is current.
//!
//! The broker checks that once a second, and before it refuses a client because of something that
//! its metadata lacks. A check passes once the broker has applied everything that was committed
//! when the check began. Hearing the leader of group 0, or being it, is not enough.
//!
//! A broker with a hung disk hears that leader too. A broker that fails the check raises
//! `metadata_behind`.

pub(super) mod checks;
pub(super) mod read_index;
mod requests;
mod standing;
