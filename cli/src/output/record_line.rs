//! Prints a record for `sub` and `read`.

use quorate::Record;
use quorate_json::{RecordView, timestamp};
use serde::Serialize;

use crate::failure::Failure;
use crate::output::{Output, encoding};

/// What to print beside each record.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Details {
    /// The broker that it came from.
    pub(crate) source: bool,
    /// How far the producer's clock differed from the time of records.
    pub(crate) clock: bool,
}

/// A record as JSON, with the time that its producer set.
#[derive(Serialize)]
struct WithProducerTime<'a> {
    #[serde(flatten)]
    record: RecordView<'a>,
    producer_timestamp: String,
}

/// Prints a record: as JSON, as a line with its position on a terminal, or otherwise only its
/// value. In the last case, a late record is reported on standard error.
pub(crate) fn print(output: &Output, record: &Record, details: Details) -> Result<(), Failure> {
    if output.is_json() {
        return if details.clock {
            output.object(&WithProducerTime {
                record: RecordView(record),
                producer_timestamp: timestamp(record.producer_timestamp),
            })
        } else {
            output.object(&RecordView(record))
        };
    }
    if details.source {
        output.bytes(format!("[{}] ", record.broker).as_bytes())?;
    }
    if details.clock {
        output.bytes(format!("[{}] ", clock_difference(record)).as_bytes())?;
    }
    let value = record.value.as_deref().unwrap_or_default();
    if !output.is_terminal() {
        if record.late {
            let topic = &record.topic;
            let partition = record.partition;
            let offset = record.offset;
            output.note(format_args!(
                "{topic}/{partition}@{offset} is late: a later record was printed before it"
            ));
        }
        output.bytes(value)?;
        return output.bytes(b"\n");
    }
    let key = record
        .key
        .as_deref()
        .map(|key| format!("[{}] ", encoding::visible(key)));
    output.line(format_args!(
        "{} {}/{}@{} {}{}{}",
        encoding::record_time(record.timestamp),
        record.topic,
        record.partition,
        record.offset,
        if record.late { "(late) " } else { "" },
        key.unwrap_or_default(),
        encoding::visible(value),
    ))
}

/// The producer's time minus that of the record, such as `producer +1.250 ms`.
fn clock_difference(record: &Record) -> String {
    let produced = record.producer_timestamp;
    let stored = record.timestamp;
    let (sign, difference) = match produced.duration_since(stored) {
        Ok(ahead) => ('+', ahead),
        Err(behind) => ('-', behind.duration()),
    };
    format!("producer {sign}{:.3} ms", difference.as_secs_f64() * 1e3)
}
