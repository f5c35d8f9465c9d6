//! A file descriptor for programs with an event loop: readable while records or reports are
//! available.

use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::task::Wake;

use quorate::ErrorCode;
use rustix::event::EventfdFlags;

use crate::failure::Failure;

/// An eventfd that the library owns.
#[derive(Debug)]
pub(crate) struct EventFd {
    descriptor: OwnedFd,
}

impl EventFd {
    pub(crate) fn new() -> Result<Self, Failure> {
        let flags = EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK;
        let descriptor = rustix::event::eventfd(0, flags).map_err(|error| {
            Failure::new(
                ErrorCode::INTERNAL,
                format!("cannot create an eventfd: {error}"),
            )
        })?;
        Ok(Self { descriptor })
    }

    pub(crate) fn number(&self) -> i32 {
        self.descriptor.as_raw_fd()
    }

    /// Makes the descriptor readable. If the write fails, the counter is full, so it is readable
    /// already.
    pub(crate) fn set(&self) {
        let _readable = rustix::io::write(&self.descriptor, &1u64.to_ne_bytes()).is_ok();
    }

    /// Makes the descriptor unreadable. If the read fails, the counter is 0, so it is unreadable
    /// already.
    pub(crate) fn clear(&self) {
        let mut count = [0; 8];
        let _unreadable = rustix::io::read(&self.descriptor, &mut count).is_ok();
    }
}

impl Wake for EventFd {
    fn wake(self: Arc<Self>) {
        self.set();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.set();
    }
}
