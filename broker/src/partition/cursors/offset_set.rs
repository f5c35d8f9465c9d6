//! A set of offsets that is compact both when sparse and when dense.

use std::collections::BTreeMap;

use quorate_protocol::Offset;

use crate::partition::codec::{CodecError, Reader, Writer};

/// Offsets per chunk.
const SPAN: u64 = 4_096;
const WORDS: usize = 64;
/// A chunk with at most this many offsets is a list, a fuller one is a bitmap.
const LIST_MAX: u64 = 128;
/// The most bytes of a chunk's number and length in a checkpoint.
const CHUNK_HEADER_BYTES: usize = 10;

type Bits = [u64; WORDS];

/// A set of offsets. Equal sets have equal representations and equal bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OffsetSet {
    /// Chunks by the number of their first offset divided by [`SPAN`]. None is empty.
    chunks: BTreeMap<u64, Chunk>,
    len: u64,
    bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Chunk {
    /// The offsets within the chunk, ascending.
    List(Box<[u16]>),
    /// One bit per offset.
    Bitmap(Box<Bits>),
}

impl OffsetSet {
    /// The number of offsets.
    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    /// The most bytes that the chunks take in a checkpoint.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The smallest offset.
    pub(super) fn first(&self) -> Option<Offset> {
        let (number, chunk) = self.chunks.first_key_value()?;
        let bits = chunk.bits();
        let first = ones(&bits).next()?;
        Some(Offset::new(number * SPAN + first))
    }

    /// Whether the set has an offset.
    pub(super) fn contains(&self, offset: Offset) -> bool {
        let chunk = offset.get() / SPAN;
        let at = offset.get() % SPAN;
        match self.chunks.get(&chunk) {
            None => false,
            Some(Chunk::List(list)) => list.iter().any(|known| u64::from(*known) == at),
            Some(Chunk::Bitmap(bits)) => (0..)
                .zip(bits.iter())
                .any(|(word, bits)| word == at / 64 && bits >> (at % 64) & 1 == 1),
        }
    }

    /// Adds all offsets in `[from, to)`.
    pub(super) fn insert(&mut self, from: Offset, to: Offset) {
        let from = from.get();
        let to = to.get();
        if from >= to {
            return;
        }
        for number in from / SPAN..=(to - 1) / SPAN {
            self.change(number, |word, bits| bits | mask(number, word, from, to));
        }
    }

    /// Removes all offsets in `[from, to)`.
    pub(super) fn remove(&mut self, from: Offset, to: Offset) {
        let from = from.get();
        let to = to.get();
        if from >= to {
            return;
        }
        let within = self.chunks.range(from / SPAN..=(to - 1) / SPAN);
        let within: Vec<u64> = within.map(|(number, _)| *number).collect();
        for number in within {
            self.change(number, |word, bits| bits & !mask(number, word, from, to));
        }
    }

    fn change(&mut self, number: u64, edit: impl Fn(u64, u64) -> u64) {
        let mut bits = match self.chunks.remove(&number) {
            Some(chunk) => {
                self.bytes -= chunk.bytes();
                chunk.bits()
            }
            None => Box::new([0; WORDS]),
        };
        self.len -= count(&bits);
        for (word, bits) in (0..).zip(bits.iter_mut()) {
            *bits = edit(word, *bits);
        }
        self.len += count(&bits);
        if let Some(chunk) = Chunk::of(bits) {
            self.bytes += chunk.bytes();
            self.chunks.insert(number, chunk);
        }
    }

