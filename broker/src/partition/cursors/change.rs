//! The changes that a control record makes to consumer group cursors, and their encoding.
//!
//! The content of the record is a u8 version 1, the number of changes, and for each a u8 tag, the
//! number of the consumer group, and these fields. Numbers without a type are varints, and times
//! are Unix times in µs. Tags from 9 on need feature level 3.
//!
//! | tag | fields |
//! |---|---|
//! | 1 begin | next offset |
//! | 2 own | generation, u128 member, session timeout in ms |
//! | 3 settle | offset, count, pairs of gap and length |
//! | 4 fail | offset, attempts, u8 parked, time of the failure, delay in ms, reason |
//! | 5 reset | next offset, generation |
//! | 6 end | |
//! | 7 hold | u128 member, session timeout in ms |
//! | 8 reopen | |
//! | 9 park | offset, attempts, reason |
//! | 10 lease | u128 member, offset, attempt, time, length in ms |
//! | 11 defer | number of a block of 4,096 offsets, time |
//! | 12 set | length, a [`GroupPosition`] as on the wire, without owner and members |
//! | 20 retry (level 6) | offset, attempts, u128 member or 0 |
//! | 21 finish (level 6) | offset |
//! | 22 back off (level 6) | offset, attempts, time of the failure, delay in ms, reason |
//! | 23 replay (level 6) | offset, generation |
//! | 24 deliver (level 7) | u128 member, length in ms, u8 kind (0 kept, 1 timed, from level 8 on 2 timed with neighbours), u8 has a worker, if so its principal, name and address; count, pairs of offset and number |
//! | 25 return (level 7) | offset |
//! | 26 rewind (level 7) | offset, count, pairs of gap and length |
//! | 27 stores leases (level 8) | u128 member |
//! | 28 wait (level 9) | offset, attempt |
//!
//! [`CursorChange`] has their effects. A parked record counts as settled.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{ConsumerGroupId, Generation, GroupPosition, MemberId, Offset};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::cursors::deliveries::LeaseTerms;

const VERSION: u8 = 1;
const BEGIN: u8 = 1;
const OWN: u8 = 2;
const SETTLE: u8 = 3;
const FAIL: u8 = 4;
const RESET: u8 = 5;
const END: u8 = 6;
const HOLD: u8 = 7;
const REOPEN: u8 = 8;
const PARK: u8 = 9;
const LEASE: u8 = 10;
const DEFER: u8 = 11;
const SET: u8 = 12;
const RETRY: u8 = 20;
const FINISH: u8 = 21;
const BACK_OFF: u8 = 22;
const REPLAY: u8 = 23;
const DELIVER: u8 = 24;
const RETURN: u8 = 25;
const REWIND: u8 = 26;
const STORES_LEASES: u8 = 27;
const WAIT: u8 = 28;

/// Changes and runs in one control record.
const CHANGES_MAX: usize = 65_536;
pub(super) const REASON_BYTES_MAX: usize = 200;

/// How long a work queue waits before it delivers a record again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RetryDelay {
    /// When the record failed, in microseconds since the Unix epoch, by the clock of the leader at
    /// that time.
    pub(crate) since_us: u64,
    pub(crate) delay_ms: u64,
}

impl RetryDelay {
    /// The remaining delay. `wall` is the time since the Unix epoch. If the clock was ahead when
    /// the record failed, the delay restarts but never grows.
    pub(crate) fn left(self, wall: Duration) -> Duration {
        let elapsed = wall.saturating_sub(Duration::from_micros(self.since_us));
        Duration::from_millis(self.delay_ms).saturating_sub(elapsed)
    }

    pub(super) fn encode(self, writer: &mut Writer) {
        writer.varint(self.since_us);
        writer.varint(self.delay_ms);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            since_us: reader.varint()?,
            delay_ms: reader.varint()?,
        })
    }
}

