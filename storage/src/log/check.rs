//! Validates entries before they are written. The check is as strict as recovery, so that recovery
//! accepts everything that was written.

use quorate_protocol::{BATCH_BYTES_MAX, LogIndex, Offset, Term};

use super::shared::SegmentMap;
use super::writer::LogWriter;
use crate::entry::{Entry, EntryKind};
use crate::error::CheckError;
use crate::segment::LogCursor;

/// A position between two entries.
#[derive(Clone, Copy, Debug)]
struct LogPosition {
    next_index: LogIndex,
    next_offset: Offset,
    term: Term,
}

impl From<LogCursor> for LogPosition {
    fn from(cursor: LogCursor) -> Self {
        Self {
            next_index: cursor.next_index,
            next_offset: cursor.next_offset,
            term: cursor.term,
        }
    }
}

impl LogPosition {
    fn check(&self, entry: &Entry) -> Result<Self, &'static str> {
        let batch = &entry.batch;
        let takes_offsets = batch.next_offset() > batch.base_offset();
        if takes_offsets && batch.base_offset() != self.next_offset {
            return Err("its offset does not follow the previous entry");
        }
        if batch.term() < self.term {
            return Err("its term is lower than that of the previous entry");
        }
        Ok(Self {
            next_index: entry.index.next(),
            next_offset: entry.next_offset(self.next_offset),
            term: batch.term(),
        })
    }
}

impl LogWriter {
    /// Checks that entries fit the log. Changes nothing.
    pub(crate) fn check(&self, entries: &[Entry]) -> Result<(), CheckError> {
        let (first, end) = {
            let state: &SegmentMap = &self.shared.state.read();
            (state.first_index(), state.active.end)
        };
        let mut positions = Vec::with_capacity(1 + entries.len());
        positions.push(LogPosition::from(end));
        for entry in entries {
            let refuse = |why| CheckError::Invalid {
                index: entry.index,
                why,
            };
            self.check_alone(entry).map_err(refuse)?;
            if entry.index < first {
                return Err(refuse(
                    "it would replace an entry before the start of the log",
                ));
            }
            while positions
                .last()
                .is_some_and(|position| position.next_index > entry.index)
            {
                positions.pop();
            }
            let position = match positions.last() {
                Some(position) if position.next_index == entry.index => *position,
                Some(_) => return Err(refuse("its index does not follow the previous entry")),
                None => self
                    .position_before(entry.index)
                    .map_err(CheckError::Fault)?
                    .into(),
            };
            positions.push(position.check(entry).map_err(refuse)?);
        }
        Ok(())
    }

    fn check_alone(&self, entry: &Entry) -> Result<(), &'static str> {
        if entry.batch.attributes().control == (entry.kind == EntryKind::Data) {
            return Err("its kind does not match its batch");
        }
        if entry.batch.len() > BATCH_BYTES_MAX {
            return Err("its batch is longer than the format allows");
        }
        if entry.batch.group() != self.shared.identity.group {
            return Err("its batch belongs to another group");
        }
        Ok(())
    }
}
