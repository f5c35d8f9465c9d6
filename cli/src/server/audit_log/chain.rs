//! The hash chain of the audit log. Each line has a sequence number and the SHA-256 of the previous
//! line, so that a missing or modified line is detected.

use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::digest;
use quorate_broker::audit::{AuditEvent, CredentialOrigin};
use quorate_protocol::internal::hex;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// What one line says.
pub(super) struct AuditEntry {
    pub(super) event: AuditEvent,
    pub(super) origin: Option<CredentialOrigin>,
}

/// One line as JSON.
#[derive(Serialize)]
struct Line<'a> {
    time: String,
    broker: &'a str,
    n: u64,
    principal: &'a str,
    /// The name, the issuer and the serial number of a credential that an identity rule has mapped.
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    issuer: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    serial: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    via: &'a str,
    #[serde(rename = "do")]
    action: &'a str,
    on: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    detail: &'a str,
    result: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    session: &'a str,
    /// Denials before this line that were suppressed.
    #[serde(skip_serializing_if = "is_zero")]
    suppressed: u64,
    /// Lines before this one that could not be written.
    #[serde(skip_serializing_if = "is_zero")]
    lost: u64,
    prev: &'a str,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The fields of a line that verification needs.
#[derive(Deserialize)]
struct Link {
    n: u64,
    #[serde(default)]
    lost: u64,
    prev: String,
}

/// The sequence number of a line; `None` if it is truncated or not an audit log line.
pub(crate) fn line_number(line: &[u8]) -> Option<u64> {
    serde_json::from_slice(line).ok().map(|link: Link| link.n)
}

/// Whether this is a torn write from a crash or a full disk: a prefix of a line, possibly followed
/// by zeros.
fn is_cut_off(line: &[u8]) -> bool {
    const START: &[u8] = br#"{"time":""#;
    let end = line.iter().rposition(|byte| *byte != 0);
    let written = line.get(..end.map_or(0, |at| at + 1)).unwrap_or_default();
    (written.starts_with(START) || START.starts_with(written))
        && serde_json::from_slice::<IgnoredAny>(written).is_err_and(|error| error.is_eof())
}

/// The last complete line of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChainEnd {
    pub(super) number: u64,
    hash: String,
}

impl ChainEnd {
    /// The end of a chain with this last line; `None` if the line is incomplete.
    pub(super) fn after(line: &[u8]) -> Option<Self> {
        Some(Self {
            number: line_number(line)?,
            hash: hash(line),
        })
    }

    /// The next line without its line break, and the new end of the chain.
    pub(super) fn next(&self, broker: &str, entry: &AuditEntry, lost: u64) -> (String, Self) {
        let (event, origin) = (&entry.event, entry.origin.as_ref());
        let time = UNIX_EPOCH + Duration::from_micros(event.time_us);
        let number = self.number + 1;
        let line = Line {
            time: quorate_json::timestamp(time),
            broker,
            n: number,
            principal: &event.principal,
            name: origin.map_or("", |origin| origin.name.as_str()),
            issuer: origin.map_or("", |origin| origin.issuer.as_str()),
            serial: origin.map_or("", |origin| origin.serial.as_str()),
            from: event.from.map(|address| address.to_string()),
            via: &event.via,
            action: &event.action,
            on: &event.on,
            detail: &event.detail,
            result: if event.code.is_ok() {
                "ok".to_owned()
            } else if event.is_intent() {
                "unknown".to_owned()
            } else {
                event.code.to_string()
            },
            reason: &event.reason,
            session: &event.session,
            suppressed: event.suppressed,
            lost,
            prev: &self.hash,
        };
        // Serializing strings and numbers cannot fail.
        let line = serde_json::to_string(&line).unwrap_or_default();
        let hash = hash(line.as_bytes());
        (line, Self { number, hash })
    }
}

fn hash(line: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, line).as_ref())
}

/// What is wrong with a log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BrokenChain(String);

impl std::fmt::Display for BrokenChain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Checks the lines of a log, the oldest first. The first one may be the continuation of an older
/// file.
#[derive(Debug, Default)]
pub(crate) struct ChainCheck {
    /// How many whole lines were checked.
    pub(crate) lines: u64,
    /// Truncated lines, which are not part of the chain.
    pub(crate) cut_off: u64,
    /// Events that the broker could not write, as reported by later lines.
    pub(crate) lost: u64,
    end: Option<ChainEnd>,
    /// The line number in the current file.
    at: u64,
    /// The line number of the last complete line; 0 if it is in an earlier file.
    whole_at: u64,
}

impl ChainCheck {
    /// Restarts line numbers at 1.
    pub(crate) const fn begin_file(&mut self) {
        self.at = 0;
        self.whole_at = 0;
    }

    /// Checks the next line, without its line break.
    pub(crate) fn add(&mut self, line: &[u8]) -> Result<(), BrokenChain> {
        self.at += 1;
        let Ok(link) = serde_json::from_slice::<Link>(line) else {
            if !is_cut_off(line) {
                return Err(BrokenChain(format!(
                    "line {} is not an audit log line",
                    self.at
                )));
            }
            self.cut_off += u64::from(!line.is_empty());
            return Ok(());
        };
        self.lines += 1;
        if let Some(problem) = self.end.as_ref().and_then(|end| self.gap(end, &link)) {
            return Err(BrokenChain(problem));
        }
        self.lost = self.lost.saturating_add(link.lost);
        self.whole_at = self.at;
        self.end = Some(ChainEnd {
            number: link.n,
            hash: hash(line),
        });
        Ok(())
    }

    /// Why a line does not continue the chain.
    fn gap(&self, end: &ChainEnd, link: &Link) -> Option<String> {
        let at = self.at;
        Some(match link.n.saturating_sub(end.number) {
            0 if link.prev.is_empty() => format!(
                "line {at} begins a new chain, so lines before it may be missing: check the files from here on separately"
            ),
            0 => {
                format!(
                    "line {at} is repeated or out of order: pass the files of one broker, each only once"
                )
            }
            1 if link.prev == end.hash => return None,
            1 if self.whole_at == 0 => {
                "the last line of the file before it was changed or replaced".to_owned()
            }
            1 => format!("line {} was changed or replaced", self.whole_at),
            2 => format!("1 line is missing before line {at}"),
            step => format!("{} lines are missing before line {at}", step - 1),
        })
    }
}
