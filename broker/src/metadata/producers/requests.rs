//! Gives producers their ids and epochs, finds the owner of an id, and lists and deletes
//! names.

use std::sync::Arc;

use quorate_protocol::{
    Bounded, ErrorCode, InitProducer, ListProducerNames, ProducerEpoch, ProducerGranted,
    ProducerId, ProducerNameList, SelectProducerNames,
};

use crate::auth::{Principal, PrincipalKey, TrustDomain, spelling_hint};
use crate::metadata::error::MetadataError;
use crate::metadata::handle::{Metadata, unexpected_effect};
use crate::metadata::producers::names::{NameCommand, NameSelection};
use crate::metadata::producers::state::{
    NAMED_MAX, NAMED_PER_PRINCIPAL_MAX, NamedProducer, ProducerIdBlock,
};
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
        self.init_producer_of(principal, None, request).await
    }

    /// Like [`Self::init_producer`], for a principal that lists of names can show.
    pub(crate) async fn init_producer_of(
        &self,
        principal: PrincipalKey,
        shown: Option<&Principal>,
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
        let command = Command::ProducerName(NameCommand::Open {
            owner: principal,
            principal: shown.map(Principal::short_name).unwrap_or_default(),
            name: name.to_owned(),
            candidate: fresh,
            now_us: self.shared.clock.now_micros(),
        });
        match self.propose(command).await.map_err(with_next_step)? {
            Effect::Producer(named) => Ok(ProducerGranted {
                producer: named.producer,
                epoch: named.epoch,
            }),
            _ => Err(unexpected_effect()),
        }
    }

    /// A page of the names of producers.
    pub(crate) fn producer_names(
        &self,
        wanted: &ListProducerNames,
    ) -> Result<ProducerNameList, MetadataError> {
        let selection = self.selection(&wanted.names)?;
        let after = wanted.after.as_ref();
        let after = after.map(|(owner, name)| (PrincipalKey::new(*owner), name.as_str()));
        let producers = Arc::clone(&self.shared.applied.state.read().producers);
        let page = ProducerNameList {
            names: Bounded::clipped(producers.names(&selection, after)),
        };
        Ok(page)
    }

    /// Deletes names of producers. Returns whether there were any.
    pub(crate) async fn delete_producer_names(
        &self,
        wanted: &SelectProducerNames,
    ) -> Result<bool, MetadataError> {
        let selection = self.selection(wanted)?;
        self.shared.proposer.catch_up().await?;
        let producers = Arc::clone(&self.shared.applied.state.read().producers);
        if producers.names(&selection, None).next().is_none() {
            return Ok(false);
        }
        // The command would copy the names if they were still shared.
        drop(producers);
        let command = Command::ProducerName(NameCommand::Delete(selection));
        self.propose_and_apply(command).await?;
        Ok(true)
    }

    fn selection(&self, wanted: &SelectProducerNames) -> Result<NameSelection, MetadataError> {
        let principal = wanted.principal.as_str();
        let owner = (!principal.is_empty()).then(|| {
            let domain = TrustDomain::parse(&self.shared.config.cluster).ok();
            let owner = domain.and_then(|domain| Principal::named(principal, &domain).ok());
            owner.map(|owner| owner.key()).ok_or_else(|| {
                MetadataError::invalid(format!(
                    "`{}` is not a principal: write client/NAME or admin/NAME{}",
                    principal.escape_debug(),
                    spelling_hint(principal)
                ))
            })
        });
        Ok(NameSelection {
            owner: owner.transpose()?,
            pattern: wanted.pattern.to_string(),
        })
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
        let unused = {
            let mut id_blocks = self.shared.id_blocks.lock();
            // Dropping cached ids only leaves gaps in the numbering.
            if id_blocks.len() >= ID_BLOCKS_MAX && !id_blocks.contains_key(&principal) {
                id_blocks.clear();
            }
            Arc::clone(id_blocks.entry(principal).or_default())
        };
        let mut unused = unused.lock().await;
        let cached = unused.as_mut().and_then(ProducerIdBlock::take);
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
        *unused = Some(block);
        Ok(producer)
    }
}

/// The text of a refusal is part of the replicated state, which is the same in all versions. So the
/// advice is added here.
fn with_next_step(mut error: MetadataError) -> MetadataError {
    if error.code == ErrorCode::QUOTA_EXCEEDED {
        error.detail = format!(
            "too many names of producers and group members ({NAMED_PER_PRINCIPAL_MAX} per principal, {NAMED_MAX} per cluster): \
             find old ones with `quorate producer list`, and remove them with `quorate producer delete`"
        );
    }
    error
}
