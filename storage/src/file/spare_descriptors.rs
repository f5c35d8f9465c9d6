//! Lets work that cannot be undone finish in a process that has reached its limit of open files.
//!
//! Failing to open a directory is no failed flush: nothing is lost, and the call can be repeated.

use std::cell::Cell;
use std::time::Duration;
use std::{fs, io, thread};

use parking_lot::Mutex;

use super::fault::lacks_files;
use super::thread_pool::ThreadPool;

/// Descriptors that are kept open, because closing one allows opening another.
const SPARES_MAX: usize = 8;
/// The pause between attempts without a spare. The system does not report a free descriptor.
const PAUSE: Duration = Duration::from_millis(10);
/// Only a storage thread waits longer, as it would for a disk that hangs.
const PAUSES_MAX: u32 = 20;

thread_local! {
    static MUST_FINISH: Cell<bool> = const { Cell::new(false) };
}

/// Runs work that cannot be undone. If the process has no descriptor left for a file that the work
/// opens, it takes a spare one or waits.
pub fn waiting_for_descriptors<T>(work: impl FnOnce() -> T) -> T {
    struct RestoreOnDrop(bool);
    impl Drop for RestoreOnDrop {
        fn drop(&mut self) {
            MUST_FINISH.set(self.0);
        }
    }
    let _restore = RestoreOnDrop(MUST_FINISH.replace(true));
    work()
}

#[derive(Debug, Default)]
pub(super) struct SpareDescriptors(Mutex<Vec<fs::File>>);

impl SpareDescriptors {
    /// Opens a file that may stay open. Missing spares are replaced first, or the file would keep
    /// the place of one.
    pub(super) fn open<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        if MUST_FINISH.get() {
            return self.open_or_wait(open);
        }
        match self.refill() {
            Err(error) if lacks_files(&error) => return Err(error),
            Err(error) => tracing::debug!(%error, "could not open a spare descriptor"),
            Ok(()) => {}
        }
        open()
    }

    /// Repeats `open` while it lacks a descriptor.
    pub(super) fn open_or_wait<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut pauses = 0..PAUSES_MAX;
        loop {
            let error = match open() {
                Err(error) if lacks_files(&error) => error,
                opened => return opened,
            };
            if self.0.lock().pop().is_some() {
                continue;
            }
            if !ThreadPool::runs_this_thread() && pauses.next().is_none() {
                return Err(error);
            }
            thread::park_timeout(PAUSE);
        }
    }

    fn refill(&self) -> io::Result<()> {
        let mut spares = self.0.lock();
        while spares.len() < SPARES_MAX {
            spares.push(fs::File::open("/dev/null")?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use rustix::io::Errno;

    use super::*;

    fn failing(times: u32, error: Errno) -> impl Fn() -> io::Result<()> {
        let calls = Cell::new(0);
        move || {
            let has_recovered = calls.replace(calls.get() + 1) >= times;
            has_recovered.then_some(()).ok_or_else(|| error.into())
        }
    }

    #[test]
    fn only_work_that_must_finish_takes_spares() {
        let spares = SpareDescriptors::default();
        spares.open(failing(1, Errno::MFILE)).unwrap_err();
        spares.open_or_wait(failing(1, Errno::IO)).unwrap_err();
        waiting_for_descriptors(|| spares.open(failing(9, Errno::MFILE))).unwrap();
        assert!(spares.0.lock().is_empty());
        spares.open(failing(1, Errno::MFILE)).unwrap_err();
        assert_eq!(spares.0.lock().len(), SPARES_MAX);
    }

    #[test]
    fn only_a_storage_thread_waits_without_a_limit() {
        let open =
            || SpareDescriptors::default().open_or_wait(failing(PAUSES_MAX + 1, Errno::NFILE));
        let (sender, opened) = mpsc::channel();
        ThreadPool::new("wait", 1).submit(Box::new(move || sender.send(open()).unwrap()));
        open().unwrap_err();
        opened.recv().unwrap().unwrap();
    }
}
