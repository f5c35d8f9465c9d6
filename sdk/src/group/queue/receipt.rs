//! Receipt handles for leased records of a work queue.

use std::fmt;
use std::str::FromStr;

use quorate_protocol::{BrokerId, LeasedRecord, MemberId, Offset, PartitionId, TopicId};

/// A handle for a leased record of a work queue, with which any process can answer for the record.
/// See [`GroupRecord::into_receipt`](crate::GroupRecord::into_receipt) and
/// [`Client::settle`](crate::Client::settle).
///
/// Its text form can be sent to the process that does the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoanReceipt {
    /// The id of the delivery, or that of its member in a receipt from before feature level 7.
    pub(in crate::group) id: MemberId,
    pub(in crate::group) topic: TopicId,
    pub(in crate::group) partition: PartitionId,
    pub(in crate::group) record: LeasedRecord,
    /// The broker that has leased the record. Only a part of the text, whose form users store.
    pub(in crate::group) broker: BrokerId,
}

impl LoanReceipt {
    /// The id of the record's topic.
    #[must_use]
    pub const fn topic(&self) -> TopicId {
        self.topic
    }
}

/// The length of an id as text.
const ID_LEN: usize = 36;

/// `r1-ID-TOPIC-PARTITION-OFFSET-ATTEMPT-BROKER`.
impl fmt::Display for LoanReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LeasedRecord { offset, attempt } = self.record;
        let id = self.id;
        let topic = self.topic;
        let partition = self.partition;
        let broker = self.broker;
        write!(f, "r1-{id}-{topic}-{partition}-{offset}-{attempt}-{broker}")
    }
}

impl FromStr for LoanReceipt {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (id, rest) = text.strip_prefix("r1-")?.split_at_checked(ID_LEN)?;
            let (topic, rest) = rest.strip_prefix('-')?.split_at_checked(ID_LEN)?;
            let mut numbers = rest.strip_prefix('-')?.split('-');
            let receipt = Self {
                id: id.parse().ok()?,
                topic: topic.parse().ok()?,
                partition: PartitionId::new(numbers.next()?.parse().ok()?),
                record: LeasedRecord {
                    offset: Offset::new(numbers.next()?.parse().ok()?),
                    attempt: numbers.next()?.parse().ok()?,
                },
                broker: BrokerId::new(numbers.next()?.parse().ok()?),
            };
            numbers.next().is_none().then_some(receipt)
        };
        parse().ok_or_else(|| {
            format!("`{text:.128}` is not a receipt: pass back the text that came with the record")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipt_survives_its_text() {
        let receipt = LoanReceipt {
            id: MemberId::new(u128::MAX / 7),
            topic: TopicId::new(9),
            partition: PartitionId::new(3),
            record: LeasedRecord {
                offset: Offset::new(u64::MAX),
                attempt: 2,
            },
            broker: BrokerId::new(1),
        };
        let text = receipt.to_string();
        assert_eq!(text.parse().as_ref(), Ok(&receipt));
        for wrong in [
            "",
            "r1-",
            "1",
            &text[..text.len() - 2],
            &format!("{text}-1"),
        ] {
            assert!(wrong.parse::<LoanReceipt>().is_err(), "{wrong}");
        }
    }
}
