//! The part of a point that an encrypted backup hides: what a writer never needs again.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use quorate_protocol::{BATCH_BYTES_MAX, Codec, GroupOwner, GroupPosition, compress, decompress};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::point::{AccessPoint, GroupPoint, PartitionPoint, Point, PositionPoint};
use crate::store::Cipher;

/// Stands for the reason why a partition is incomplete, which may name a rule and a principal.
const HIDDEN_REASON: &str = "the reason is encrypted";

/// The last field of a stored point, which holds the encrypted part in base64.
#[derive(Deserialize)]
pub(super) struct SealedPoint {
    sealed: String,
}

#[derive(Serialize, Deserialize)]
struct Hidden {
    groups: Vec<GroupPoint>,
    access: Option<AccessPoint>,
    /// The positions that have reasons for parked records, by their index among all positions.
    positions: BTreeMap<usize, PositionPoint>,
    /// Why partitions are incomplete, in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    incomplete: Vec<String>,
}

/// Splits a point into its readable part, and the block that is to be encrypted.
pub(super) fn split(point: &Point) -> Result<(Point, Vec<u8>)> {
    let mut readable = point.clone();
    let hide = |reason: &mut String| std::mem::replace(reason, HIDDEN_REASON.to_owned());
    let mut hidden = Hidden {
        groups: point.groups.clone(),
        access: readable.access.take(),
        positions: BTreeMap::new(),
        incomplete: reasons(&mut readable).map(hide).collect(),
    };
    for (index, position) in positions(&mut readable).enumerate() {
        let cursor = without_reasons(&position.cursor);
        if cursor != position.cursor {
            hidden.positions.insert(index, position.clone());
            position.cursor = cursor;
        }
    }
    for group in &mut readable.groups {
        group.settings.clear();
        group.authors = Default::default();
        group.pause = None;
        group.owner = GroupOwner::Shared;
    }
    let text =
        serde_json::to_vec(&hidden).map_err(|error| Error::store("encode a point", error))?;
    Ok((readable, pack(&text)))
}

impl SealedPoint {
    pub(super) fn of(block: &[u8]) -> Self {
        Self {
            sealed: STANDARD.encode(block),
        }
    }

    /// The text with which the JSON of the point ends.
    pub(super) fn last_field(&self) -> String {
        format!(r#","sealed":"{}"}}"#, self.sealed)
    }

    /// Adds the encrypted part to the point in the file `name`.
    pub(super) fn add_to(
        self,
        point: &mut Point,
        name: &str,
        cipher: &Cipher,
        associated: &[u8],
    ) -> Result<()> {
        let damaged = || Error::damaged(name, "is damaged: its encrypted part is invalid");
        let block = STANDARD.decode(self.sealed).map_err(|_| damaged())?;
        let text = unpack(cipher.open(name, block.into(), associated)?).ok_or_else(damaged)?;
        let mut hidden: Hidden = serde_json::from_slice(&text).map_err(|_| damaged())?;
        point.groups = hidden.groups;
        point.access = hidden.access;
        for (reason, whole) in reasons(point).zip(hidden.incomplete) {
            *reason = whole;
        }
        for (index, position) in positions(point).enumerate() {
            if let Some(whole) = hidden.positions.remove(&index) {
                *position = whole;
            }
        }
        hidden
            .positions
            .is_empty()
            .then_some(())
            .ok_or_else(damaged)
    }
}

fn partitions(point: &mut Point) -> impl Iterator<Item = &mut PartitionPoint> {
    point
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
}

pub(super) fn positions(point: &mut Point) -> impl Iterator<Item = &mut PositionPoint> {
    partitions(point).flat_map(|partition| &mut partition.positions)
}

fn reasons(point: &mut Point) -> impl Iterator<Item = &mut String> {
    partitions(point).filter_map(|partition| partition.incomplete.as_mut())
}

/// The reason of a failure often quotes its record. Of bytes that are no position, nothing is left.
pub(super) fn without_reasons(cursor: &[u8]) -> Vec<u8> {
    let Ok(whole) = GroupPosition::from_bytes(cursor) else {
        return Vec::new();
    };
    let failed = whole
        .failed()
        .iter()
        .map(|(offset, failed)| (*offset, *failed));
    let (open, parked) = (whole.open().iter().copied(), whole.parked().iter().copied());
    let position = GroupPosition::new(whole.reach(), open, parked, failed, std::iter::empty());
    position.to_bytes().to_vec()
}

/// The length before compression and an LZ4 block, or 0 and a text that is too long for one.
fn pack(text: &[u8]) -> Vec<u8> {
    match u32::try_from(text.len()) {
        Ok(length) if text.len() <= BATCH_BYTES_MAX => {
            [&length.to_le_bytes()[..], &compress(text)].concat()
        }
        _ => [&[0; 4][..], text].concat(),
    }
}

fn unpack(mut block: Bytes) -> Option<Bytes> {
    match block.try_get_u32_le().ok()? {
        0 => Some(block),
        length => decompress(block, Codec::LZ4, length).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_beyond_the_largest_block_is_not_compressed() {
        for length in [BATCH_BYTES_MAX, BATCH_BYTES_MAX + 1] {
            let text = vec![b' '; length];
            let block = pack(&text);
            assert_eq!(block.len() > length, length > BATCH_BYTES_MAX);
            assert!(unpack(block.into()).unwrap() == text);
        }
    }
}
