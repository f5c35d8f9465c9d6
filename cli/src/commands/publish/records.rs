//! `quorate pub --records`: splits the input into JSON objects, each of one line or several.

use std::io;

use quorate_protocol::BATCH_BYTES_MAX;

use crate::commands::publish::draft::Draft;
use crate::commands::publish::lines::Lines;
use crate::commands::publish::record_json;
use crate::commands::publish::record_json::Quoting;
use crate::failure::Failure;

/// The most input of one record. JSON takes up to six bytes for a byte of a message.
pub(super) const RECORD_TEXT_BYTES_MAX: usize = 8 * BATCH_BYTES_MAX;
/// A problem may quote a field of any length.
const PROBLEM_CHARS_MAX: usize = 200;

/// Reads records, and holds one at a time.
#[derive(Debug)]
pub(super) struct JsonRecords {
    lines: Lines,
    bytes_max: usize,
    /// The number of the last line that was read.
    line: u64,
}

impl JsonRecords {
    /// A record may take `bytes_max` of the input.
    pub(super) fn new(lines: Lines, bytes_max: usize) -> Self {
        Self {
            lines: lines.truncated_at(bytes_max + 1),
            bytes_max,
            line: 0,
        }
    }

    /// The bytes that were read.
    pub(super) const fn position(&self) -> u64 {
        self.lines.position()
    }

    /// The next record; `None` at the end. It waits for no input after the record's last line. Not
    /// cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Draft>, Failure> {
        loop {
            let (first, start) = (self.line + 1, self.position());
            let named = |failure: Failure| failure.with_line(Some(first));
            let Some(text) = self.next_line(start).await.map_err(named)? else {
                return Ok(None);
            };
            if !text.trim().is_empty() {
                let mut draft = self.finish_record(text, start).await.map_err(named)?;
                draft.line = Some(first);
                return Ok(Some(draft));
            }
        }
    }

    /// Reads the further lines of the record whose first line is `text`, and parses it.
    async fn finish_record(&mut self, mut text: String, start: u64) -> Result<Draft, Failure> {
        match text.trim_start().chars().next() {
            Some('{') => {}
            Some('[') => return Err(invalid("this is a list; split it with jq '.[]'")),
            _ => return Err(invalid("this is not a JSON object")),
        }
        let mut nesting = Nesting::default();
        let mut needs_more = nesting.scan(&text);
        while needs_more {
            let line = self.next_line(start).await?;
            let Some(line) = line.filter(|line| nesting.can_continue_with(line)) else {
                return Err(invalid("the record has no closing brace"));
            };
            needs_more = nesting.scan(&line);
            text.push('\n');
            text.push_str(&line);
        }
        record_json::parse(&text).map_err(|problem| invalid(&problem))
    }

    /// The next line of the record that begins at the byte `start`.
    async fn next_line(&mut self, start: u64) -> Result<Option<String>, Failure> {
        let line = match self.lines.next().await {
            Ok(Some(line)) => line,
            Ok(None) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(not_text()),
            Err(error) => return Err(Failure::system("cannot read the records", &error)),
        };
        self.line += 1;
        if self.position() - start > self.bytes_max as u64 {
            let message = format!("the record has more than {} bytes of text", self.bytes_max);
            return Err(Failure::usage(message).with_help("begin each record on a new line"));
        }
        // UTF-16 without a byte-order mark has zeros, which JSON never has.
        let line = String::from_utf8(line)
            .ok()
            .filter(|line| !line.contains('\0'));
        line.ok_or_else(not_text).map(Some)
    }
}

fn invalid(problem: &str) -> Failure {
    Failure::usage(format!("{problem:.PROBLEM_CHARS_MAX$}")).with_help(
        "--records reads objects such as {\"key\":\"ann\",\"value\":\"3 apples\"}, as \
         `quorate sub --json` writes them; --file and --stdin-lines publish plain lines",
    )
}

