//! Handles: numbers that C stores in pointer variables. They are looked up in a table, never
//! dereferenced.
//!
//! Invariant: a handle names the same object until it is removed, and nothing afterwards. In
//! a forked child, the handles of its parent name nothing, except for sets of options.
//!
//! A handle consists of a generation, the index of a slot, and the kind. A slot that has used all
//! its generations is retired. With 32 bits, all slots of a kind are retired after 134 million
//! handles, and the table refuses further objects. Batches are the one exception to the invariant:
//! a correct consumer can use that many in a day, so they reuse the slot that was retired first.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use quorate::ErrorCode;

use crate::failure::Failure;
use crate::fork;

/// The kind of object that a handle names. The values are odd, because aligned addresses are even.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    Config = 1,
    Client = 3,
    Producer = 5,
    Consumer = 7,
    Batch = 9,
    Table = 11,
    Spool = 13,
    Completions = 15,
    Requester = 17,
}

impl Kind {
    const ALL: [Self; 9] = [
        Self::Config,
        Self::Client,
        Self::Producer,
        Self::Consumer,
        Self::Batch,
        Self::Table,
        Self::Spool,
        Self::Completions,
        Self::Requester,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Client => "client",
            Self::Producer => "producer",
            Self::Consumer => "consumer",
            Self::Batch => "batch",
            Self::Table => "table",
            Self::Spool => "spool",
            Self::Completions => "completion queue",
            Self::Requester => "requester",
        }
    }
}

const KIND_BITS: u32 = 5;
const INDEX_BITS: u32 = 16;
const CHUNK: usize = 256;
const CHUNKS: usize = 256;
const SLOTS: usize = CHUNK * CHUNKS;
/// Not 0, so that NULL and small numbers are not valid handles.
const FIRST_GENERATION: usize = 1;

/// The objects of one kind. `C` is the handle's type in C, and `BITS` its width.
pub(crate) struct Table<C, T, const BITS: u32 = { usize::BITS }> {
    kind: Kind,
    chunks: [OnceLock<Box<[Slot<T>]>>; CHUNKS],
    free: Mutex<FreeSlots>,
    _c_type: std::marker::PhantomData<fn(C)>,
}

struct Slot<T> {
    state: RwLock<SlotState<T>>,
    /// The process that has filled the slot. Outside the lock, which a thread of a parent may have
    /// held during the fork.
    fork_depth: AtomicUsize,
}

struct SlotState<T> {
    generation: usize,
    object: Option<Arc<T>>,
}

/// Slots without an object, in the order in which they are used.
struct FreeSlots {
    /// These have generations left.
    returned: Vec<usize>,
    /// All slots from this one on were never used.
    fresh: usize,
    /// These have used all generations; the oldest is first.
    retired: VecDeque<usize>,
}

impl<C, T, const BITS: u32> Table<C, T, BITS> {
    const LAST_GENERATION: usize = (1 << (BITS - INDEX_BITS - KIND_BITS)) - 1;

    pub(crate) const fn new(kind: Kind) -> Self {
        Self {
            kind,
            chunks: [const { OnceLock::new() }; CHUNKS],
            free: Mutex::new(FreeSlots {
                returned: Vec::new(),
                fresh: 0,
                retired: VecDeque::new(),
            }),
            _c_type: std::marker::PhantomData,
        }
    }

    /// Stores an object and returns its handle.
    pub(crate) fn insert(&self, object: T) -> Result<*mut C, Failure> {
        // Dropped before `object`, whose client may have to end its thread.
        let _no_fork = fork::postpone();
        let index = self.free_index()?;
        let slot = self.slot(index).ok_or_else(|| self.unknown())?;
        let mut entry = slot.state.write();
        slot.fork_depth.store(fork::depth(), Ordering::Relaxed);
        entry.object = Some(Arc::new(object));
        let place = index << KIND_BITS | usize::from(self.kind as u8);
        let address = entry.generation << (INDEX_BITS + KIND_BITS) | place;
        Ok(std::ptr::without_provenance_mut(address))
    }

    /// The object that a handle names.
    #[inline]
    pub(crate) fn get(&self, handle: *const C) -> Result<Arc<T>, Failure> {
        let (slot, generation) = self.find(handle)?;
        let _no_fork = (self.kind == Kind::Config).then(fork::postpone);
        let entry = slot.state.read();
        match &entry.object {
            Some(object) if entry.generation == generation => Ok(Arc::clone(object)),
            _ => Err(Failure::closed(self.kind.name())),
        }
    }

