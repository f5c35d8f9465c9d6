//! Applies the command that records the zone of a broker.

use quorate_protocol::BrokerId;
use quorate_protocol::internal::levels::ZONES_LEVEL;

use crate::metadata::error::MetadataError;
use crate::metadata::state::apply::{State, not_member};
use crate::metadata::state::effect::Effect;

impl State {
    /// Records the zone of a member. An empty name removes it.
    pub(in crate::metadata) fn set_zone(
        &mut self,
        id: BrokerId,
        zone: String,
    ) -> Result<Effect, MetadataError> {
        if self.feature_level < ZONES_LEVEL {
            return Err(MetadataError::needs_higher_level(self.feature_level));
        }
        if !self.topology.brokers.contains_key(&id) {
            return Err(not_member(id));
        }
        if self.topology.zone_of(id) != zone {
            self.update_topology(|topology| {
                if zone.is_empty() {
                    topology.zones.remove(&id);
                } else {
                    topology.zones.insert(id, zone);
                }
            });
        }
        Ok(self.unchanged())
    }
}
