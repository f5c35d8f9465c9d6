//! The files of a backup as a whole: reading, writing, merging, checking and expiring them.

mod deletion;
mod expiry;
mod fetch;
mod layout;
mod merge;
mod reader;
mod sweep;
mod topic_writer;
mod verify;
mod writer;

pub use expiry::Expiry;
pub(crate) use expiry::Period;
pub use reader::Backup;
pub use topic_writer::TopicWriter;
pub use verify::Verification;
pub use writer::BackupWriter;
