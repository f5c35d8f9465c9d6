//! The encoding of the owners of consumer groups. Needs feature level 10.

use std::sync::Arc;

use quorate_protocol::{GroupOwner, Text};

use crate::metadata::consumer_groups::state::ConsumerGroup;
use crate::metadata::state::topology::Topology;
use crate::partition::codec::{CodecError, Reader, Writer};

const SHARED: u8 = 0;
const UNCLAIMED: u8 = 1;
const APPLICATION: u8 = 2;
const APPLICATION_BYTES_MAX: usize = 160;

pub(super) fn encode_owner(writer: &mut Writer, owner: &GroupOwner) {
    match owner {
        GroupOwner::Shared => writer.u8(SHARED),
        GroupOwner::Unclaimed => writer.u8(UNCLAIMED),
        GroupOwner::Application(name) => {
            writer.u8(APPLICATION);
            writer.text(name.as_str());
        }
    }
}

pub(super) fn decode_owner(reader: &mut Reader<'_>) -> Result<GroupOwner, CodecError> {
    match reader.u8()? {
        SHARED => Ok(GroupOwner::Shared),
        UNCLAIMED => Ok(GroupOwner::Unclaimed),
        APPLICATION => {
            let name = reader.text("bytes of a group's owner", APPLICATION_BYTES_MAX)?;
            Ok(GroupOwner::Application(Text::clipped(name)))
        }
        _ => Err(CodecError::Invalid("unknown owner of a consumer group")),
    }
}

/// Whether a checkpoint has the part with the owners.
pub(crate) fn has_owners(topology: &Topology) -> bool {
    let mut groups = topology.consumer_groups();
    groups.any(|group| group.owner != GroupOwner::Shared)
}

/// Encodes the owners of all groups, in the order of their names.
pub(crate) fn encode_owners(writer: &mut Writer, topology: &Topology) {
    for group in topology.consumer_groups() {
        encode_owner(writer, &group.owner);
    }
}

pub(crate) fn decode_owners(
    reader: &mut Reader<'_>,
    topology: &mut Topology,
) -> Result<(), CodecError> {
    for group in topology.consumer_groups.clone().values() {
        topology.put_consumer_group(Arc::new(ConsumerGroup {
            owner: decode_owner(reader)?,
            ..ConsumerGroup::clone(group)
        }));
    }
    if has_owners(topology) {
        Ok(())
    } else {
        Err(CodecError::Invalid("no consumer group has an owner"))
    }
}