/// A change of one group's cursor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CursorChange {
    /// Creates the cursor. Has no effect if there is one.
    Begin { next: Offset },
    /// Sets the owner of the partition; member 0 is none. Has no effect unless the generation is
    /// higher, or the owner stays and only its session time changes.
    Own {
        generation: Generation,
        member: MemberId,
        session_ms: u32,
    },
    /// Records are settled: pairs of a gap and a length, counted from `from`.
    Settle { from: Offset, runs: Vec<(u32, u32)> },
    /// An attempt to handle a record has failed. With `parked`, it was the last attempt and the
    /// record is parked.
    Fail {
        offset: Offset,
        attempts: u32,
        parked: bool,
        delay: RetryDelay,
        reason: String,
    },
    /// A consumer may hold records of a work queue until its session times out; a timeout of 0 ends
    /// that.
    Hold { member: MemberId, session_ms: u32 },
    /// Parked records become unsettled again. The owner has to be reassigned once it has finished
    /// its in-flight records.
    Reopen,
    /// The group continues at another offset, and the owner has to be assigned again.
    Reset {
        next: Offset,
        generation: Generation,
    },
    /// The records from an offset on are unsettled, and the owner has to be assigned again. Earlier
    /// records and all failed attempts stay as they are. From feature level 6 on.
    Replay {
        from: Offset,
        generation: Generation,
    },
    /// Removes the cursor.
    End,
    /// Parks a record after its last failure, and stores its attempts and the reason. From feature
    /// level 3 on.
    Park {
        offset: Offset,
        attempts: u32,
        reason: String,
    },
    /// A record is leased to the holder of a receipt. The attempt counts as failed unless it is
    /// answered before the lease expires. From feature level 3 on.
    Lease {
        /// The consumer in the receipt.
        member: MemberId,
        offset: Offset,
        attempt: u32,
        time: RetryDelay,
    },
    /// All records of a block that are not settled are delayed until this Unix time in
    /// microseconds, or longer. From feature level 3 on.
    Defer { block: u64, due_us: u64 },
    /// Creates or replaces the cursor of a read-only copy. From feature level 3 on.
    Set(Box<GroupPosition>),
    /// An unsettled or parked record is due now, whatever its delivery time, and has this many
    /// failed attempts. The owner has to be reassigned. From feature level 6 on.
    Retry {
        offset: Offset,
        attempts: u32,
        /// The member of a work queue that loses the record.
        revoked_from: Option<MemberId>,
    },
    /// A record is settled without an answer. Unless it was parked, the owner has to be reassigned.
    /// From feature level 6 on.
    Finish { offset: Offset },
    /// A [`Self::Fail`] that does not park, and whose reason is stored. From feature level 6 on.
    BackOff {
        offset: Offset,
        attempts: u32,
        delay: RetryDelay,
        reason: String,
    },
    /// Records are leased, each under the number of its delivery, until they are settled, fail or
    /// are returned. A timed lease follows its [`Self::Lease`]. From feature level 7 on.
    Deliver {
        terms: Arc<LeaseTerms>,
        records: Vec<(Offset, u64)>,
    },
    /// The delivery of a record ends without an attempt. From feature level 7 on.
    Return { offset: Offset },
    /// A [`Self::Replay`] after which the members continue. The records in `runs` are running, and
    /// are delivered again even if they are acknowledged, until a [`Self::Return`]. From feature
    /// level 7 on.
    Rewind { from: Offset, runs: Vec<(u32, u32)> },
    /// Follows the first [`Self::Hold`] of a member that passes on no record before its
    /// [`Self::Deliver`]. It holds until one of these finds no room. From feature level 8 on.
    StoresLeases { member: MemberId },
    /// Follows the [`Self::Fail`] of an attempt that has only asked for a delay. From feature level
    /// 9 on.
    Wait { offset: Offset, attempt: u32 },
}

