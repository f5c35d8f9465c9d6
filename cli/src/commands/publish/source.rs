//! The source of published values: a repeated value, a sequence, lines, or records.

use std::io;
use std::path::Path;

use indicatif::ProgressBar;
use quorate::ErrorCode;
use quorate_protocol::BATCH_BYTES_MAX;

use crate::commands::publish::draft::Draft;
use crate::commands::publish::lines::Lines;
use crate::commands::publish::records::{JsonRecords, RECORD_TEXT_BYTES_MAX};
use crate::failure::{Exit, Failure};
use crate::input::{STDIN, file};
use crate::output::Output;
use crate::output::encoding::counted;

/// The progress bar is updated after this many plain lines.
const PROGRESS_EVERY: u64 = 1024;

/// Returns the values in order.
#[derive(Debug)]
pub(super) struct ValueSource {
    kind: Kind,
    /// Remaining values; `None` = no limit.
    left: Option<u64>,
    length: u64,
}

#[derive(Debug)]
enum Kind {
    Repeat(Vec<u8>),
    Sequence { prefix: String, next: u64 },
    Lines(Lines),
    Records(JsonRecords),
}

impl ValueSource {
    /// The same value `count` times; 0 = no limit.
    pub(super) fn repeat(value: &str, count: u64) -> Self {
        Self::new(Kind::Repeat(value.as_bytes().to_vec()), Some(count))
    }

    /// `1`, `2`.. or `PREFIX 1`, `PREFIX 2`.., up to `count`; 0 = no limit.
    pub(super) fn sequence(prefix: Option<String>, count: u64) -> Self {
        let prefix = prefix.map(|prefix| prefix + " ").unwrap_or_default();
        Self::new(Kind::Sequence { prefix, next: 1 }, Some(count))
    }

    /// The lines of a file, at most `count`.
    pub(super) fn file(path: &Path, count: Option<u64>) -> Result<Self, Failure> {
        let (lines, length) = Lines::of_file(path)?;
        Ok(Self {
            length,
            ..Self::new(Kind::Lines(lines), count)
        })
    }

    /// The lines of standard input, as those of a file.
    pub(super) fn stdin(count: Option<u64>) -> Self {
        Self::new(Kind::Lines(Lines::of_stdin()), count)
    }

    /// The records of a file or of standard input, at most `count`.
    pub(super) fn records(path: &Path, count: Option<u64>) -> Result<Self, Failure> {
        let (lines, length) = if path == Path::new(STDIN) {
            (Lines::of_stdin(), 0)
        } else {
            Lines::of_file(path)?
        };
        let records = JsonRecords::new(lines, RECORD_TEXT_BYTES_MAX);
        Ok(Self {
            length,
            ..Self::new(Kind::Records(records), count)
        })
    }

    /// All bytes of a file or of standard input as one value, `count` times; 0 = no limit.
    pub(super) fn whole_file(path: &Path, count: u64) -> Result<Self, Failure> {
        let value = file::read(path, BATCH_BYTES_MAX as u64).map_err(|error| {
            if error.kind() != io::ErrorKind::FileTooLarge {
                return Failure::file("read", path, &error);
            }
            let message = format!(
                "--value-file has more than {BATCH_BYTES_MAX} bytes, which no topic accepts"
            );
            Failure::new(ErrorCode::BATCH_TOO_LARGE, Exit::Failed, message)
                .with_help("split the file, or store it elsewhere and publish its address")
        })?;
        Ok(Self::new(Kind::Repeat(value), Some(count)))
    }

    fn new(kind: Kind, count: Option<u64>) -> Self {
        Self {
            kind,
            left: count.filter(|count| *count > 0),
            length: 0,
        }
    }

    /// Whether this is the input of `--records`.
    pub(super) const fn has_records(&self) -> bool {
        matches!(self.kind, Kind::Records(_))
    }

    /// Whether a terminal shows the progress.
    pub(super) const fn has_progress(&self) -> bool {
        self.length > 0 || self.has_records()
    }

    /// A bar for a file, or a status line for records from a pipe. Dropping it clears it.
    pub(super) fn progress(&self, output: &Output) -> ProgressBar {
        if self.length == 0 && self.has_records() {
            output.status()
        } else {
            output.progress(self.length)
        }
    }

    /// Shows that the message with this index was read.
    pub(super) fn update_progress(&self, progress: &ProgressBar, index: u64) {
        match &self.kind {
            Kind::Lines(lines) if index.is_multiple_of(PROGRESS_EVERY) => {
                progress.set_position(lines.position());
            }
            Kind::Records(records) if self.length > 0 => progress.set_position(records.position()),
            Kind::Records(_) => progress.set_message(counted(index + 1, "record") + " read"),
            Kind::Lines(_) | Kind::Repeat(_) | Kind::Sequence { .. } => {}
        }
    }

    /// The next message; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Draft>, Failure> {
        if self.left == Some(0) {
            return Ok(None);
        }
        self.left = self.left.map(|left| left - 1);
        let value = match &mut self.kind {
            Kind::Records(records) => return records.next().await,
            Kind::Repeat(value) => Some(value.clone()),
            Kind::Sequence { prefix, next } => {
                let value = format!("{prefix}{next}");
                *next += 1;
                Some(value.into_bytes())
            }
            Kind::Lines(lines) => {
                let failed = |error| Failure::system("cannot read the messages", &error);
                lines.next().await.map_err(failed)?
            }
        };
        Ok(value.map(Draft::of_value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn all(mut source: ValueSource) -> Vec<String> {
        let mut values = Vec::new();
        while let Some(draft) = source.next().await.unwrap() {
            values.push(String::from_utf8(draft.value.unwrap()).unwrap());
        }
        values
    }

    #[tokio::test]
    async fn sequence_counts_from_one_after_the_prefix() {
        assert_eq!(all(ValueSource::sequence(None, 3)).await, ["1", "2", "3"]);
        let prefixed = ValueSource::sequence(Some("order".to_owned()), 2);
        assert_eq!(all(prefixed).await, ["order 1", "order 2"]);
    }

    #[tokio::test]
    async fn repeated_value_with_count_zero_has_no_end() {
        assert_eq!(all(ValueSource::repeat("x", 2)).await, ["x", "x"]);
        let mut endless = ValueSource::repeat("x", 0);
        for _ in 0..1000 {
            assert!(endless.next().await.unwrap().is_some());
        }
    }

    #[tokio::test]
    async fn file_ends_with_its_last_line_or_the_count() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lines");
        std::fs::write(&path, "a\nb\nc\n").unwrap();
        assert_eq!(
            all(ValueSource::file(&path, None).unwrap()).await,
            ["a", "b", "c"]
        );
        assert_eq!(
            all(ValueSource::file(&path, Some(2)).unwrap()).await,
            ["a", "b"]
        );
        assert_eq!(
            all(ValueSource::file(&path, Some(0)).unwrap()).await,
            ["a", "b", "c"]
        );
    }
}
