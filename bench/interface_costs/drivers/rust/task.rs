//! The task of the driver, as its command line gives it, and the messages of that task.

use std::error::Error;
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{env, fs, process};

use quorate::{Message, MessageId, Record};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// A prime, so that its multiples visit all keys and all due times out of order.
const STRIDE: usize = 7_919;
/// Longer than the script waits for quiet brokers, so that a worker meets jobs that are not due.
const DELAY_MIN: Duration = Duration::from_secs(3);
/// The delays of jobs differ by less than this.
const DELAY_SPREAD_MS: usize = 1_000;

/// An operation on `count` messages of `size` bytes.
pub(crate) struct Task {
    pub(crate) operation: String,
    pub(crate) topic: String,
    pub(crate) count: usize,
    pub(crate) size: usize,
    pub(crate) spool: PathBuf,
    /// Static, so that making a payload costs neither a copy nor a reference count.
    text: &'static [u8],
}

impl Task {
    pub(crate) fn from_arguments() -> Result<Self> {
        let arguments: Vec<String> = env::args().skip(1).collect();
        let Ok([operation, topic, count, size, payloads, spool]) =
            <[String; 6]>::try_from(arguments)
        else {
            return Err("usage: driver OPERATION TOPIC COUNT BYTES PAYLOADS SPOOL".into());
        };

        let size = size.parse()?;
        let text = fs::read(&payloads).map_err(|error| format!("{payloads}: {error}"))?;
        if text.len() <= size {
            return Err(format!("{payloads} must have more than {size} bytes").into());
        }

        Ok(Self {
            operation,
            topic,
            count: count.parse()?,
            size,
            spool: spool.into(),
            text: text.leak(),
        })
    }

    /// Runs `work` between two marks. Fails unless it has a correct result for each message.
    pub(crate) async fn measure(&self, work: impl Future<Output = Result<usize>>) -> Result<()> {
        mark()?;
        let correct = work.await?;
        if correct != self.count {
            let count = self.count;
            return Err(
                format!("{correct} receipts or records are correct, and not {count}").into(),
            );
        }
        mark()
    }

    /// The numbers of all messages, in ranges of at most this length.
    pub(crate) fn batches(&self, length: usize) -> impl Iterator<Item = Range<usize>> {
        let firsts = (0..self.count).step_by(length);
        firsts.map(move |first| first..self.count.min(first + length))
    }

    pub(crate) fn key(&self, number: usize) -> String {
        format!("key-{}", number * STRIDE % self.count)
    }

    #[expect(clippy::indexing_slicing, reason = "the text is longer than `size`")]
    pub(crate) fn message(&self, number: usize) -> Message {
        let start = number * self.size % (self.text.len() - self.size);
        Message::new(&self.text[start..start + self.size])
    }

    pub(crate) fn conditional_message(&self, number: usize) -> Message {
        self.message(number).expect_end(number as u64)
    }

    pub(crate) fn message_with_headers(&self, number: usize) -> Message {
        self.message(number)
            .header("type", "order.paid")
            .header("tenant", "north")
            .header("schema", "7")
            .header("source", "shop")
    }

    pub(crate) fn message_with_id(&self, number: usize) -> Message {
        let id = MessageId::hash(format!("order-{number}"));
        self.message(number).id(id)
    }

    pub(crate) fn message_with_key(&self, number: usize) -> Message {
        self.message(number).key(format!("key-{number}"))
    }

    #[expect(clippy::disallowed_methods, reason = "workers use the real clock")]
    pub(crate) fn delayed_message(&self, number: usize) -> Message {
        let spread = Duration::from_millis((number * STRIDE % DELAY_SPREAD_MS) as u64);
        let due = SystemTime::now() + DELAY_MIN + spread;
        self.message(number).deliver_at(due)
    }

    pub(crate) fn has_payload(&self, record: &Record) -> bool {
        record.value_bytes().len() == self.size
    }

    pub(crate) fn has_payload_and_tenant(&self, record: &Record) -> bool {
        self.has_payload(record) && record.headers.get("tenant") == Some(b"north")
    }
}

/// Blocks until the script has read the clocks. Clients keep running on their own thread.
fn mark() -> Result<()> {
    writeln!(io::stdout(), "mark {}", process::id())?;

    if io::stdin().read_line(&mut String::new())? == 0 {
        return Err("the standard input has no answer to a mark".into());
    }
    Ok(())
}
