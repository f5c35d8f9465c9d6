//! Warns of valid messages that are likely to be dropped, repeated or never delivered.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_protocol::{EXPIRES_HEADER, MessageId};

use crate::message::MessageRef;

/// Ten years. A Unix time that is mistaken for a delay gives more than fifty.
const PLAUSIBLE_DELAY_US_MAX: u64 = 3_650 * 86_400 * 1_000_000;

/// A producer logs each of these warnings once.
#[derive(Debug)]
pub(super) struct MessageWarnings {
    id_of_empty_name: MessageId,
    empty_name: SingleWarning,
    unplaced_ids: SingleWarning,
    long_delay: SingleWarning,
    early_expiry: SingleWarning,
}

#[derive(Debug, Default)]
struct SingleWarning(AtomicBool);

impl SingleWarning {
    fn admit(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}

impl MessageWarnings {
    pub(super) fn new() -> Self {
        Self {
            id_of_empty_name: MessageId::hash(""),
            empty_name: SingleWarning::default(),
            unplaced_ids: SingleWarning::default(),
            long_delay: SingleWarning::default(),
            early_expiry: SingleWarning::default(),
        }
    }

    #[inline]
    pub(super) fn inspect_id(&self, topic: &str, message: &MessageRef<'_>) {
        if message.id == Some(self.id_of_empty_name) {
            self.note_empty_name(topic);
        }
    }

    #[cold]
    fn note_empty_name(&self, topic: &str) {
        if self.empty_name.admit() {
            tracing::warn!(
                topic,
                "a message has the id of an empty name, so later ones with it are dropped as duplicates; give each its own id, or none"
            );
        }
    }

    pub(super) fn inspect_delay(
        &self,
        topic: &str,
        message: &MessageRef<'_>,
        due_us: u64,
        now_us: u64,
    ) {
        if due_us.saturating_sub(now_us) > PLAUSIBLE_DELAY_US_MAX && self.long_delay.admit() {
            tracing::warn!(
                topic,
                "a message is delayed by more than ten years; give a delay as a duration, not as a Unix time"
            );
        }

        let expires_us = header_time(message, EXPIRES_HEADER);
        if expires_us.is_some_and(|expires_us| expires_us <= due_us) && self.early_expiry.admit() {
            tracing::warn!(
                topic,
                "a message expires before it is due, so no work queue delivers it; set a later expiry, or remove a copied header quorate-expires"
            );
        }
    }

    pub(super) fn note_unplaced_ids(&self, topic: &str) {
        if self.unplaced_ids.admit() {
            tracing::warn!(
                topic,
                "an atomic batch has ids but no key or partition, so another batch can store the same ids again; give it a key or a partition"
            );
        }
    }
}

#[inline]
pub(super) fn header_time(message: &MessageRef<'_>, header: &str) -> Option<u64> {
    let (_, value) = message.headers.iter().find(|(name, _)| *name == header)?;
    std::str::from_utf8((*value)?).ok()?.parse().ok()
}
