//! The files of a backup as a whole: reading, writing, checking and expiring them.

mod expiry;
mod reader;
mod topic_writer;
mod verify;
mod writer;

pub use reader::Backup;
pub use topic_writer::TopicWriter;
pub use verify::Verification;
pub use writer::BackupWriter;