    /// The offsets from `from` on, ascending. Earlier chunks are not visited.
    pub(super) fn offsets_from(&self, from: Offset) -> impl Iterator<Item = Offset> + '_ {
        let chunks = self.chunks.range(from.get() / SPAN..);
        let offsets = chunks.flat_map(|(number, chunk)| {
            let bits = chunk.bits();
            let within: Vec<u64> = ones(&bits).collect();
            within
                .into_iter()
                .map(move |at| Offset::new(number * SPAN + at))
        });
        offsets.skip_while(move |offset| *offset < from)
    }

    /// The offsets as ranges `[from, to)`, ascending.
    pub(super) fn ranges(&self) -> impl Iterator<Item = (Offset, Offset)> + '_ {
        let offsets = self.chunks.iter().flat_map(|(number, chunk)| {
            let bits = chunk.bits();
            let within: Vec<u64> = ones(&bits).collect();
            within.into_iter().map(move |at| number * SPAN + at)
        });
        let mut offsets = offsets.peekable();
        std::iter::from_fn(move || {
            let from = offsets.next()?;
            let mut to = from + 1;
            while offsets.next_if_eq(&to).is_some() {
                to += 1;
            }
            Some((Offset::new(from), Offset::new(to)))
        })
    }

    pub(super) fn encode(&self, writer: &mut Writer) {
        writer.count(self.chunks.len());
        let mut last = 0;
        for (number, chunk) in &self.chunks {
            writer.varint(number - last);
            last = *number;
            match chunk {
                Chunk::List(list) => {
                    writer.count(list.len());
                    for at in list {
                        writer.u16(*at);
                    }
                }
                Chunk::Bitmap(bits) => {
                    writer.count(0);
                    for word in bits.iter() {
                        writer.u64(*word);
                    }
                }
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut set = Self::default();
        let mut last = 0_u64;
        // Nothing is allocated for the count, so the bytes of the checkpoint are the only limit.
        for turn in 0..reader.count("chunks of offsets", usize::MAX)? {
            let gap = reader.varint()?;
            let number = last
                .checked_add(gap)
                .filter(|number| *number <= u64::MAX / SPAN);
            let number = number.ok_or(CodecError::Number)?;
            if gap == 0 && turn > 0 {
                return Err(CodecError::Invalid("a chunk of offsets appears twice"));
            }
            last = number;
            let chunk = Chunk::decode(reader)?;
            let bits = chunk.bits();
            set.len += count(&bits);
            if Chunk::of(bits).as_ref() != Some(&chunk) {
                return Err(CodecError::Invalid("a chunk of offsets has the wrong form"));
            }
            set.bytes += chunk.bytes();
            set.chunks.insert(number, chunk);
        }
        Ok(set)
    }
}

impl Chunk {
    /// The chunk with these offsets; `None` if there are none.
    fn of(bits: Box<Bits>) -> Option<Self> {
        match count(&bits) {
            0 => None,
            few if few <= LIST_MAX => {
                let list =
                    ones(&bits).map(|at| u16::try_from(at).expect("a chunk has 4,096 offsets"));
                Some(Self::List(list.collect()))
            }
            _ => Some(Self::Bitmap(bits)),
        }
    }

    fn bytes(&self) -> usize {
        CHUNK_HEADER_BYTES
            + match self {
                Self::List(list) => size_of_val(&**list),
                Self::Bitmap(_) => size_of::<Bits>(),
            }
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "a list has offsets below `SPAN` only"
    )]
    fn bits(&self) -> Box<Bits> {
        match self {
            Self::Bitmap(bits) => bits.clone(),
            Self::List(list) => {
                let mut bits = Box::new([0; WORDS]);
                for at in list {
                    bits[usize::from(at / 64)] |= 1 << (at % 64);
                }
                bits
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let length = reader.count("offsets in a list", WORDS * 2)?;
        if length == 0 {
            let mut bits = Box::new([0; WORDS]);
            for word in bits.iter_mut() {
                *word = reader.u64()?;
            }
            return Ok(Self::Bitmap(bits));
        }
        let mut list = Vec::with_capacity(length);
        for _ in 0..length {
            let at = reader.u16()?;
            if u64::from(at) >= SPAN {
                return Err(CodecError::Invalid("an offset is outside of its chunk"));
            }
            list.push(at);
        }
        Ok(Self::List(list.into()))
    }
}

fn count(bits: &Bits) -> u64 {
    bits.iter().map(|word| u64::from(word.count_ones())).sum()
}

/// The numbers of the set bits, ascending.
fn ones(bits: &Bits) -> impl Iterator<Item = u64> + '_ {
    let words = (0_u64..).zip(bits.iter());
    words.flat_map(|(word, bits)| {
        let mut left = *bits;
        std::iter::from_fn(move || {
            let bit = u64::from(left.trailing_zeros());
            // Removes the lowest set bit.
            left &= left.checked_sub(1)?;
            Some(word * 64 + bit)
        })
    })
}

/// The bits of one word of a chunk that stand for offsets in `[from, to)`.
const fn mask(chunk: u64, word: u64, from: u64, to: u64) -> u64 {
    let start = chunk * SPAN + word * 64;
    let low = from.saturating_sub(start);
    let high = to.saturating_sub(start);
    if low >= 64 || high <= low {
        return 0;
    }
    let above = if high >= 64 { 0 } else { u64::MAX << high };
    (u64::MAX << low) & !above
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn encoded(set: &OffsetSet) -> Vec<u8> {
        let mut writer = Writer::default();
        set.encode(&mut writer);
        writer.into_bytes()
    }

    proptest! {
        #[test]
        fn set_agrees_with_the_standard_one(
            edits in proptest::collection::vec((any::<bool>(), 4_000_u64..9_000, 0_u64..700), 1..40),
        ) {
            let mut set = OffsetSet::default();
            let mut model = BTreeSet::new();
            for (insert, from, length) in edits {
                let to = from + length;
                if insert {
                    set.insert(Offset::new(from), Offset::new(to));
                    model.extend(from..to);
                } else {
                    set.remove(Offset::new(from), Offset::new(to));
                    model.retain(|at| !(from..to).contains(at));
                }
                prop_assert_eq!(set.len(), model.len() as u64);
                prop_assert_eq!(set.first().map(Offset::get), model.first().copied());
                prop_assert_eq!(set.contains(Offset::new(from)), model.contains(&from));
                let listed = set.ranges().flat_map(|(from, to)| from.get()..to.get());
                prop_assert!(listed.eq(model.iter().copied()));
            }
            let bytes = encoded(&set);
            let decoded = OffsetSet::decode(&mut Reader::new(&bytes)).unwrap();
            prop_assert_eq!(decoded, set);
        }
    }

    #[test]
    fn large_and_sparse_sets_need_little_space() {
        let mut set = OffsetSet::default();
        set.insert(Offset::ZERO, Offset::new(10_000_000));
        let full = encoded(&set).len();
        assert!(full < 1_300_000, "{full} bytes");
        let mut sparse = OffsetSet::default();
        for number in 0..10_000 {
            let at = number * 100_000;
            sparse.insert(Offset::new(at), Offset::new(at + 1));
        }
        let bytes = encoded(&sparse).len();
        assert!(bytes < 50_000, "{bytes} bytes");
    }

    #[test]
    fn last_offsets_can_be_stored() {
        let mut set = OffsetSet::default();
        set.insert(Offset::new(u64::MAX - 5), Offset::new(u64::MAX));
        assert_eq!(
            (set.len(), set.first()),
            (5, Some(Offset::new(u64::MAX - 5)))
        );
    }

    #[test]
    fn chunk_in_another_form_is_refused() {
        let mut writer = Writer::default();
        writer.count(1);
        writer.varint(0);
        writer.count(0);
        for _ in 0..WORDS {
            writer.u64(1);
        }
        let refused = OffsetSet::decode(&mut Reader::new(&writer.into_bytes()));
        assert_eq!(
            refused,
            Err(CodecError::Invalid("a chunk of offsets has the wrong form"))
        );
    }

    #[test]
    fn listed_offset_beyond_its_chunk_is_refused() {
        for (at, is_valid) in [(4_095, true), (4_096, false)] {
            let mut writer = Writer::default();
            writer.count(1);
            writer.u16(at);
            let bytes = writer.into_bytes();
            assert_eq!(Chunk::decode(&mut Reader::new(&bytes)).is_ok(), is_valid);
        }
    }
}
