//! The result of applying a metadata command.

use quorate_protocol::TopicId;

use crate::metadata::producers::state::{NamedProducer, ProducerIdBlock};

/// The result of a command that was not refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The command was applied; the topology has this epoch.
    Applied { epoch: u64 },
    /// A topic was created.
    TopicCreated { id: TopicId, epoch: u64 },
    /// A topic was deleted.
    TopicDeleted { id: TopicId, epoch: u64 },
    /// Producer ids were given to the principal.
    ProducerIds(ProducerIdBlock),
    /// The id and current epoch of a producer.
    Producer(NamedProducer),
}
