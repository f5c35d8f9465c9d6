//! The fence of a cluster from which another one takes over. It refuses what clients would change,
//! and leaves administrators, readers and mirrors alone.

use quorate_protocol::internal::levels::STANDBY_LEVEL;
use quorate_protocol::{Alarm, ClusterChanged, ErrorCode, Text};

use crate::alarms::AlarmKind;
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::state::apply::State;
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::topology::Topology;
use crate::partition::Fence;

impl State {
    pub(in crate::metadata) fn set_fence(&mut self, fenced: bool) -> Result<Effect, MetadataError> {
        if self.feature_level < STANDBY_LEVEL {
            return Err(MetadataError::needs_higher_level(self.feature_level));
        }
        if self.topology.fenced == fenced {
            return Ok(self.unchanged());
        }
        let epoch = self.update_topology(|topology| topology.fenced = fenced);
        Ok(Effect::Applied { epoch })
    }
}

impl Topology {
    pub(in crate::metadata) fn fence_alarm(&self) -> Option<Alarm> {
        let text = "the cluster is fenced, and refuses publishers and consumer groups until `quorate cluster fence --lift`";
        self.fenced.then(|| AlarmKind::Fenced.of_cluster(text))
    }
}

impl Metadata {
    /// Refuses a change of a client while the cluster is fenced.
    pub(crate) fn check_fence(&self) -> Result<(), MetadataError> {
        if self.shared.applied.topology.borrow().fenced {
            Err(MetadataError::new(
                ErrorCode::READ_ONLY_TOPIC,
                Fence::REFUSAL.to_owned(),
            ))
        } else {
            Ok(())
        }
    }

    pub(in crate::metadata) async fn change_fence(
        &self,
        fenced: bool,
        dry_run: bool,
    ) -> Result<ClusterChanged, MetadataError> {
        self.shared.proposer.catch_up().await?;
        let changed = self.topology().fenced != fenced;
        if changed && !dry_run {
            self.propose_and_apply(Command::SetFence(fenced)).await?;
        }
        let detail = if fenced {
            "the cluster is fenced, and refuses publishers, consumer groups and new topics"
        } else {
            "the cluster is not fenced"
        };
        let detail = Text::clipped(detail);
        Ok(ClusterChanged { changed, detail })
    }
}
