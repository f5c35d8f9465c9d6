//! Writes the checkpoints of replicas in the background.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_storage::WriteError;

use super::IoScheduler;
use crate::replication::group_files::{GroupFiles, checkpoint_of};
use crate::replication::machine::StateMachine;
use crate::replication::poison::Poison;
use crate::replication::shard::action::CheckpointJob;
use crate::replication::shard::input::Completion;

impl<M: StateMachine> IoScheduler<M> {
    pub(in crate::replication) fn checkpoint(self: &Arc<Self>, job: CheckpointJob) {
        let Some(files) = self.files(job.group) else {
            return;
        };
        let io = Arc::clone(self);
        let storage = Arc::clone(files.reader.storage());
        self.in_background(&*storage, move || io.checkpoint_now(&files, job));
    }

    fn postpone_checkpoint(&self, files: &GroupFiles, job: CheckpointJob) {
        files.queue.lock().checkpoints.push(job);
        self.waits_for_space.store(true, Ordering::Relaxed);
        self.inbox.wake();
    }

    fn checkpoint_now(&self, files: &GroupFiles, job: CheckpointJob) {
        if self.is_poisoned() {
            return;
        }

        let segments = files.reader.segments();
        // If the new segment was undone meanwhile, none ends at the checkpoint, which is useless
        // then.
        let Some(end) = segments
            .iter()
            .find(|segment| segment.last_index == job.index)
        else {
            return;
        };

        let group = job.group;
        let epoch = job.epoch;
        let index = job.index;
        match files.checkpoints.write(&checkpoint_of(&job, end.chain)) {
            Ok(()) => self.complete(Completion::Checkpointed {
                group,
                epoch,
                index,
            }),
            Err(WriteError::Temporary { .. }) => self.postpone_checkpoint(files, job),
            // The next attempt writes a new file. But the log depends on flushes of the directory.
            Err(WriteError::Fatal { path, source }) if path != files.dir => {
                tracing::warn!(path = %path.display(), error = %source, "could not write a checkpoint; will retry");
                self.postpone_checkpoint(files, job);
            }
            // The volume is intact, and the log has everything that the checkpoint would have.
            Err(error @ WriteError::Invalid { .. }) => {
                tracing::error!(%group, %error, "could not write a checkpoint; old segments are kept");
            }
            Err(error) => self.fail(Poison::of_write(&error)),
        }
    }
}
