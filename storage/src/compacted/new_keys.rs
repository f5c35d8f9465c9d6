//! The newest record of each key, in memory. A key takes about 20 bytes besides its own.

use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::compacted::key_table::KeyEntry;
use crate::layout::{field_u32, in_memory};

/// A key in [`NewKeys::bytes`], with its record.
#[derive(Clone, Copy, Debug)]
struct KeySlot {
    start: u32,
    length: u32,
    /// A [`KeyEntry`], encoded.
    entry: u64,
}

impl KeySlot {
    #[expect(clippy::indexing_slicing, reason = "a slot is made with its bytes")]
    fn key(self, bytes: &[u8]) -> &[u8] {
        &bytes[in_memory(self.start.into())..][..in_memory(self.length.into())]
    }
}

/// A map of keys.
#[derive(Debug, Default)]
pub(crate) struct NewKeys {
    hasher: RandomState,
    slots: HashTable<KeySlot>,
    /// All keys, one after the other.
    bytes: Vec<u8>,
}

impl NewKeys {
    /// Adds a key, or replaces what is known about it. There must be less than 4 GiB of keys.
    pub(crate) fn insert(&mut self, key: &[u8], entry: KeyEntry) {
        let hasher = &self.hasher;
        let bytes = &self.bytes;
        let found = self.slots.entry(
            hasher.hash_one(key),
            |slot| slot.key(bytes) == key,
            |slot| hasher.hash_one(slot.key(bytes)),
        );
        let entry = entry.encode();
        match found {
            Entry::Occupied(mut known) => known.get_mut().entry = entry,
            Entry::Vacant(free) => {
                free.insert(KeySlot {
                    start: field_u32(bytes.len()),
                    length: field_u32(key.len()),
                    entry,
                });
                self.bytes.extend_from_slice(key);
            }
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<KeyEntry> {
        let hash = self.hasher.hash_one(key);
        let found = self.slots.find(hash, |slot| slot.key(&self.bytes) == key);
        found.map(|slot| KeyEntry::decode(slot.entry))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn len(&self) -> u64 {
        self.slots.len() as u64
    }

    /// Memory that the keys take.
    pub(crate) fn memory(&self) -> usize {
        self.slots.len() * size_of::<KeySlot>() + self.bytes.len()
    }

    /// Removes all keys, and keeps the memory for the next ones.
    pub(crate) fn clear(&mut self) {
        self.slots.clear();
        self.bytes.clear();
    }

    /// The keys in order.
    pub(crate) fn sorted(&self) -> impl Iterator<Item = (&[u8], KeyEntry)> {
        let keys = self.slots.iter().map(|slot| {
            let key = slot.key(&self.bytes);
            (key_prefix(key), key, slot.entry)
        });
        let mut keys: Vec<_> = keys.collect();
        keys.sort_unstable();
        let keys = keys.into_iter();
        keys.map(|(_, key, entry)| (key, KeyEntry::decode(entry)))
    }
}

/// The prefix of a key as a number. Comparing it first is faster, and gives the same order.
pub(crate) fn key_prefix(key: &[u8]) -> u64 {
    let mut first = [0; 8];
    first.iter_mut().zip(key).for_each(|(to, from)| *to = *from);
    u64::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use quorate_protocol::Offset;

    use super::*;

    proptest! {
        #[test]
        fn keys_are_found_and_sorted_like_those_of_a_map(
            keys in proptest::collection::vec(proptest::collection::vec(0u8..3, 0..12), 0..200),
        ) {
            let (mut new, mut map) = (NewKeys::default(), BTreeMap::new());
            for (offset, key) in (0..).map(Offset::new).zip(&keys) {
                let entry = KeyEntry { offset, deleted: key.len() % 2 == 0 };
                new.insert(key, entry);
                map.insert(key.as_slice(), entry);
            }
            prop_assert!(new.sorted().eq(map.iter().map(|(key, entry)| (*key, *entry))));
            prop_assert!(map.iter().all(|(key, entry)| new.get(key) == Some(*entry)));
            prop_assert_eq!(new.get(&[3]), None);
        }
    }
}
