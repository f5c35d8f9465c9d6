//! Handles: numbers that C stores in pointer variables. They are looked up in a table, never
//! dereferenced.
//!
//! Invariant: a handle names the same object until it is removed, and nothing afterwards. In
//! a forked child, the handles of its parent name nothing, except for sets of options.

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

/// The objects of one kind. `C` is the handle's type in C.
pub(crate) struct Table<C, T> {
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

/// Slots without an object: those in `returned`, and all from `fresh` on, which were never used.
struct FreeSlots {
    returned: Vec<usize>,
    fresh: usize,
}

impl<C, T> Table<C, T> {
    pub(crate) const fn new(kind: Kind) -> Self {
        Self {
            kind,
            chunks: [const { OnceLock::new() }; CHUNKS],
            free: Mutex::new(FreeSlots {
                returned: Vec::new(),
                fresh: 0,
            }),
            _c_type: std::marker::PhantomData,
        }
    }

    /// Stores an object and returns its handle.
    pub(crate) fn insert(&self, object: T) -> Result<*mut C, Failure> {
        // Dropped before `object`, whose client may have to end its thread.
        let _no_fork = fork::postpone();
        let index = self.free_index().ok_or_else(|| {
            let name = self.kind.name();
            let max = CHUNK * CHUNKS;
            let text =
                format!("all {max} {name} handles are in use; close those that are not needed");
            Failure::new(ErrorCode::OVERLOADED, text)
        })?;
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
        entry.generation = next_generation(generation);
        drop(entry);
        let index = handle.addr() >> KIND_BITS & ((1 << INDEX_BITS) - 1);
        self.free.lock().returned.push(index);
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

    fn free_index(&self) -> Option<usize> {
        let mut free = self.free.lock();
        if let Some(index) = free.returned.pop() {
            return Some(index);
        }
        let index = free.fresh;
        (index < CHUNK * CHUNKS).then(|| {
            free.fresh += 1;
            index
        })
    }

    #[inline]
    fn known_slot(&self, index: usize) -> Option<&Slot<T>> {
        self.chunks.get(index / CHUNK)?.get()?.get(index % CHUNK)
    }

    fn slot(&self, index: usize) -> Option<&Slot<T>> {
        let empty = || {
            let entry = SlotState {
                generation: 1,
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

/// The generation is never 0, so that NULL and small numbers are not valid handles.
fn next_generation(generation: usize) -> usize {
    let mask = usize::MAX >> (INDEX_BITS + KIND_BITS);
    ((generation + 1) & mask).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{QUORATE_E_CLOSED, QUORATE_E_INVALID_ARGUMENT};

    type Numbers = Table<u8, u32>;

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
}
