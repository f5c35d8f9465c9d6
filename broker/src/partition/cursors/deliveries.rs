//! What a cursor stores from feature level 7 on: the delivery and the worker of each leased record.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{MemberId, Offset, RemoteWorker, Text};

use crate::partition::codec::{CodecError, Reader, Writer};

/// How many deliveries a cursor remembers.
pub(super) const DELIVERIES_MAX: usize = 10_000;

// The kinds of leases, as they are stored.
const KEPT: u8 = 0;
const TIMED: u8 = 1;
const TIMED_WITH_NEIGHBOURS: u8 = 2;

/// What the leases of one request have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaseTerms {
    /// The member that has given out the receipts.
    pub(crate) member: MemberId,
    /// How long a lease lasts once no member holds its record.
    pub(crate) length_ms: u64,
    /// Whether its expiry is a failed attempt. Such a lease is also among the cursor's failures,
    /// with its start, if they have room. Any other one starts again at each new leader.
    pub(crate) is_timed: bool,
    /// Whether the worker of a timed lease has got other records with it, of any partition.
    pub(crate) has_neighbours: bool,
    /// The principal and the process that have the receipts.
    pub(crate) worker: Option<(Text<256>, RemoteWorker)>,
}

impl LeaseTerms {
    /// An upper bound of the encoded length.
    pub(crate) const BYTES_MAX: usize = 512;

    pub(super) fn encode(&self, writer: &mut Writer) {
        writer.u128(self.member.get());
        writer.varint(self.length_ms);
        writer.u8(match (self.is_timed, self.has_neighbours) {
            (false, _) => KEPT,
            (true, false) => TIMED,
            (true, true) => TIMED_WITH_NEIGHBOURS,
        });

        writer.u8(u8::from(self.worker.is_some()));
        if let Some((principal, worker)) = &self.worker {
            writer.text(principal.as_str());
            writer.text(worker.name.as_str());
            writer.text(worker.address.as_str());
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Arc<Self>, CodecError> {
        let member = MemberId::new(reader.u128()?);
        let length_ms = reader.varint()?;
        let kind = reader.u8()?;
        if kind > TIMED_WITH_NEIGHBOURS {
            return Err(CodecError::Invalid("unknown kind of a lease"));
        }

        let mut terms = Self {
            member,
            length_ms,
            is_timed: kind != KEPT,
            has_neighbours: kind == TIMED_WITH_NEIGHBOURS,
            worker: None,
        };

        if reader.flag()? {
            let principal = text(reader)?;
            let name = text(reader)?;
            let address = text(reader)?;
            terms.worker = Some((principal, RemoteWorker { name, address }));
        }
        Ok(Arc::new(terms))
    }
}

fn text<const MAX: usize>(reader: &mut Reader<'_>) -> Result<Text<MAX>, CodecError> {
    reader.text("bytes of a name", MAX).map(Text::clipped)
}

/// The current delivery of a leased record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredDelivery {
    pub(crate) number: u64,
    pub(crate) terms: Arc<LeaseTerms>,
}

pub(super) type StoredDeliveries = BTreeMap<Offset, StoredDelivery>;

pub(super) fn encode(deliveries: &StoredDeliveries, writer: &mut Writer) {
    writer.count(deliveries.len());
    for (offset, delivery) in deliveries {
        writer.varint(offset.get());
        writer.varint(delivery.number);
        delivery.terms.encode(writer);
    }
}

pub(super) fn decode(reader: &mut Reader<'_>) -> Result<StoredDeliveries, CodecError> {
    let mut deliveries = StoredDeliveries::new();
    for _ in 0..reader.count("deliveries", DELIVERIES_MAX)? {
        let offset = Offset::new(reader.varint()?);
        if deliveries.range(offset..).next().is_some() {
            return Err(CodecError::Invalid("the deliveries are not in order"));
        }

        let number = reader.varint()?;
        let terms = LeaseTerms::decode(reader)?;
        deliveries.insert(offset, StoredDelivery { number, terms });
    }
    Ok(deliveries)
}