    /// The objects of this process, except those that are being stored or removed. Never waits.
    pub(crate) fn unlocked_objects(&self) -> impl Iterator<Item = Arc<T>> {
        let slots = self.chunks.iter().filter_map(OnceLock::get).flatten();
        slots
            .filter(|slot| slot.fork_depth.load(Ordering::Relaxed) == fork::depth())
            .filter_map(|slot| slot.state.try_read()?.object.clone())
    }

    /// Removes a handle. Threads that are using the object keep it alive until they are done.
    pub(crate) fn remove(&self, handle: *const C) -> Result<Arc<T>, Failure> {
        let (slot, generation) = self.find(handle)?;
        let _no_fork = fork::postpone();
        let mut entry = slot.state.write();
        if entry.generation != generation {
            return Err(Failure::closed(self.kind.name()));
        }
        let object = entry
            .object
            .take()
            .ok_or_else(|| Failure::closed(self.kind.name()))?;
        let is_retired = generation == Self::LAST_GENERATION;
        entry.generation = if is_retired {
            FIRST_GENERATION
        } else {
            generation + 1
        };
        drop(entry);
        let index = handle.addr() >> KIND_BITS & ((1 << INDEX_BITS) - 1);
        let mut free = self.free.lock();
        if is_retired {
            free.retired.push_back(index);
        } else {
            free.returned.push(index);
        }
        Ok(object)
    }

    #[inline]
    fn find(&self, handle: *const C) -> Result<(&Slot<T>, usize), Failure> {
        let address = handle.addr();
        if address & ((1 << KIND_BITS) - 1) != usize::from(self.kind as u8) {
            return Err(self.wrong_kind(address));
        }
        let index = address >> KIND_BITS & ((1 << INDEX_BITS) - 1);
        let slot = self.known_slot(index).ok_or_else(|| self.unknown())?;
        if slot.fork_depth.load(Ordering::Relaxed) != fork::depth() && self.kind != Kind::Config {
            return Err(Failure::forked(self.kind.name()));
        }
        Ok((slot, address >> (INDEX_BITS + KIND_BITS)))
    }

    #[cold]
    fn wrong_kind(&self, address: usize) -> Failure {
        let name = self.kind.name();
        if address == 0 {
            return Failure::invalid(format!("the {name} is NULL"));
        }
        let low = address & ((1 << KIND_BITS) - 1);
        let other = Kind::ALL
            .iter()
            .find(|kind| usize::from(**kind as u8) == low);
        match other {
            Some(other) => {
                Failure::invalid(format!("this handle is a {}, not a {name}", other.name()))
            }
            None => self.unknown(),
        }
    }

    #[cold]
    fn unknown(&self) -> Failure {
        Failure::invalid(format!("this is not a {} handle", self.kind.name()))
    }

    fn free_index(&self) -> Result<usize, Failure> {
        let mut free = self.free.lock();
        if let Some(index) = free.returned.pop() {
            return Ok(index);
        }
        if free.fresh < SLOTS {
            free.fresh += 1;
            return Ok(free.fresh - 1);
        }
        if self.kind == Kind::Batch
            && let Some(index) = free.retired.pop_front()
        {
            return Ok(index);
        }
        let name = self.kind.name();
        let text = match free.retired.len() {
            0 => format!("all {SLOTS} {name} handles are in use; close those that are not needed"),
            _ => format!(
                "this process has used all {name} handles that {BITS} bits can tell apart; \
                 restart it, and keep each {name} for longer"
            ),
        };
        Err(Failure::new(ErrorCode::OVERLOADED, text))
    }

    #[inline]
    fn known_slot(&self, index: usize) -> Option<&Slot<T>> {
        self.chunks.get(index / CHUNK)?.get()?.get(index % CHUNK)
    }

