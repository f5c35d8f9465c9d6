//! Reads the entries that a replica needs from its log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_storage::{IoPool, ReadError};

use super::IoScheduler;
use crate::replication::machine::StateMachine;
use crate::replication::shard::action::FetchJob;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::Completion;
use crate::replication::unreadable::{is_temporary, report_read_error};

impl<M: StateMachine> IoScheduler<M> {
    pub(in crate::replication) fn fetch(self: &Arc<Self>, job: FetchJob) {
        let FetchJob {
            group,
            epoch,
            from,
            until,
            bytes_max,
        } = job;
        let Some(files) = self.files(group) else {
            return;
        };

        let io = Arc::clone(self);
        let storage = Arc::clone(files.reader.storage());
        let read = move || {
            let entries = match files.read(from, until, bytes_max) {
                // Read once more: the error may be over, and the halt has only its text, which
                // does not tell a lack of memory from damage.
                Err(halt @ Halt::ReadFailed(_)) => {
                    match files.reader.entries(from, until, bytes_max) {
                        Ok(entries) => Ok(entries),
                        Err(ReadError::NoEntry { .. }) => Ok(Vec::new()),
                        Err(ReadError::Io { source, .. }) if is_temporary(&source) => {
                            return io.postpone(job, &source);
                        }
                        Err(error) if report_read_error(&*io.storage, &error) => {
                            Err(Halt::Broken(error.to_string()))
                        }
                        Err(_) => Err(halt),
                    }
                }
                read => read,
            };
            io.complete(Completion::Fetched {
                group,
                epoch,
                from,
                entries,
            });
        };
        storage.submit(IoPool::Read, Box::new(read));
    }

    /// Repeats a read with the work that waits for space. The replica is intact, and stays open.
    fn postpone(&self, job: FetchJob, error: &std::io::Error) {
        tracing::warn!(group = %job.group, %error, "could not read entries of a log; will retry");
        self.postponed_fetches.lock().push(job);
        self.waits_for_space.store(true, Ordering::Relaxed);
        self.inbox.wake();
    }
}
