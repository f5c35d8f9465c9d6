//! A file descriptor for programs with an event loop: readable while records or reports are
//! available.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::task::Wake;

use quorate::ErrorCode;

use crate::failure::Failure;

/// A descriptor that the library owns: an eventfd on Linux, and a pipe elsewhere.
#[derive(Debug)]
pub(crate) struct EventFd {
    descriptor: OwnedFd,
    /// The other end of the pipe.
    writer: Option<OwnedFd>,
}

impl EventFd {
    pub(crate) fn new() -> Result<Self, Failure> {
        Self::open().map_err(|error| {
            Failure::new(
                ErrorCode::INTERNAL,
                format!("cannot create an event descriptor: {error}"),
            )
        })
    }

    fn open() -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if quorate_net::platform::is_linux() {
            use rustix::event::{EventfdFlags, eventfd};
            return Ok(Self {
                descriptor: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
                writer: None,
            });
        }
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&reader, true)?;
        rustix::io::ioctl_fionbio(&writer, true)?;
        Ok(Self {
            descriptor: reader.into(),
            writer: Some(writer.into()),
        })
    }

    pub(crate) fn number(&self) -> i32 {
        self.descriptor.as_raw_fd()
    }

    /// Makes the descriptor readable. If the write fails, the counter or the pipe is full, so it is
    /// readable already.
    pub(crate) fn set(&self) {
        let writer = self.writer.as_ref().unwrap_or(&self.descriptor);
        let _ = rustix::io::write(writer, &1u64.to_ne_bytes());
    }

    /// Makes the descriptor unreadable. A read that fails or does not fill the buffer has emptied
    /// it, as the first read of an eventfd does.
    pub(crate) fn clear(&self) {
        const BYTES: usize = 256;
        while rustix::io::read(&self.descriptor, &mut [0u8; BYTES]) == Ok(BYTES) {}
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

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;

    #[test]
    fn one_clear_undoes_more_sets_than_a_pipe_holds() {
        let event = EventFd::open().unwrap();
        assert_eq!(event.writer.is_none(), quorate_net::platform::is_linux());
        let is_readable = || {
            let mut watched = [PollFd::new(&event.descriptor, PollFlags::IN)];
            poll(&mut watched, Some(&Timespec::default())).unwrap() == 1
        };
        for sets in [0, 1, 32, 10_000] {
            (0..sets).for_each(|_| event.set());
            assert_eq!(is_readable(), sets > 0);
            event.clear();
            assert!(!is_readable());
        }
    }
}
