//! Keeps the newest lines of a broker's log in memory, for `quorate debug bundle`.

use std::collections::VecDeque;
use std::io;
use std::io::Write;

use parking_lot::Mutex;

/// The most bytes that are kept.
const KEPT_BYTES_MAX: usize = 512 << 10;

/// The newest whole lines.
#[derive(Debug)]
pub(crate) struct RecentLog(Mutex<VecDeque<u8>>);

impl RecentLog {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// The lines, the oldest first, without the colours of a terminal.
    pub(crate) fn text(&self) -> String {
        let bytes = Vec::from(self.0.lock().clone());
        let text = String::from_utf8_lossy(&bytes);
        let mut parts = text.split("\x1b[");
        let first = parts.next();
        let others = parts.map(|part| part.split_once('m').map_or(part, |(_, rest)| rest));
        first.into_iter().chain(others).collect()
    }
}

/// Appends a line and evicts the oldest ones; never fails. A line that exceeds the limit is
/// skipped.
impl Write for &RecentLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(space) = KEPT_BYTES_MAX.checked_sub(line.len()) {
            let mut kept = self.0.lock();
            while kept.len() > space {
                let end = kept.iter().position(|byte| *byte == b'\n');
                let oldest = end.map_or(kept.len(), |end| end + 1);
                kept.drain(..oldest);
            }
            kept.extend(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(mut log: &RecentLog, line: &str) {
        log.write_all(line.as_bytes()).unwrap();
    }

    #[test]
    fn oldest_lines_are_forgotten_beyond_the_limit() {
        let log = RecentLog::new();
        let long = "x".repeat(KEPT_BYTES_MAX - 5) + "\n";
        add(&log, "one\n");
        add(&log, &long);
        assert_eq!(log.text().len(), KEPT_BYTES_MAX);
        add(&log, "\n");
        assert_eq!(log.text(), format!("{long}\n"));
        add(&log, &"y".repeat(KEPT_BYTES_MAX + 1));
        assert_eq!(log.text(), format!("{long}\n"));
    }

    #[test]
    fn colours_are_removed() {
        let log = RecentLog::new();
        add(&log, "at \x1b[33m WARN\x1b[0m from me\n");
        assert_eq!(log.text(), "at  WARN from me\n");
    }
}
