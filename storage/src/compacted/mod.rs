//! The files of a compacted log: parts with the surviving records, the table of their keys, the
//! manifest that lists the valid files, and the index of keys written since the last pass.
//!
//! `log` reads these files; `compaction` writes them.

mod key_filter;
pub(crate) mod key_index;
pub(crate) mod key_merge;
mod key_page;
pub(crate) mod key_table;
pub(crate) mod manifest;
mod new_keys;
pub(crate) mod part;
pub(crate) mod pass_error;
pub(crate) mod view;

pub use key_table::KeyEntry;
pub use manifest::CompactionOrder;
pub use pass_error::PassError;
