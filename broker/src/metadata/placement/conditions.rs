//! The proposing broker's view of the other brokers' health, used for placing new replicas.

use quorate_protocol::BrokerId;

use crate::metadata::state::limits::BROKERS_MAX;
use crate::partition::codec::{CodecError, Reader, Writer};

/// The brokers that placement avoids. A command carries them, because each broker sees the others
/// differently.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BrokerConditions {
    /// Not connected, or with a disk that hangs.
    pub(crate) down: Vec<BrokerId>,
    /// Free space is below `storage.disk_warn_percent`.
    pub(crate) low_disk: Vec<BrokerId>,
    /// Shutting down, or with a full disk or an invalid certificate.
    pub(crate) unfit_to_lead: Vec<BrokerId>,
}

impl BrokerConditions {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        for brokers in [&self.down, &self.low_disk, &self.unfit_to_lead] {
            encode_brokers(writer, brokers);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            down: decode_brokers(reader)?,
            low_disk: decode_brokers(reader)?,
            unfit_to_lead: decode_brokers(reader)?,
        })
    }
}

pub(in crate::metadata) fn encode_brokers(writer: &mut Writer, brokers: &[BrokerId]) {
    writer.count(brokers.len());
    for broker in brokers {
        writer.u16(broker.get());
    }
}

pub(in crate::metadata) fn decode_brokers(
    reader: &mut Reader<'_>,
) -> Result<Vec<BrokerId>, CodecError> {
    let count = reader.count("brokers", BROKERS_MAX)?;
    (0..count)
        .map(|_| reader.u16().map(BrokerId::new))
        .collect()
}
