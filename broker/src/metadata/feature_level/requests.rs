//! Reads, watches and finalizes the cluster's feature level.

use std::time::Duration;

use quorate_protocol::{ClusterChanged, Text};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::state::command::Command;

/// How long a change waits until this broker has applied it.
const APPLY_TIME_MAX: Duration = Duration::from_secs(3);

impl Metadata {
    /// The cluster's feature level, as far as this broker has applied the metadata.
    #[must_use]
    pub fn feature_level(&self) -> u16 {
        self.shared.applied.feature_level()
    }

    /// Notifies when the feature level rises. It never falls.
    #[must_use]
    pub fn watch_feature_level(&self) -> watch::Receiver<u16> {
        self.shared.applied.watch_feature_level()
    }

    /// Raises the level to the newest one that this version supports, if every member does.
    pub(in crate::metadata) async fn finalize(
        &self,
        dry_run: bool,
    ) -> Result<ClusterChanged, MetadataError> {
        let level = *self.shared.config.feature_levels.end();
        let changed = self.feature_level() < level;
        if changed {
            self.shared.proposer.directory().check_support(level)?;
        }
        if changed && !dry_run {
            self.propose(Command::RaiseLevel { level }).await?;
            let mut levels = self.watch_feature_level();
            let applied = levels.wait_for(|applied| *applied >= level);
            drop(timeout(APPLY_TIME_MAX, applied).await);
        }
        let detail = if changed {
            format!(
                "the cluster gets feature level {level}, and brokers of an earlier version can no longer join"
            )
        } else {
            format!("the cluster has feature level {level}, the newest of this version")
        };
        Ok(ClusterChanged {
            changed,
            detail: Text::clipped(&detail),
        })
    }
}