fn not_text() -> Failure {
    Failure::usage("the input is neither UTF-8 nor UTF-16 with a byte-order mark")
        .with_help("save it as UTF-8 text, or decompress it; --value-file publishes a binary file")
}

/// Finds the last line of an object. The parser judges whether the object is valid.
#[derive(Default)]
struct Nesting {
    open_braces: i64,
    /// Whether a value can follow the last token.
    expects_value: bool,
}

impl Nesting {
    /// Takes a line, and returns whether the object needs another one.
    fn scan(&mut self, line: &str) -> bool {
        let mut quoting = Quoting::Outside;
        for byte in line.bytes() {
            if quoting.advance(byte) || byte.is_ascii_whitespace() {
                continue;
            }
            self.open_braces += i64::from(byte == b'{') - i64::from(byte == b'}');
            self.expects_value = matches!(byte, b':' | b'[' | b',');
        }
        // No string continues in the next line.
        self.open_braces > 0 && quoting == Quoting::Outside
    }

    /// Keeps a truncated record from taking all later ones as its rest.
    fn can_continue_with(&self, line: &str) -> bool {
        self.expects_value || !line.trim_start().starts_with('{')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each record as `LINE=VALUE`, or the first error.
    async fn all(text: &[u8], bytes_max: usize) -> Result<Vec<String>, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        std::fs::write(&path, text).unwrap();
        let (lines, _) = Lines::of_file(&path).unwrap();
        let (mut records, mut found) = (JsonRecords::new(lines, bytes_max), Vec::new());
        let message = |failure: Failure| failure.message().to_owned();
        while let Some(draft) = records.next().await.map_err(message)? {
            let value = String::from_utf8(draft.value.unwrap()).unwrap();
            found.push(format!("{}={value}", draft.line.unwrap()));
        }
        Ok(found)
    }

    #[tokio::test]
    async fn records_are_found_in_indented_and_joined_files() {
        let text = "\n {\"value\":\"{\\\"\"} \r\n \t\n{\n\"value\": [\n{},\n\n{}]\n}\n\u{feff}{\"value\":3}";
        let found = all(text.as_bytes(), 100).await.unwrap();
        assert_eq!(found, ["2={\"", "4=[{},{}]", "10=3"]);
    }

    #[tokio::test]
    async fn bad_record_is_named_by_its_first_line() {
        let cases: [(&[u8], &str); 7] = [
            (b"{\"value\":1", "no closing brace"),
            (b"{\"value\":", "no closing brace"),
            (b"{\"value\":\"a", "invalid JSON"),
            (b"3 apples", "not a JSON object"),
            (b"[", "jq '.[]'"),
            (b"{\"value\":\"\xe9\"}", "neither UTF-8"),
            (b"{\0}\0", "neither UTF-8"),
        ];
        let good = b"\n{\"value\":1}\n";
        for (bad, problem) in cases {
            for later in [0, 100] {
                let text = [good, bad, &good.repeat(later)].concat();
                let refused = all(&text, 100).await.unwrap_err();
                assert!(
                    refused.starts_with("line 3: ") && refused.contains(problem),
                    "{refused}"
                );
            }
        }
    }

    #[tokio::test]
    async fn record_just_beyond_the_limit_is_refused() {
        for record in ["{\"value\":1}\n", "{\n\"value\":1\n}\n"] {
            let text = record.repeat(3).into_bytes();
            assert_eq!(all(&text, record.len()).await.unwrap().len(), 3);
            let refused = all(&text, record.len() - 1).await.unwrap_err();
            assert!(refused.starts_with("line 1: the record has more than"));
        }
    }

    #[test]
    fn long_problem_is_truncated() {
        let failure = invalid(&"é".repeat(PROBLEM_CHARS_MAX + 1));
        assert_eq!(failure.message(), "é".repeat(PROBLEM_CHARS_MAX));
    }
}
