//! Pauses and resumes consumer groups.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_protocol::internal::millis;
use quorate_protocol::{Body, MetadataEpoch, PauseGroup, ResumeGroup, Rpc, rpc};

use crate::admin::{Admin, LostAnswer, Repeat};
use crate::error::Result;
use crate::group::group_name;

impl Admin {
    /// Gives the members of a consumer group no further records, for `time` or until
    /// [`Self::resume_group`]. Running jobs finish, and a work queue's prefetched jobs may still
    /// start. If the group is paused already, this replaces the end of its pause.
    ///
    /// Once the pause is stored, this waits up to 1.5 s until every broker has applied it.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// There is no such group, `time` is below 1 ms, or this client is not authorized. If no answer
    /// comes, the outcome of the error is `Unknown`.
    pub async fn pause_group(&self, name: &str, time: Option<Duration>) -> Result<()> {
        let request = PauseGroup {
            name: group_name(name)?,
            time_ms: time.map(millis),
        };
        Box::pin(self.change_pause(rpc::PAUSE_GROUP, &request, name)).await
    }

    /// Ends the pause of a consumer group. Does nothing if the group is not paused.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// As for [`Self::pause_group`].
    pub async fn resume_group(&self, name: &str) -> Result<()> {
        let request = ResumeGroup {
            name: group_name(name)?,
        };
        Box::pin(self.change_pause(rpc::RESUME_GROUP, &request, name)).await
    }

    async fn change_pause<Question: Body>(
        &self,
        op: Rpc<Question, MetadataEpoch>,
        request: &Question,
        name: &str,
    ) -> Result<()> {
        let lost_answer = LostAnswer {
            maybe_done: format!("the pause of the group {name} may have been changed"),
            check_with: format!("quorate group describe {name}"),
        };
        let stored = self
            .change(op, request, Repeat::Allowed, &lost_answer)
            .await?;

        let mut asking = Vec::new();
        for broker in self.handle.core.pool.brokers() {
            asking.push(self.ask_broker(broker.id, rpc::AWAIT_EPOCH, &stored));
        }
        // A broker that is down must not fail a change that is stored.
        for error in join_all(asking).await.into_iter().filter_map(Result::err) {
            tracing::debug!(group = name, %error, "a broker has not confirmed the change of a pause");
        }
        Ok(())
    }
}
