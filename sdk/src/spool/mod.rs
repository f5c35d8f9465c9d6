//! Spools: directories that accept messages without a broker, and forward each exactly once.
//!
//! Every message has a number. Each partition stores the number up to which it has the spool's
//! messages, so the spool's own progress only frees space. `sdk/SPOOL-FORMAT.md` explains the
//! files and the rules.

mod builder;
mod closing;
mod contents;
mod directory;
mod forwarder;
mod frame;
#[cfg(any(all(test, unix), fuzzing))]
pub(crate) mod fuzzing;
mod handle;
mod ledger;
mod reader;
mod reconcile;
mod rejected;
mod reserve;
mod round;
mod router;
mod shared;
mod state;
mod state_files;
mod store;
mod stream;
mod writer;

pub use builder::OpenSpool;
pub use directory::{SpoolDirectory, SpoolFile};
pub use handle::{Spool, SpoolMessages};
pub use ledger::SpoolStatus;
pub use rejected::RejectedMessage;
