//! What a cursor stores about a member that may hold records of a work queue.

use crate::partition::codec::{CodecError, Reader, Writer};

/// In a checkpoint, this bit above the session timeout stands for `stores_leases`.
const STORES_LEASES_BIT: u64 = 1 << u32::BITS;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StoredHolder {
    pub(crate) session_ms: u32,
    /// Whether the cursor has a delivery for each record that the member has passed to a worker.
    /// From feature level 8 on.
    pub(crate) stores_leases: bool,
}

impl StoredHolder {
    pub(super) fn encode(self, writer: &mut Writer) {
        let flag = if self.stores_leases {
            STORES_LEASES_BIT
        } else {
            0
        };
        writer.varint(flag | u64::from(self.session_ms));
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let stored = reader.varint()?;
        let session_ms = u32::try_from(stored & !STORES_LEASES_BIT)
            .map_err(|_| CodecError::Invalid("a session timeout is too long"))?;

        Ok(Self {
            session_ms,
            stores_leases: stored & STORES_LEASES_BIT != 0,
        })
    }
}
