//! Applies the commands about producer ids.

use std::sync::Arc;

use quorate_protocol::internal::levels::PRODUCER_RANGES_LEVEL;
use quorate_protocol::{ErrorCode, ProducerEpoch, ProducerId};

use crate::auth::PrincipalKey;
use crate::metadata::error::MetadataError;
use crate::metadata::producers::names::NameCommand;
use crate::metadata::producers::state::{IdsExhausted, NamedProducer};
use crate::metadata::state::apply::State;
use crate::metadata::state::effect::Effect;

impl State {
    pub(in crate::metadata) fn allocate_producer_ids(
        &mut self,
        principal: PrincipalKey,
    ) -> Result<Effect, MetadataError> {
        let block = if self.feature_level >= PRODUCER_RANGES_LEVEL {
            Arc::make_mut(&mut self.producers).allocate_in_range(principal)
        } else {
            Arc::make_mut(&mut self.producers).allocate_block(principal)
        };
        block.map(Effect::ProducerIds).map_err(exhausted_error)
    }

    pub(in crate::metadata) fn claim_producer_name(
        &mut self,
        principal: PrincipalKey,
        name: &str,
        candidate: ProducerId,
    ) -> Result<Effect, MetadataError> {
        let claimed = Arc::make_mut(&mut self.producers).claim(principal, name, candidate);
        claimed.map(Effect::Producer).map_err(exhausted_error)
    }

    pub(in crate::metadata) fn change_producer_names(
        &mut self,
        command: NameCommand,
    ) -> Result<Effect, MetadataError> {
        match command {
            NameCommand::Open {
                owner,
                principal,
                name,
                candidate,
                now_us,
            } => {
                let effect = self.claim_producer_name(owner, &name, candidate)?;
                Arc::make_mut(&mut self.producers).note_opening(owner, principal, &name, now_us);
                Ok(effect)
            }
            NameCommand::Delete(selection) => {
                Arc::make_mut(&mut self.producers).delete_names(&selection);
                // A broker can wait for the new epoch to know that it lists the names no more.
                let epoch = self.update_topology(|_| {});
                Ok(Effect::Applied { epoch })
            }
        }
    }

    /// Checks that a producer may continue with its id and epoch.
    pub(in crate::metadata) fn resume_producer(
        &self,
        principal: PrincipalKey,
        name: Option<&str>,
        producer: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<Effect, MetadataError> {
        if self.producers.owner_of(producer) != Some(principal) {
            let detail = format!("producer {producer} belongs to another principal");
            return Err(MetadataError::new(ErrorCode::AUTHORIZATION_FAILED, detail));
        }
        let current = match name {
            Some(name) => self.producers.named(principal, name),
            None if self.producers.is_named(principal, producer) => None,
            None => Some(NamedProducer {
                producer,
                epoch: ProducerEpoch::new(0),
            }),
        };
        if current == Some(NamedProducer { producer, epoch }) {
            return Ok(Effect::Producer(NamedProducer { producer, epoch }));
        }
        let detail = format!("producer {producer} with epoch {epoch} is fenced by a newer one");
        Err(MetadataError::new(ErrorCode::PRODUCER_FENCED, detail))
    }
}

fn exhausted_error(reason: IdsExhausted) -> MetadataError {
    let detail = match reason {
        IdsExhausted::Names => "too many named producers: use fewer names, or none",
        IdsExhausted::Blocks => "no producer ids are left",
    };
    MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail.to_owned())
}