impl CursorChange {
    /// The change as it is stored: a failure with its reason, which [`Self::Fail`] does not encode.
    pub(crate) fn into_stored(self) -> Self {
        match self {
            Self::Fail {
                offset,
                attempts,
                parked: true,
                reason,
                ..
            } => Self::Park {
                offset,
                attempts,
                reason,
            },
            Self::Fail {
                offset,
                attempts,
                parked: false,
                delay,
                reason,
            } => Self::BackOff {
                offset,
                attempts,
                delay,
                reason,
            },
            change => change,
        }
    }

    const fn tag(&self) -> u8 {
        match self {
            Self::Begin { .. } => BEGIN,
            Self::Own { .. } => OWN,
            Self::Settle { .. } => SETTLE,
            Self::Fail { .. } => FAIL,
            Self::Hold { .. } => HOLD,
            Self::Reopen => REOPEN,
            Self::Reset { .. } => RESET,
            Self::Replay { .. } => REPLAY,
            Self::End => END,
            Self::Park { .. } => PARK,
            Self::Lease { .. } => LEASE,
            Self::Defer { .. } => DEFER,
            Self::Set(_) => SET,
            Self::Retry { .. } => RETRY,
            Self::Finish { .. } => FINISH,
            Self::BackOff { .. } => BACK_OFF,
            Self::Deliver { .. } => DELIVER,
            Self::Return { .. } => RETURN,
            Self::Rewind { .. } => REWIND,
            Self::StoresLeases { .. } => STORES_LEASES,
            Self::Wait { .. } => WAIT,
        }
    }

    /// Whether the change carries a session timeout.
    pub(crate) const fn has_session(&self) -> bool {
        matches!(self, Self::Own { session_ms, .. } | Self::Hold { session_ms, .. } if *session_ms > 0)
    }
}

/// The content of a control record with these changes.
pub(crate) fn encode_changes(changes: &[(ConsumerGroupId, CursorChange)]) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.u8(VERSION);
    writer.count(changes.len());
    for (group, change) in changes {
        writer.u8(change.tag());
        writer.varint(u64::from(group.get()));
        encode_change(change, &mut writer);
    }
    writer.into_bytes()
}

fn encode_change(change: &CursorChange, writer: &mut Writer) {
    match change {
        CursorChange::Begin { next } => writer.varint(next.get()),
        CursorChange::Own {
            generation,
            member,
            session_ms,
        } => {
            writer.varint(u64::from(generation.get()));
            writer.u128(member.get());
            writer.varint(u64::from(*session_ms));
        }
        CursorChange::Settle { from, runs } | CursorChange::Rewind { from, runs } => {
            writer.varint(from.get());
            writer.count(runs.len());
            for (gap, length) in runs {
                writer.varint(u64::from(*gap));
                writer.varint(u64::from(*length));
            }
        }
        CursorChange::Fail {
            offset,
            attempts,
            parked,
            delay,
            reason,
        } => {
            writer.varint(offset.get());
            writer.varint(u64::from(*attempts));
            writer.u8(u8::from(*parked));
            delay.encode(writer);
            writer.text(reason);
        }
        CursorChange::Hold { member, session_ms } => {
            writer.u128(member.get());
            writer.varint(u64::from(*session_ms));
        }
        CursorChange::Reset { next, generation }
        | CursorChange::Replay {
            from: next,
            generation,
        } => {
            writer.varint(next.get());
            writer.varint(u64::from(generation.get()));
        }
        CursorChange::StoresLeases { member } => writer.u128(member.get()),
        CursorChange::Wait { offset, attempt } => {
            writer.varint(offset.get());
            writer.varint(u64::from(*attempt));
        }
        CursorChange::Reopen | CursorChange::End => {}
        CursorChange::Set(position) => writer.bytes(&position.to_bytes()),
        CursorChange::Park {
            offset,
            attempts,
            reason,
        } => {
            writer.varint(offset.get());
            writer.varint(u64::from(*attempts));
            writer.text(reason);
        }
        CursorChange::Lease {
            member,
            offset,
            attempt,
            time,
        } => {
            writer.u128(member.get());
            writer.varint(offset.get());
            writer.varint(u64::from(*attempt));
            time.encode(writer);
        }
        CursorChange::Retry {
            offset,
            attempts,
            revoked_from,
        } => {
            writer.varint(offset.get());
            writer.varint(u64::from(*attempts));
            writer.u128(revoked_from.map_or(0, MemberId::get));
        }
        CursorChange::Finish { offset } | CursorChange::Return { offset } => {
            writer.varint(offset.get())
        }
        CursorChange::Deliver { terms, records } => encode_deliver(terms, records, writer),
        CursorChange::BackOff {
            offset,
            attempts,
            delay,
            reason,
        } => {
            writer.varint(offset.get());
            writer.varint(u64::from(*attempts));
            delay.encode(writer);
            writer.text(reason);
        }
        CursorChange::Defer { block, due_us } => {
            writer.varint(*block);
            writer.varint(*due_us);
        }
    }
}

