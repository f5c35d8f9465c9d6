//! The pause of a consumer group, and its encoding.

use quorate_protocol::{ConsumerGroupId, PauseTimes};

use crate::metadata::state::shared_map::SharedMap;
use crate::partition::codec::{CodecError, Reader, Writer};

/// The pauses by group. One whose time is over stays until the next pause or resumption.
pub(crate) type GroupPauses = SharedMap<ConsumerGroupId, GroupPause>;

/// A time in which a group gets no records, in microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupPause {
    pub(crate) since_us: u64,
    /// `None`: until the group is resumed.
    pub(crate) until_us: Option<u64>,
}

impl GroupPause {
    /// The start is not compared, so that a broker whose clock is behind obeys at once.
    pub(crate) fn is_active(self, now_us: u64) -> bool {
        self.until_us.is_none_or(|until_us| now_us < until_us)
    }

    /// This pause, with the start of an earlier one that it prolongs or shortens.
    pub(super) fn after(self, earlier: Option<Self>) -> Self {
        let running = earlier.filter(|earlier| earlier.is_active(self.since_us));
        Self {
            since_us: running.unwrap_or(self).since_us,
            until_us: self.until_us,
        }
    }

    pub(super) fn encode(self, writer: &mut Writer) {
        writer.u64(self.since_us);
        writer.u8(u8::from(self.until_us.is_some()));
        if let Some(until_us) = self.until_us {
            writer.u64(until_us);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            since_us: reader.u64()?,
            until_us: reader.flag()?.then(|| reader.u64()).transpose()?,
        })
    }
}

impl From<GroupPause> for PauseTimes {
    fn from(GroupPause { since_us, until_us }: GroupPause) -> Self {
        Self { since_us, until_us }
    }
}

pub(crate) fn encode_pauses(writer: &mut Writer, pauses: &GroupPauses) {
    writer.count(pauses.len());
    for (group, pause) in pauses.keys().zip(pauses.values()) {
        writer.u32(group.get());
        pause.encode(writer);
    }
}

/// `groups`: the number of consumer groups.
pub(crate) fn decode_pauses(
    reader: &mut Reader<'_>,
    groups: usize,
) -> Result<GroupPauses, CodecError> {
    let mut pauses = GroupPauses::default();
    let mut last = None;
    for _ in 0..reader.count("pauses of consumer groups", groups)? {
        let group = ConsumerGroupId::new(reader.u32()?);
        if last.replace(group) >= Some(group) {
            return Err(CodecError::Invalid(
                "the pauses of consumer groups are not in order",
            ));
        }
        pauses.insert(group, GroupPause::decode(reader)?);
    }
    Ok(pauses)
}
