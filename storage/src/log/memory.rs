//! What an open log keeps in memory, and what it can free.

use super::reader::LogReader;
use super::segment_state::Segment;
use super::writer::SCRATCH_KEPT;

impl LogReader {
    /// An estimate of the bytes that the log keeps in memory: its segments with their indexes, the
    /// writer's buffer, new keys, and the filters of message ids. Does not block.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let tables = self.ids().tables().memory() + self.shared().keys.memory();
        let state = self.shared().state.read();
        let segments = state.segments().map(|segment| {
            let index = segment
                .loaded
                .as_ref()
                .map_or(0, |loaded| loaded.index.memory());
            size_of::<Segment>() + index
        });
        let scratch = state.active.end.position.min(SCRATCH_KEPT as u64);
        (tables + segments.sum::<usize>()) as u64 + scratch
    }

    /// Frees the indexes of the sealed segments. A read loads the one that it needs again.
    pub fn unload_indexes(&self) {
        let mut state = self.shared().state.write();
        let sealed = state.sealed.iter_mut();
        let loaded: Vec<_> = sealed.filter_map(|segment| segment.loaded.take()).collect();
        // Their files are closed without the lock.
        drop(state);
        drop(loaded);
    }
}
