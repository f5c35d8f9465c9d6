//! Begins a growth, and applies the command that stores boundaries.

use std::sync::Arc;

use quorate_protocol::internal::levels::BOUNDARY_LEVEL;
use quorate_protocol::{BOUNDARIES_MAX, Bounded, ErrorCode, Growth, Growths, TopicId};

use crate::metadata::error::MetadataError;
use crate::metadata::state::apply::State;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::topology::Topic;

impl State {
    fn is_read_only(&self, topic: TopicId) -> bool {
        let copy = self.topology.copies.get(&topic);
        copy.is_some_and(|copy| !copy.promoted)
    }

    /// The value of [`Topic::growing_from`] for a topic that is to get more partitions. A read-only
    /// copy gets the boundaries of its source instead.
    pub(in crate::metadata) fn begin_growth(
        &self,
        topic: &Topic,
    ) -> Result<Option<u32>, MetadataError> {
        let name = &topic.name;
        let refusal = |detail| Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail));
        if self.feature_level < BOUNDARY_LEVEL || self.is_read_only(topic.id) {
            Ok(None)
        } else if topic.growing_from.is_some() {
            refusal(format!(
                "topic {name} is still getting the partitions of the last change: wait a second, or \
                 until each of its partitions has a leader"
            ))
        } else if topic.growths.boundary_count() + topic.partitions.len() > BOUNDARIES_MAX {
            refusal(format!(
                "topic {name} has grown too often, and stores at most {BOUNDARIES_MAX} boundaries: \
                 create a topic with more partitions, and publish there"
            ))
        } else {
            Ok(Some(topic.partition_count()))
        }
    }

    /// A read-only copy takes the growths as they are. Any other topic takes only the one that it
    /// waits for, and lower boundaries, so a late command undoes nothing.
    pub(in crate::metadata) fn set_growths(
        &mut self,
        id: TopicId,
        given: Growths,
    ) -> Result<Effect, MetadataError> {
        if self.feature_level < BOUNDARY_LEVEL {
            return Err(MetadataError::needs_higher_level(self.feature_level));
        }
        let Some(topic) = self.topology.topic(id) else {
            let detail = "the topic was deleted meanwhile".to_owned();
            return Err(MetadataError::new(ErrorCode::UNKNOWN_TOPIC, detail));
        };
        if !given.fit(topic.partition_count()) {
            let detail = format!("the boundaries do not fit topic {}", topic.name);
            return Err(MetadataError::invalid(detail));
        }

        let mut changed = Topic::clone(topic);
        if self.is_read_only(id) {
            changed.growths = Arc::new(given);
        } else {
            let is_awaited = |growth: &&Growth| {
                Some(growth.before()) == topic.growing_from
                    && growth.partitions == topic.partition_count()
            };
            let completed = given.list.last().filter(is_awaited);
            let earlier = topic.growths.list.iter().map(|own| lowered(own, &given));
            let list = Bounded::clipped(earlier.chain(completed.cloned()));
            changed.growths = Arc::new(Growths { list });
            changed.growing_from.take_if(|_| completed.is_some());
        }
        if changed == **topic {
            return Ok(self.unchanged());
        }

        let epoch = self.update_topology(|topology| {
            changed.epoch = topology.epoch;
            topology.put_topic(changed);
        });
        Ok(Effect::Applied { epoch })
    }
}

fn lowered(own: &Growth, given: &Growths) -> Growth {
    let is_same =
        |other: &&Growth| (other.before(), other.partitions) == (own.before(), own.partitions);
    let other = given.list.iter().find(is_same).unwrap_or(own);

    let pairs = own.boundaries.iter().zip(&other.boundaries);
    Growth {
        boundaries: Bounded::clipped(pairs.map(|(own, other)| *own.min(other))),
        ..*own
    }
}
