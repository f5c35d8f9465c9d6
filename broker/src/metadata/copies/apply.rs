//! Applies the commands that create, mark and promote copies of topics.

use std::sync::Arc;

use quorate_protocol::internal::levels::{COPY_LEVEL, STANDBY_LEVEL};
use quorate_protocol::{ErrorCode, TopicId};

use crate::metadata::copies::marks::MarkCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::state::apply::State;
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::partition::TopicCopy;

impl State {
    pub(in crate::metadata) fn create_copy(
        &mut self,
        source: TopicId,
        topic: Command,
        conditions: Option<&BrokerConditions>,
    ) -> Result<Effect, MetadataError> {
        if self.feature_level < COPY_LEVEL {
            return Err(MetadataError::needs_higher_level(self.feature_level));
        }
        let effect = self.create_topic(topic, true, conditions)?;
        if let Effect::TopicCreated { id, .. } = effect {
            // A part of the same epoch as the topic.
            let copies = &mut Arc::make_mut(&mut self.topology).copies;
            Arc::make_mut(copies).insert(
                id,
                TopicCopy {
                    source,
                    promoted: false,
                },
            );
        }
        Ok(effect)
    }

    /// A promoted copy keeps the mark that it had at its promotion.
    pub(in crate::metadata) fn mark_copies(
        &mut self,
        command: &MarkCommand,
    ) -> Result<Effect, MetadataError> {
        if self.feature_level < STANDBY_LEVEL {
            return Err(MetadataError::needs_higher_level(self.feature_level));
        }
        for id in &command.copies {
            if self
                .topology
                .copies
                .get(id)
                .is_some_and(|copy| !copy.promoted)
            {
                self.copy_marks.insert(*id, command.mark);
            }
        }
        Ok(self.unchanged())
    }

    pub(in crate::metadata) fn promote_copy(
        &mut self,
        id: TopicId,
    ) -> Result<Effect, MetadataError> {
        let Some(topic) = self.topology.topic(id) else {
            let detail = "the topic was deleted meanwhile".to_owned();
            return Err(MetadataError::new(ErrorCode::UNKNOWN_TOPIC, detail));
        };
        match self.topology.copies.get(&id).copied() {
            None => {
                let detail = format!("topic {} is no copy, so it needs no promotion", topic.name);
                Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail))
            }
            Some(copy) if copy.promoted => Ok(self.unchanged()),
            Some(copy) => {
                let epoch = self.update_topology(|topology| {
                    Arc::make_mut(&mut topology.copies).insert(
                        id,
                        TopicCopy {
                            promoted: true,
                            ..copy
                        },
                    );
                });
                Ok(Effect::Applied { epoch })
            }
        }
    }
}
