//! Whether a read may wait for the device.

/// Whether a read may wait for the device.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadMode {
    /// Reads only from memory; suitable for async threads.
    NoWait,
    /// May wait for the device; runs on [`IoPool::Read`](crate::IoPool::Read).
    Blocking,
}
