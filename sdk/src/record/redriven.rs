//! The headers with which a redriven dead letter names its group and its original.
//!
//! Programs copy headers into their own messages, and other groups must not skip those. So the
//! headers count only on the record with the topic and the message id that they name.

use quorate_protocol::MessageId;

use crate::record::Record;

/// `TOPIC PARTITION OFFSET TIME` of the record from which derived ids are made.
pub(crate) const ORIGINAL_HEADER: &str = "quorate-original";
/// `TOPIC ID GROUP`: the topic and the id of this copy, and the group that is to handle it.
pub(crate) const REDRIVE_HEADER: &str = "quorate-redrive";
/// In place of a group's name.
const ALL_GROUPS: &str = "*";

/// The value of [`REDRIVE_HEADER`]. Without a group, all groups handle the copy.
pub(crate) fn redrive_header(topic: &str, id: MessageId, group: Option<&str>) -> String {
    format!("{topic} {id} {}", group.unwrap_or(ALL_GROUPS))
}

impl Record {
    pub(crate) fn header_text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.headers.get(name)?).ok()
    }

    fn redriven_for(&self) -> Option<&str> {
        let header = self.header_text(REDRIVE_HEADER)?;
        let (_, group) = header.rsplit_once(' ')?;
        (header == redrive_header(&self.topic, self.id?, Some(group))).then_some(group)
    }

    pub(crate) fn is_redriven_for_other_than(&self, group: &str) -> bool {
        self.redriven_for()
            .is_some_and(|named| named != group && named != ALL_GROUPS)
    }

    /// The value of [`ORIGINAL_HEADER`] in a copy of this record.
    pub(crate) fn original_header(&self) -> String {
        self.identity().replace('\n', " ")
    }

    pub(super) fn original_identity(&self) -> Option<String> {
        self.redriven_for()?;
        let identity = self.header_text(ORIGINAL_HEADER)?.replacen(' ', "\n", 3);
        // Otherwise a publisher could take the ids of records in a topic that it may not write.
        (identity.lines().next() == Some(&*self.topic)).then_some(identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redriven(original: &Record, group: Option<&str>) -> Record {
        let id = MessageId::hash("copy");
        let mut copy = Record::new("orders", "")
            .with_header(ORIGINAL_HEADER, original.original_header())
            .with_header(REDRIVE_HEADER, redrive_header("orders", id, group));
        copy.id = Some(id);
        copy.offset = original.offset.next();
        copy
    }

    #[test]
    fn copy_of_a_copy_has_the_ids_of_the_first_record() {
        let original = Record::new("orders", "");
        let copy = redriven(&redriven(&original, None), Some("mail"));

        assert_eq!(
            copy.derived_id_for("mail", 1),
            original.derived_id_for("mail", 1)
        );
        assert!(copy.is_redriven_for_other_than("billing"));
        assert!(!copy.is_redriven_for_other_than("mail"));
        assert!(!redriven(&original, None).is_redriven_for_other_than("billing"));
    }

    #[test]
    fn forwarded_headers_have_no_effect() {
        let original = Record::new("orders", "");
        let copy = redriven(&original, Some("mail"));
        let in_other_topic = Record {
            topic: "receipts".into(),
            ..copy.clone()
        };
        let with_other_id = Record {
            id: Some(MessageId::hash("result")),
            ..copy
        };

        for forwarded in [in_other_topic, with_other_id] {
            assert!(!forwarded.is_redriven_for_other_than("billing"));
            assert_ne!(forwarded.derived_id(0), original.derived_id(0));
        }
    }

    #[test]
    fn copy_cannot_name_an_original_in_another_topic() {
        let foreign = Record::new("payments", "");

        assert_ne!(
            redriven(&foreign, None).derived_id(0),
            foreign.derived_id(0)
        );
    }
}