fn encode_deliver(terms: &LeaseTerms, records: &[(Offset, u64)], writer: &mut Writer) {
    terms.encode(writer);
    writer.count(records.len());
    for (offset, number) in records {
        writer.varint(offset.get());
        writer.varint(*number);
    }
}

fn decode_runs(reader: &mut Reader<'_>) -> Result<Vec<(u32, u32)>, CodecError> {
    let mut runs = Vec::new();
    for _ in 0..reader.count("runs of records", CHANGES_MAX)? {
        runs.push((reader.varint_u32()?, reader.varint_u32()?));
    }
    Ok(runs)
}

fn decode_deliver(reader: &mut Reader<'_>) -> Result<CursorChange, CodecError> {
    let terms = LeaseTerms::decode(reader)?;
    let mut records = Vec::new();
    for _ in 0..reader.count("deliveries", CHANGES_MAX)? {
        records.push((Offset::new(reader.varint()?), reader.varint()?));
    }
    Ok(CursorChange::Deliver { terms, records })
}

/// Decodes the content of a control record.
pub(crate) fn decode_changes(
    record: &[u8],
) -> Result<Vec<(ConsumerGroupId, CursorChange)>, CodecError> {
    let mut reader = Reader::new(record);
    let version = reader.u8()?;
    if version != VERSION {
        return Err(CodecError::Version(u16::from(version)));
    }
    let count = reader.count("changes of cursors", CHANGES_MAX)?;
    let mut changes = Vec::new();
    for _ in 0..count {
        let tag = reader.u8()?;
        let group = ConsumerGroupId::new(reader.varint_u32()?);
        changes.push((group, decode_change(tag, &mut reader)?));
    }
    reader.finish()?;
    Ok(changes)
}

