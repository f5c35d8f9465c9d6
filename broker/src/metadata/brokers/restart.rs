//! Handles an administrator's request to restart a broker. The broker shuts down gracefully; its
//! supervisor starts it again.

use bytes::Bytes;
use quorate_protocol::{BrokerId, ClusterChanged, ErrorCode, Op, Text};

use crate::metadata::brokers::reload_slot::CHECKED_ANSWER_TIME_MAX;
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;

impl Metadata {
    /// Asks a broker to stop. It refuses if it could not start again.
    pub(in crate::metadata) async fn restart(
        &self,
        broker: BrokerId,
        dry_run: bool,
    ) -> Result<ClusterChanged, MetadataError> {
        let name = self.name_of(broker, ErrorCode::INVALID_ARGUMENT)?;
        if dry_run {
            self.check_start(broker).await?;
        } else {
            self.ask_with_check(broker, Op::PEER_RESTART)
                .await
                .map_err(|error| {
                    let detail = format!("{name} did not accept the request: {}", error.detail);
                    MetadataError::new(error.code, detail)
                })?;
            if broker == self.shared.config.id {
                self.shared.context.restart.send_replace(true);
            }
        }
        let detail = format!("{name} stops with exit code 75 and must be started again");
        Ok(ClusterChanged {
            changed: true,
            detail: Text::clipped(&detail),
        })
    }

    /// Lets a broker check that it could start again.
    pub(in crate::metadata) async fn check_start(
        &self,
        broker: BrokerId,
    ) -> Result<ClusterChanged, MetadataError> {
        let name = self.name_of(broker, ErrorCode::PRECONDITION_FAILED)?;
        let checked = self.ask_with_check(broker, Op::PEER_CHECK_START).await;
        checked
            .map_err(|error| MetadataError::new(error.code, format!("{name}: {}", error.detail)))?;

        Ok(ClusterChanged {
            changed: true,
            detail: Text::clipped(&format!("{name} could start again")),
        })
    }

    /// Sends a request to another broker, which first checks that it could restart. If the target
    /// is this broker, only the check runs.
    async fn ask_with_check(&self, broker: BrokerId, op: Op) -> Result<(), MetadataError> {
        let directory = self.shared.proposer.directory();
        if broker == directory.own_id {
            return self.shared.context.reload.check_start().await;
        }
        let asked = directory
            .request(broker, op, Bytes::new(), CHECKED_ANSWER_TIME_MAX)
            .await;
        asked
            .map(drop)
            .map_err(|error| MetadataError::new(error.code, error.detail))
    }

    fn name_of(&self, broker: BrokerId, if_unknown: ErrorCode) -> Result<String, MetadataError> {
        let name = self
            .topology()
            .brokers()
            .get(&broker)
            .map(|record| record.name.clone());
        name.ok_or_else(|| {
            MetadataError::new(
                if_unknown,
                format!("broker {broker} is not a member of the cluster"),
            )
        })
    }

    /// Resolves when an administrator has asked this broker to restart. Cancel safe.
    pub async fn restart_requested(&self) {
        let mut requested = self.shared.context.restart.subscribe();
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(requested.wait_for(|requested| *requested).await);
    }
}
