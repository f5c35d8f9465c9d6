//! Handles an administrator's request to reload a broker's configuration.

use std::sync::Weak;

use bytes::Bytes;
use quorate_protocol::{Body, BrokerId, ClusterChanged, ErrorCode, Op, Text};

use crate::metadata::brokers::reload_slot::{CHECKED_ANSWER_TIME_MAX, Reload};
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::topics::validate::Limits;

impl Metadata {
    /// Sets the callback that reloads this broker's configuration.
    pub fn set_reload(&self, reload: Weak<dyn Reload>) {
        // It is set once, at the end of the start.
        let _ = self.shared.context.reload.0.set(reload);
    }

    /// Sets the limits for new topics.
    pub fn set_limits(&self, limits: Limits) {
        *self.shared.limits.write() = limits;
    }

    /// Asks a broker to read its configuration again.
    pub(in crate::metadata) async fn reload(
        &self,
        broker: BrokerId,
        dry_run: bool,
    ) -> Result<ClusterChanged, MetadataError> {
        let topology = self.topology();
        let Some(record) = topology.brokers().get(&broker) else {
            return Err(MetadataError::invalid(format!(
                "broker {broker} is not a member of the cluster"
            )));
        };
        let directory = self.shared.proposer.directory();
        if dry_run {
            let detail = Text::clipped(&format!(
                "{} reads its configuration again; a dry run does not check it",
                record.name
            ));
            return Ok(ClusterChanged {
                changed: true,
                detail,
            });
        }
        let named =
            |code, detail: &str| MetadataError::new(code, format!("{}: {detail}", record.name));
        if broker == directory.own_id {
            let reloaded = self.shared.context.reload.reload().await;
            return reloaded.map_err(|error| named(error.code, &error.detail));
        }
        let asked = directory.request(
            broker,
            Op::PEER_RELOAD,
            Bytes::new(),
            CHECKED_ANSWER_TIME_MAX,
        );
        let answer = asked
            .await
            .map_err(|error| named(error.code, &error.detail))?;
        ClusterChanged::from_bytes(&answer).map_err(|error| {
            let detail = format!("{} sent an invalid answer: {error}", record.name);
            MetadataError::new(ErrorCode::INTERNAL, detail)
        })
    }
}