fn decode_change(tag: u8, reader: &mut Reader<'_>) -> Result<CursorChange, CodecError> {
    Ok(match tag {
        BEGIN => CursorChange::Begin {
            next: Offset::new(reader.varint()?),
        },
        OWN => CursorChange::Own {
            generation: Generation::new(reader.varint_u32()?),
            member: MemberId::new(reader.u128()?),
            session_ms: reader.varint_u32()?,
        },
        SETTLE => CursorChange::Settle {
            from: Offset::new(reader.varint()?),
            runs: decode_runs(reader)?,
        },
        REWIND => CursorChange::Rewind {
            from: Offset::new(reader.varint()?),
            runs: decode_runs(reader)?,
        },
        FAIL => CursorChange::Fail {
            offset: Offset::new(reader.varint()?),
            attempts: reader.varint_u32()?,
            parked: reader.flag()?,
            delay: RetryDelay::decode(reader)?,
            reason: reader
                .text("bytes of a reason", REASON_BYTES_MAX)?
                .to_owned(),
        },
        RESET => CursorChange::Reset {
            next: Offset::new(reader.varint()?),
            generation: Generation::new(reader.varint_u32()?),
        },
        REPLAY => CursorChange::Replay {
            from: Offset::new(reader.varint()?),
            generation: Generation::new(reader.varint_u32()?),
        },
        END => CursorChange::End,
        SET => {
            let bytes = reader.bytes("bytes of a position", GroupPosition::BYTES_MAX)?;
            let position = GroupPosition::from_bytes(bytes);
            CursorChange::Set(Box::new(
                position.map_err(|_| CodecError::Invalid("a position is malformed"))?,
            ))
        }
        HOLD => CursorChange::Hold {
            member: MemberId::new(reader.u128()?),
            session_ms: reader.varint_u32()?,
        },
        STORES_LEASES => CursorChange::StoresLeases {
            member: MemberId::new(reader.u128()?),
        },
        WAIT => CursorChange::Wait {
            offset: Offset::new(reader.varint()?),
            attempt: reader.varint_u32()?,
        },
        REOPEN => CursorChange::Reopen,
        PARK => CursorChange::Park {
            offset: Offset::new(reader.varint()?),
            attempts: reader.varint_u32()?,
            reason: reader
                .text("bytes of a reason", REASON_BYTES_MAX)?
                .to_owned(),
        },
        LEASE => CursorChange::Lease {
            member: MemberId::new(reader.u128()?),
            offset: Offset::new(reader.varint()?),
            attempt: reader.varint_u32()?,
            time: RetryDelay::decode(reader)?,
        },
        DEFER => CursorChange::Defer {
            block: reader.varint()?,
            due_us: reader.varint()?,
        },
        RETRY => CursorChange::Retry {
            offset: Offset::new(reader.varint()?),
            attempts: reader.varint_u32()?,
            revoked_from: Some(reader.u128()?)
                .filter(|id| *id != 0)
                .map(MemberId::new),
        },
        FINISH => CursorChange::Finish {
            offset: Offset::new(reader.varint()?),
        },
        BACK_OFF => CursorChange::BackOff {
            offset: Offset::new(reader.varint()?),
            attempts: reader.varint_u32()?,
            delay: RetryDelay::decode(reader)?,
            reason: reader
                .text("bytes of a reason", REASON_BYTES_MAX)?
                .to_owned(),
        },
        DELIVER => decode_deliver(reader)?,
        RETURN => CursorChange::Return {
            offset: Offset::new(reader.varint()?),
        },
        _ => return Err(CodecError::Invalid("unknown change of a cursor")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_level_eight_have_stable_bytes() {
        let member = MemberId::new(u128::MAX);
        let deliver = |has_neighbours| CursorChange::Deliver {
            terms: Arc::new(LeaseTerms {
                member,
                length_ms: 9,
                is_timed: true,
                has_neighbours,
                worker: None,
            }),
            records: Vec::new(),
        };

        for (change, tag, fields) in [
            (CursorChange::StoresLeases { member }, 27, &[][..]),
            (deliver(true), 24, &[9, 2, 0, 0]),
            (deliver(false), 24, &[9, 1, 0, 0]),
        ] {
            let changes = [(ConsumerGroupId::new(1), change)];
            let stored = [&[1, 1, tag, 1][..], &[0xff; 16], fields].concat();

            assert_eq!(encode_changes(&changes), stored);
            assert_eq!(decode_changes(&stored).unwrap(), changes);
        }
    }

    #[test]
    fn clock_that_was_ahead_does_not_lengthen_the_delay() {
        let delay = RetryDelay {
            since_us: 100_000_000,
            delay_ms: 5_000,
        };
        let left = |seconds| delay.left(Duration::from_secs(seconds)).as_secs();
        assert_eq!([left(100), left(103), left(105), left(200)], [5, 2, 0, 0]);
        assert_eq!(left(7), 5, "the record failed in the future");
    }
}
