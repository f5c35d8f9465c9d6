//! Writes log lines on a dedicated thread, so that a slow or closed log reader neither blocks nor
//! crashes the process.
//!
//! The queue is bounded. Lines that do not fit or cannot be written are dropped, and their count is
//! logged.

use std::io::Write;
use std::time::Duration;
use std::{io, mem};

use parking_lot::{Condvar, Mutex};

/// The capacity of the queue.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// Log lines that wait to be written.
#[derive(Debug)]
pub(crate) struct LogQueue {
    waiting: Mutex<WaitingLines>,
    /// Signalled when lines are added, and when the queue is drained.
    changed: Condvar,
}

#[derive(Debug)]
struct WaitingLines {
    bytes: Vec<u8>,
    /// The writer thread is still writing the lines that it has taken.
    writing: bool,
    /// The number of lost lines since the start.
    lost: u64,
}

impl LogQueue {
    pub(crate) const fn new() -> Self {
        let waiting = WaitingLines {
            bytes: Vec::new(),
            writing: false,
            lost: 0,
        };
        Self {
            waiting: Mutex::new(waiting),
            changed: Condvar::new(),
        }
    }

    /// Writes lines as they come; never returns. `report` logs the number of lines lost so far.
    pub(crate) fn write_to(&self, log: impl Write, report: impl Fn(u64)) {
        let mut log = LogOutput::new(log);
        loop {
            self.write_waiting(&mut log, &report);
        }
    }

    /// Waits until all lines are written, but not longer than `time_max`.
    pub(crate) fn finish(&self, time_max: Duration) {
        let unfinished = |lines: &mut WaitingLines| lines.writing || !lines.bytes.is_empty();
        let mut waiting = self.waiting.lock();
        // A stalled reader must not keep the process from exiting.
        self.changed
            .wait_while_for(&mut waiting, unfinished, time_max);
    }

    /// Waits for lines and writes them.
    fn write_waiting<W: Write>(&self, log: &mut LogOutput<W>, report: &impl Fn(u64)) {
        let lines = self.take();
        let lost = log.write(&lines);
        let (all_lost, has_space) = {
            let mut waiting = self.waiting.lock();
            waiting.lost = waiting.lost.saturating_add(lost);
            (waiting.lost, waiting.bytes.len() < WAITING_BYTES_MAX / 2)
        };
        // The report is itself a log line, and could be dropped too.
        if lost == 0 && has_space && all_lost > log.reported {
            log.reported = all_lost;
            report(all_lost);
        }
    }

    fn take(&self) -> Vec<u8> {
        let mut waiting = self.waiting.lock();
        while waiting.bytes.is_empty() {
            waiting.writing = false;
            self.changed.notify_all();
            self.changed.wait(&mut waiting);
        }
        waiting.writing = true;
        mem::take(&mut waiting.bytes)
    }
}

/// Queues lines; never blocks and never fails.
impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut waiting = self.waiting.lock();
        if waiting.bytes.len().saturating_add(line.len()) > WAITING_BYTES_MAX {
            waiting.lost = waiting.lost.saturating_add(1);
        } else {
            waiting.bytes.extend_from_slice(line);
            self.changed.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The log, which may be full, closed or slow.
#[derive(Debug)]
struct LogOutput<W> {
    log: W,
    /// The last line was written only in part.
    cut: bool,
    /// The last number of lost lines that was reported.
    reported: u64,
}

impl<W: Write> LogOutput<W> {
    const fn new(log: W) -> Self {
        Self {
            log,
            cut: false,
            reported: 0,
        }
    }

    /// Writes each line with a call of its own, so that other writers of the same pipe do not split
    /// it. Returns the number of lines that were not written completely.
    fn write(&mut self, lines: &[u8]) -> u64 {
        let mut lost = 0;
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            if self.cut {
                self.cut = self.write_part(b"\n") == 0;
            }
            let written = if self.cut { 0 } else { self.write_part(line) };
            self.cut |= (1..line.len()).contains(&written);
            lost += u64::from(written < line.len());
        }
        lost
    }

    /// Writes up to the first error; returns the number of written bytes.
    fn write_part(&mut self, bytes: &[u8]) -> usize {
        let mut written = 0;
        while let Some(rest) = bytes.get(written..).filter(|rest| !rest.is_empty()) {
            match self.log.write(rest) {
                Ok(0) => break,
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        written
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::io::{BufRead, BufReader};
    use std::thread;

    use super::*;

    /// A log with a limited size.
    #[derive(Default)]
    struct SmallLog {
        text: Vec<u8>,
        size: usize,
    }

    impl Write for SmallLog {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = bytes.len().min(self.size - self.text.len());
            if count == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.text.extend_from_slice(&bytes[..count]);
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn add(mut queue: &LogQueue, text: &str) {
        queue.write_all(text.as_bytes()).unwrap();
    }

    #[test]
    fn lost_lines_are_reported_once_the_log_has_space() {
        let (queue, reported) = (LogQueue::new(), Cell::new(0));
        let mut output = LogOutput::new(SmallLog::default());
        let mut write = |text, size| {
            output.log.size = size;
            add(&queue, text);
            queue.write_waiting(&mut output, &|lost| reported.set(lost));
            reported.get()
        };
        assert_eq!(write("one\n", 6), 0);
        assert_eq!(write("two\n", 6), 0);
        assert_eq!(write("three\n", 6), 0);
        assert_eq!(write("four\n", 100), 2);
        assert_eq!(write("five\n", 100), 2);
        let text = String::from_utf8(output.log.text).unwrap();
        assert_eq!(text, "one\ntw\nfour\nfive\n");
    }

    #[test]
    fn blocked_log_delays_nothing_and_loses_no_count() {
        let queue: &'static LogQueue = Box::leak(Box::new(LogQueue::new()));
        let (reader, writer) = io::pipe().unwrap();
        let report = |lost| add(queue, &format!("{lost} lost\n"));
        thread::spawn(move || queue.write_to(writer, report));
        let line = "x".repeat(1023) + "\n";
        let lines = 3 * WAITING_BYTES_MAX / line.len();
        (0..lines).for_each(|_| add(queue, &line));
        queue.finish(Duration::from_millis(1));
        for (written, line) in BufReader::new(reader).lines().enumerate() {
            let line = line.unwrap();
            if let Some(lost) = line.strip_suffix(" lost") {
                assert_eq!(written + lost.parse::<usize>().unwrap(), lines);
                return;
            }
        }
    }
}
