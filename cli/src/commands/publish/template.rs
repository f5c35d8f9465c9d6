//! The properties that all messages of one `pub` command share.

use std::time::Duration;

use quorate::{Message, MessageId};

use crate::commands::publish::draft::Draft;

/// Builds messages from drafts.
#[derive(Debug)]
pub(super) struct Template {
    pub(super) key: Option<String>,
    /// Whether the messages are tombstones.
    pub(super) deletes: bool,
    pub(super) headers: Vec<(String, String)>,
    pub(super) id: Option<MessageId>,
    pub(super) single: bool,
    /// Whether the messages are one atomic batch, whose first message has the condition.
    pub(super) atomic: bool,
    pub(super) partition: Option<u32>,
    /// The offset that the first message must get; each further one must get the next.
    pub(super) expect_end: Option<u64>,
    /// The offset that the newest message of the key must have, if any.
    pub(super) expect_newest: Option<Option<u64>>,
    pub(super) delay: Option<Duration>,
    pub(super) ttl: Option<Duration>,
}

impl Template {
    /// Whether each message must wait until the previous one is stored. Otherwise another writer's
    /// message could make one condition fail and the next one hold.
    pub(super) const fn is_chained(&self) -> bool {
        self.expect_end.is_some() && !self.single && !self.atomic
    }

    pub(super) fn message(&self, index: u64, draft: Draft) -> Message {
        let value = draft.value.filter(|_| !self.deletes);
        let mut message = value.map_or_else(Message::empty, Message::new);
        if let Some(key) = draft.key {
            message = message.key(key);
        }
        for (name, value) in draft.headers {
            message = match value {
                Some(value) => message.header(name, value),
                None => message.header_without_value(name),
            };
        }
        if let Some(key) = &self.key {
            message = message.key(key.clone());
        }
        for (name, value) in &self.headers {
            message = message.header(name.clone(), value.clone());
        }
        if let Some(id) = draft.id.or_else(|| self.id(index)) {
            message = message.id(id);
        }
        if let Some(partition) = self.partition {
            message = message.partition(partition);
        }
        if let Some(delay) = self.delay {
            message = message.delay(delay);
        }
        if let Some(ttl) = self.ttl {
            message = message.ttl(ttl);
        }
        if let Some(newest) = self.expect_newest {
            message = message.expect_newest(newest);
        }
        match self.expect_end.filter(|_| index == 0 || !self.atomic) {
            Some(first) => message.expect_end(first.saturating_add(index)),
            None => message,
        }
    }

    fn id(&self, index: u64) -> Option<MessageId> {
        let id = self.id?;
        if self.single {
            return Some(id);
        }
        Some(MessageId::named(id, index.to_string().as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(single: bool) -> Template {
        let id = Some(MessageId::new(7));
        Template {
            key: None,
            deletes: false,
            headers: Vec::new(),
            id,
            single,
            atomic: false,
            partition: None,
            expect_end: None,
            expect_newest: None,
            delay: None,
            ttl: None,
        }
    }

    #[test]
    fn single_message_has_the_given_id() {
        assert_eq!(template(true).id(0), Some(MessageId::new(7)));
    }

    #[test]
    fn repeated_command_derives_the_same_ids() {
        let (first, second) = (template(false).id(0), template(false).id(1));
        assert_ne!(first, second);
        assert_eq!(first, template(false).id(0));
        assert_eq!(first.unwrap().to_string().chars().nth(14), Some('5'));
    }
}
