//! How many attempts of each failed record have only asked for a delay. Stored from feature level 9
//! on.

use quorate_protocol::Offset;

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::cursors::cursor::{FAILED_MAX, GroupCursor};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Waits {
    pub(crate) count: u32,
    /// The number of the last such attempt.
    pub(crate) last_attempt: u32,
}

impl GroupCursor {
    /// A member sends an answer again if it was not confirmed, so an attempt counts only once.
    pub(super) fn count_wait(&mut self, offset: Offset, attempt: u32) {
        if let Some(failure) = self.failed.get_mut(&offset)
            && attempt > failure.waits.last_attempt
        {
            failure.waits = Waits {
                count: failure.waits.count.saturating_add(1),
                last_attempt: attempt,
            };
        }
    }

    pub(in crate::partition::cursors) fn waits(&self) -> impl Iterator<Item = (Offset, Waits)> {
        let all = self
            .failed()
            .map(|(offset, failure)| (offset, failure.waits));
        all.filter(|(_, waits)| waits.count > 0)
    }

    pub(in crate::partition::cursors) fn encode_waits(&self, writer: &mut Writer) {
        writer.count(self.waits().count());
        for (offset, waits) in self.waits() {
            writer.varint(offset.get());
            writer.varint(u64::from(waits.count));
            writer.varint(u64::from(waits.last_attempt));
        }
    }

    pub(in crate::partition::cursors) fn decode_waits(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Result<(), CodecError> {
        let mut last = None;
        for _ in 0..reader.count("records that have waited", FAILED_MAX)? {
            let offset = Offset::new(reader.varint()?);
            let waits = Waits {
                count: reader.varint_u32()?,
                last_attempt: reader.varint_u32()?,
            };

            let is_valid = last.replace(offset) < Some(offset) && waits.count > 0;
            let failure = self.failed.get_mut(&offset).filter(|_| is_valid);
            failure
                .ok_or(CodecError::Invalid(
                    "the waits do not fit the failed records",
                ))?
                .waits = waits;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::ConsumerGroupId;

    use super::*;
    use crate::partition::cursors::{CursorChange, Cursors, RetryDelay, encode_changes};

    const GROUP: ConsumerGroupId = ConsumerGroupId::new(1);
    const WAITING: Offset = Offset::new(5);

    fn apply(cursors: &mut Cursors, change: CursorChange) {
        let record = encode_changes(&[(GROUP, change.into_stored())]);
        cursors.apply(&record).unwrap();
    }

    /// The second and the fourth of four attempts have waited, and the last answer came twice.
    fn four_attempts(stores_waits: bool) -> Cursors {
        let offset = WAITING;
        let mut cursors = Cursors::default();
        apply(&mut cursors, CursorChange::Begin { next: offset });

        for attempt in [1, 2, 3, 4, 4] {
            let failure = CursorChange::Fail {
                offset,
                attempts: attempt,
                parked: false,
                delay: RetryDelay::default(),
                reason: String::new(),
            };
            apply(&mut cursors, failure);
            if stores_waits && attempt % 2 == 0 {
                apply(&mut cursors, CursorChange::Wait { offset, attempt });
            }
        }
        cursors
    }

    fn failures(cursors: &Cursors) -> u32 {
        let cursor = cursors.get(GROUP).unwrap();
        let failure = cursor.failure(WAITING).unwrap();
        failure.attempts - failure.waits.count
    }

    fn stored(cursors: &Cursors) -> Vec<u8> {
        let mut writer = Writer::default();
        cursors.encode_deliveries_and_waits(&mut writer);
        writer.into_bytes()
    }

    #[test]
    fn waits_have_stable_bytes() {
        let wait = CursorChange::Wait {
            offset: WAITING,
            attempt: 4,
        };
        assert_eq!(
            encode_changes(&[(GROUP, wait)]),
            b"\x01\x01\x1c\x01\x05\x04"
        );
        assert_eq!(
            [false, true].map(|waits| failures(&four_attempts(waits))),
            [4, 2]
        );
        assert_eq!(stored(&four_attempts(false)), b"");

        let bytes = stored(&four_attempts(true));
        let mut restored = four_attempts(false);
        let mut reader = Reader::new(&bytes);
        restored.decode_deliveries_and_waits(&mut reader).unwrap();

        assert!(bytes.ends_with(b"\x01\x05\x02\x04"), "{bytes:?}");
        assert_eq!(restored, four_attempts(true));
    }

    #[test]
    fn retry_by_an_operator_keeps_the_waits() {
        let mut cursors = four_attempts(true);
        let retry = CursorChange::Retry {
            offset: WAITING,
            attempts: 4,
            revoked_from: None,
        };

        apply(&mut cursors, retry);

        assert_eq!(failures(&cursors), 2);
    }

    #[test]
    fn waits_of_a_record_without_a_failure_are_refused() {
        let mut cursor = GroupCursor::new(Offset::ZERO);
        let decoded = cursor.decode_waits(&mut Reader::new(b"\x01\x05\x02\x04"));
        assert!(matches!(decoded, Err(CodecError::Invalid(_))));
    }
}