    fn slot(&self, index: usize) -> Option<&Slot<T>> {
        let empty = || {
            let entry = SlotState {
                generation: FIRST_GENERATION,
                object: None,
            };
            Slot {
                state: RwLock::new(entry),
                fork_depth: AtomicUsize::new(fork::depth()),
            }
        };
        let chunk = self.chunks.get(index / CHUNK)?;
        let chunk = chunk.get_or_init(|| std::iter::repeat_with(empty).take(CHUNK).collect());
        chunk.get(index % CHUNK)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::status::{QUORATE_E_CLOSED, QUORATE_E_INVALID_ARGUMENT, QUORATE_E_OVERLOADED};

    type Numbers = Table<u8, u32>;
    type Numbers32 = Table<u8, u32, 32>;
    /// Has three generations, so that a test can use all its handles.
    type Narrow = Table<u8, u32, 23>;

    /// Makes and removes `count` handles, checks that they differ, and returns the first.
    fn churn<const BITS: u32>(table: &Table<u8, u32, BITS>, count: usize) -> *mut u8 {
        let once = |_| {
            let handle = table.insert(0).unwrap();
            table.remove(handle).unwrap();
            assert_eq!(handle.addr() as u64 >> BITS, 0);
            handle
        };
        let handles: Vec<_> = (0..count).map(once).collect();
        assert_eq!(handles.iter().collect::<HashSet<_>>().len(), count);
        handles[0]
    }

    fn status<T>(result: Result<T, Failure>) -> i32 {
        result.map(|_| ()).unwrap_err().store()
    }

    #[test]
    fn handle_is_invalid_after_removal() {
        let table = Numbers::new(Kind::Client);
        let handle = table.insert(7).unwrap();
        assert_eq!(*table.get(handle).unwrap(), 7);
        let kept = table.get(handle).unwrap();
        assert_eq!(*table.remove(handle).unwrap(), 7);
        assert_eq!(*kept, 7);
        assert_eq!(status(table.get(handle)), QUORATE_E_CLOSED);
        assert_eq!(status(table.remove(handle)), QUORATE_E_CLOSED);
        let next = table.insert(8).unwrap();
        assert_ne!(next, handle);
        assert_eq!(status(table.get(handle)), QUORATE_E_CLOSED);
    }

    #[test]
    fn invalid_handles_are_refused() {
        let table = Numbers::new(Kind::Client);
        let producers = Table::<u8, u32>::new(Kind::Producer);
        let producer = producers.insert(1).unwrap();
        let object = Box::new(0u64);
        let address = (&raw const *object).cast::<u8>();
        let odd = std::ptr::without_provenance::<u8>(usize::MAX);
        let far = std::ptr::without_provenance::<u8>(1 << 21 | 0x1f_ffe3);
        for wrong in [std::ptr::null(), producer.cast_const(), address, odd, far] {
            assert_eq!(status(table.get(wrong)), QUORATE_E_INVALID_ARGUMENT);
        }
    }

    #[test]
    fn full_table_accepts_objects_after_removal() {
        let table = Numbers::new(Kind::Batch);
        let handles: Vec<_> = (0..65_536).map(|n| table.insert(n).unwrap()).collect();
        assert!(table.insert(0).is_err());
        table.remove(handles[40_000]).unwrap();
        let again = table.insert(1).unwrap();
        assert_eq!(*table.get(again).unwrap(), 1);
        assert!(table.get(handles[40_000]).is_err());
    }

    #[test]
    fn freed_handle_stays_invalid_with_32_bits() {
        let table = Numbers32::new(Kind::Config);
        let stale = churn(&table, 5 * Numbers32::LAST_GENERATION);
        table.insert(1).unwrap();
        assert_eq!(status(table.get(stale)), QUORATE_E_CLOSED);
        assert_eq!(table.free.lock().fresh, 6);
        // The reference of the C library states these bounds.
        assert_eq!(SLOTS * Numbers32::LAST_GENERATION, 134_152_192);
        const { assert!((SLOTS - 2_000) * Numbers32::LAST_GENERATION > 130_000_000) };
    }

    #[test]
    fn table_refuses_rather_than_repeat_a_handle() {
        let table = Narrow::new(Kind::Producer);
        let stale = churn(&table, SLOTS * Narrow::LAST_GENERATION);
        assert_eq!(status(table.insert(1)), QUORATE_E_OVERLOADED);
        assert_eq!(status(table.get(stale)), QUORATE_E_CLOSED);
    }

    #[test]
    fn batch_handle_repeats_only_after_all_others() {
        let table = Narrow::new(Kind::Batch);
        let kept = table.insert(7).unwrap();
        let oldest = churn(&table, (SLOTS - 1) * Narrow::LAST_GENERATION);
        assert_eq!(table.insert(1).unwrap(), oldest);
        assert_eq!(*table.get(kept).unwrap(), 7);
    }
}
