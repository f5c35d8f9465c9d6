//! A feed at a boundary, where the broker waits until the earlier records of its keys are done.
//! `protocol/src/boundaries.rs` has the rule.
//!
//! The feed has no share of the prefetch meanwhile, because its parents may need all of it.

use quorate_protocol::{Boundary, BrokerId, PassBoundary};

use crate::connection::{Frame, FrameSender};
use crate::consumer::feed::Feed;
use crate::error::Result;

impl Feed {
    pub(super) fn take_boundary(&mut self, frame: &Frame, broker: BrokerId) -> Result<()> {
        let Boundary { parents } = frame.decode()?;
        let is_held = !parents.is_empty();
        self.progress.is_held = is_held;
        self.backlog.note_progress(!is_held);

        if is_held {
            self.queue.share.close();
        } else {
            let credit = self.progress.granted.saturating_sub(self.progress.received);
            let credit = usize::try_from(credit).unwrap_or(usize::MAX);
            self.queue.share.open(broker, credit, true);
        }
        match self.group {
            None => self.queue.hold(&parents),
            // Other members may have the parents, so the broker watches the group.
            Some(_) => self.queue.passed.notify_one(),
        }
        Ok(())
    }

    pub(super) async fn pass_boundary(&self, sender: &mut FrameSender) -> Result<()> {
        // The notification was for an earlier boundary.
        if self.queue.is_held() {
            return Ok(());
        }
        let group = self.group.as_deref().cloned().unwrap_or_default();
        sender.send(&PassBoundary { group }).await
    }

    /// The next stream is held again if it has to be.
    pub(super) fn forget_boundary(&mut self) {
        if std::mem::take(&mut self.progress.is_held) {
            self.queue.hold(&[]);
        }
    }
}
