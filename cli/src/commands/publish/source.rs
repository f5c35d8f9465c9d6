//! The source of published values: a repeated value, a sequence, or lines.

use std::path::Path;

use crate::commands::publish::lines::Lines;
use crate::failure::Failure;
use crate::input::windows_text::WindowsArtifact;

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

    /// The lines of a file, at most `count`. `converts` enables the conversion of Windows text.
    pub(super) fn file(path: &Path, count: Option<u64>, converts: bool) -> Result<Self, Failure> {
        let (lines, length) = Lines::of_file(path, converts)?;
        Ok(Self {
            length,
            ..Self::new(Kind::Lines(lines), count)
        })
    }

    /// The lines of standard input, as those of a file.
    pub(super) fn stdin(count: Option<u64>, converts: bool) -> Self {
        Self::new(Kind::Lines(Lines::of_stdin(converts)), count)
    }

    fn new(kind: Kind, count: Option<u64>) -> Self {
        Self {
            kind,
            left: count.filter(|count| *count > 0),
            length: 0,
        }
    }

    /// The size of the file in bytes; 0 without a file.
    pub(super) const fn length(&self) -> u64 {
        self.length
    }

    /// The bytes of the file that were read.
    pub(super) const fn done(&self) -> u64 {
        match &self.kind {
            Kind::Lines(lines) => lines.position(),
            Kind::Repeat(_) | Kind::Sequence { .. } => 0,
        }
    }

    /// Takes the Windows text artifacts found in unconverted lines since the last call.
    pub(super) fn take_artifacts(&mut self) -> Vec<WindowsArtifact> {
        match &mut self.kind {
            Kind::Lines(lines) => lines.take_artifacts(),
            Kind::Repeat(_) | Kind::Sequence { .. } => Vec::new(),
        }
    }

    /// The next value; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        if self.left == Some(0) {
            return Ok(None);
        }
        self.left = self.left.map(|left| left - 1);
        Ok(match &mut self.kind {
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
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn all(mut source: ValueSource) -> Vec<String> {
        let mut values = Vec::new();
        while let Some(value) = source.next().await.unwrap() {
            values.push(String::from_utf8(value).unwrap());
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
            all(ValueSource::file(&path, None, false).unwrap()).await,
            ["a", "b", "c"]
        );
        assert_eq!(
            all(ValueSource::file(&path, Some(2), false).unwrap()).await,
            ["a", "b"]
        );
        assert_eq!(
            all(ValueSource::file(&path, Some(0), false).unwrap()).await,
            ["a", "b", "c"]
        );
    }
}
