//! The text of the messages, records and errors in the lines of ../applications.md.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use quorate::{Message, Receipt, Record};

pub(super) type Result<T> = std::result::Result<T, Failure>;

/// Why a command has failed. Its text is the line `error CODE OUTCOME TEXT`.
#[derive(Debug)]
pub(crate) enum Failure {
    Client(quorate::Error),
    /// No call of the client has failed, so there is no code.
    Own(String),
}

impl From<quorate::Error> for Failure {
    fn from(error: quorate::Error) -> Self {
        Self::Client(error)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        Self::Own(text.to_owned())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(error) => {
                let outcome = quorate_json::outcome_name(error.outcome());
                let text = error.to_string().replace(['\t', '\n'], " ");
                write!(f, "error\t{}\t{outcome}\t{text}", error.code())
            }
            Self::Own(text) => write!(f, "error\t-\tnot_applied\t{text}"),
        }
    }
}

fn parsed<T: FromStr>(text: &str) -> Result<T> {
    let invalid = |_| Failure::Own(format!("`{text}` is not valid here"));
    text.parse().map_err(invalid)
}

pub(super) fn milliseconds(text: &str) -> Result<Duration> {
    parsed(text).map(Duration::from_millis)
}

pub(super) fn message(text: &str) -> Result<Message> {
    let mut fields = text.split(',');
    let mut next = || fields.next().filter(|field| !field.is_empty());

    let mut message = next().map_or_else(Message::empty, Message::value_from);
    if let Some(key) = next() {
        message = message.key(key.to_owned());
    }
    if let Some(id) = next() {
        message = message.id(parsed(id)?);
    }
    if let Some(delay) = next() {
        message = message.delay(milliseconds(delay)?);
    }
    if let Some(time_to_live) = next() {
        message = message.ttl(milliseconds(time_to_live)?);
    }
    match next().map(|condition| condition.split_once(':')) {
        None => Ok(message),
        Some(Some(("end", offset))) => Ok(message.expect_end(parsed(offset)?)),
        Some(Some(("newest", "none"))) => Ok(message.expect_newest(None)),
        Some(Some(("newest", offset))) => Ok(message.expect_newest(Some(parsed(offset)?))),
        Some(_) => Err(Failure::Own(format!("`{text}` has an unknown condition"))),
    }
}

pub(super) fn messages(texts: &[&str]) -> Result<Vec<Message>> {
    texts.iter().copied().map(message).collect()
}

pub(super) fn stored(receipt: &Receipt) -> String {
    let offset = receipt.offset.map(|offset| offset.to_string());
    let offset = offset.unwrap_or_default();
    let partition = receipt.partition;
    format!("stored\t{partition}\t{offset}\t{}", receipt.duplicate)
}

pub(super) fn record_field(handle: &str, record: &Record, attempt: &str) -> String {
    format!(
        "{handle},{},{},{},{attempt},{},{},{}",
        record.topic,
        record.partition,
        record.offset,
        String::from_utf8_lossy(record.key.as_deref().unwrap_or_default()),
        String::from_utf8_lossy(record.value_bytes()),
        record.publisher.as_deref().unwrap_or_default(),
    )
}

pub(super) fn records_line(records: impl Iterator<Item = String>) -> String {
    records.fold("records".to_owned(), |line, record| line + "\t" + &record)
}
