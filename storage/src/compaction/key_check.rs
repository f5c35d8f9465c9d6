//! Rereads the keys of the last pass, to find damage before they are needed.

use crate::compacted::key_table::KeyScan;
use crate::error::ReadError;
use crate::log::LogReader;

/// Keys that one step reads.
const STEP_KEYS: usize = 30_000;

/// A check of all keys, in steps of a few milliseconds.
#[derive(Debug)]
pub struct KeyCheck {
    scan: KeyScan,
}

impl LogReader {
    /// Begins a check of the keys of the last pass, if there was one.
    #[must_use]
    pub fn check_keys(&self) -> Option<KeyCheck> {
        let view = self.shared().compacted()?;
        let scan = view.keys.scan();
        Some(KeyCheck { scan })
    }
}

impl KeyCheck {
    /// Reads and verifies more keys. Returns `None` after the last one. Blocks on disk I/O.
    ///
    /// # Errors
    /// Stored bytes are damaged, or the operating system reports an error.
    pub fn step(mut self) -> Result<Option<Self>, ReadError> {
        for _ in 0..STEP_KEYS {
            if self.scan.next()?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(self))
    }
}
