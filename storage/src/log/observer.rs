//! Lets the owner of a log derive its state while the log is opened, without reading it again.

use super::LogReader;
use crate::checkpoint::Checkpoint;
use crate::entry::Entry;
use crate::identity::LogIdentity;

/// Gets either the state of a summary or the entries of a scan, and neither if a sealed segment
/// follows the newest checkpoint. The opening can still fail afterwards.
pub trait OpenObserver {
    /// Takes the state that was saved when the log was closed.
    fn take_summary(&mut self, applied: Checkpoint);

    /// Announces the entries after the newest checkpoint; returns whether they are wanted. `ids`
    /// has only the log's tables of message ids, and only until the scan ends.
    fn begin_scan(&mut self, identity: LogIdentity, newest: &Checkpoint, ids: &LogReader) -> bool;

    /// Takes the next entry, which is intact and durable; returns whether more are wanted.
    fn take_entry(&mut self, entry: &Entry) -> bool;
}
