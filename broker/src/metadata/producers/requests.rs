//! Gives producers their ids and epochs, and finds the owner of an id.

use quorate_protocol::{InitProducer, ProducerEpoch, ProducerGranted, ProducerId};

use crate::auth::PrincipalKey;
use crate::metadata::error::MetadataError;
use crate::metadata::handle::{Metadata, unexpected_effect};
use crate::metadata::producers::state::{NamedProducer, ProducerIdBlock};
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;

/// Principals for which unused producer ids are cached.
const ID_BLOCKS_MAX: usize = 4_096;

impl Metadata {
    /// The principal that may use a producer id.
    #[must_use]
    pub fn owner_of(&self, producer: ProducerId) -> Option<PrincipalKey> {
        self.shared
            .applied
            .state
            .read()
            .producers
            .owner_of(producer)
    }

    /// Whether a producer id is so old that the metadata has dropped its owner.
    pub(crate) fn has_dropped(&self, producer: ProducerId) -> bool {
        self.shared
            .applied
            .state
            .read()
            .producers
            .is_dropped(producer)
    }

    /// Gives a principal a producer id and epoch, or confirms the ones it has.
    ///
    /// # Errors
    /// The id belongs to another principal or is not current, a limit is reached, or the change was
    /// not committed.
    pub async fn init_producer(
        &self,
        principal: PrincipalKey,
        request: &InitProducer,
    ) -> Result<ProducerGranted, MetadataError> {
        let name = request.name.as_ref().map(|name| name.as_str());
        if let Some((producer, epoch)) = request.resume {
            return self.resume_producer(principal, name, producer, epoch).await;
        }
        let fresh = self.new_producer_id(principal).await?;
        let Some(name) = name else {
            return Ok(ProducerGranted {
                producer: fresh,
                epoch: ProducerEpoch::new(0),
            });
        };
        let command = Command::ClaimProducerName {
            principal,
            name: name.to_owned(),
            candidate: fresh,
        };
        match self.propose(command).await? {
            Effect::Producer(named) => Ok(ProducerGranted {
                producer: named.producer,
                epoch: named.epoch,
            }),
            _ => Err(unexpected_effect()),
        }
    }

    /// Goes through the log: the state that this broker has applied may be out of date.
    async fn resume_producer(
        &self,
        principal: PrincipalKey,
        name: Option<&str>,
        producer: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<ProducerGranted, MetadataError> {
        let command = Command::ResumeProducer {
            principal,
            name: name.map(str::to_owned),
            producer,
            epoch,
        };
        match self.propose(command).await? {
            Effect::Producer(NamedProducer { producer, epoch }) => {
                Ok(ProducerGranted { producer, epoch })
            }
            _ => Err(unexpected_effect()),
        }
    }

    async fn new_producer_id(&self, principal: PrincipalKey) -> Result<ProducerId, MetadataError> {
        let cached = self
            .shared
            .id_blocks
            .lock()
            .get_mut(&principal)
            .and_then(ProducerIdBlock::take);
        let is_recent = |id: &ProducerId| self.shared.applied.state.read().producers.is_recent(*id);
        if let Some(producer) = cached.filter(is_recent) {
            return Ok(producer);
        }
        let Effect::ProducerIds(mut block) = self
            .propose(Command::AllocateProducerIds { principal })
            .await?
        else {
            return Err(unexpected_effect());
        };
        let producer = block.take().ok_or_else(unexpected_effect)?;
        let mut id_blocks = self.shared.id_blocks.lock();
        // Dropping cached ids only leaves gaps in the numbering.
        if id_blocks.len() >= ID_BLOCKS_MAX {
            id_blocks.clear();
        }
        id_blocks.insert(principal, block);
        Ok(producer)
    }
}
