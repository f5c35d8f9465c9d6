//! Section `producer`: batches, limits and acknowledgement.

use std::time::Duration;

use crate::config::option_key::OptionKey;
use crate::record::level::AckLevel;
use crate::text::parse;
use crate::text::parse::{MICROSECOND, MILLISECOND};

/// How the records of a batch are compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Compression {
    /// No compression.
    None,
    /// LZ4 blocks. Fast; text shrinks to about half its size.
    Lz4,
    /// LZ4 for batches of at least 4 KiB that shrink by at least a third, and at most to a
    /// sixteenth. After a batch that does not, the next 64 are not tried.
    #[default]
    Auto,
}

/// How a message without an explicit partition gets one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Partitioner {
    /// By the key. Without a key by the message id, and without both in turns of up to 50 ms.
    #[default]
    Hash,
    /// Uses one partition until its batch is full, then the next one.
    Sticky,
}

#[derive(Debug, Clone)]
pub(crate) struct ProducerOptions {
    /// `None`: the level of the topic.
    pub(crate) ack: Option<AckLevel>,
    pub(crate) linger: Duration,
    pub(crate) batch_bytes_max: usize,
    pub(crate) in_flight_bytes_max: usize,
    pub(crate) compression: Compression,
    pub(crate) partitioner: Partitioner,
    /// A deadline. `None`: `DELIVERY_TIMEOUT`, without the time in which the link is saturated.
    pub(crate) delivery_timeout: Option<Duration>,
    pub(crate) name: Option<String>,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            ack: None,
            linger: Duration::ZERO,
            batch_bytes_max: 1 << 20,
            in_flight_bytes_max: 32 << 20,
            compression: Compression::Auto,
            partitioner: Partitioner::Hash,
            delivery_timeout: None,
            name: None,
        }
    }
}

impl ProducerOptions {
    pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
    pub(super) const KEYS: &[OptionKey] = &[
        OptionKey::new(
            "ack",
            "",
            "the acknowledgement to wait for: `quorum`, `leader` or `none`; without it, the topic's",
        ),
        OptionKey::new(
            "linger_us",
            "0",
            "how long a batch waits for more messages; 0: only if other batches are in flight, until they are answered and it is 0.4 ms old, and on a long link for at most an eighth of the round trip",
        ),
        OptionKey::new(
            "batch_bytes_max",
            "1MiB",
            "the size at which a batch is sent: 4 KiB to 8 MiB",
        ),
        OptionKey::new(
            "in_flight_bytes_max",
            "32MiB",
            "bytes of messages that may be accepted and not yet answered",
        ),
        OptionKey::new(
            "compression",
            "auto",
            "`auto`: LZ4 for batches of at least 4 KiB, where it pays; `lz4`: for every batch that it makes smaller; `none`",
        ),
        OptionKey::new(
            "partitioner",
            "hash",
            "`hash`: by key, else by message id, else in turns; `sticky`: one partition until its batch is full",
        ),
        OptionKey::new(
            "delivery_timeout_ms",
            "30000",
            "how long a message may take from its acceptance to its receipt, including retries; unless this is set, the wait for a saturated link does not count",
        ),
        OptionKey::new(
            "name",
            "",
            "a name that only one producer can have at a time: a new one fences the older one",
        ),
    ];
    const COMPRESSIONS: &[(&str, Compression)] = &[
        ("auto", Compression::Auto),
        ("none", Compression::None),
        ("lz4", Compression::Lz4),
    ];
    const PARTITIONERS: &[(&str, Partitioner)] =
        &[("hash", Partitioner::Hash), ("sticky", Partitioner::Sticky)];

    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<bool, String> {
        match key {
            "ack" => self.ack = Some(parse::word(text, AckLevel::REQUESTABLE)?),
            "linger_us" => self.linger = parse::duration(text, MICROSECOND)?,
            "batch_bytes_max" => {
                self.batch_bytes_max = parse::bytes_between(text, 4 << 10, 8 << 20)?;
            }
            "in_flight_bytes_max" => {
                self.in_flight_bytes_max = parse::bytes_between(text, 1 << 16, 1 << 40)?;
            }
            "compression" => self.compression = parse::word(text, Self::COMPRESSIONS)?,
            "partitioner" => self.partitioner = parse::word(text, Self::PARTITIONERS)?,
            "delivery_timeout_ms" => {
                let min = Duration::from_millis(1);
                self.delivery_timeout = Some(parse::duration_from(text, MILLISECOND, min)?);
            }
            "name" => self.name = Some(text.to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }
}
