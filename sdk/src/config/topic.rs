//! Section `topic`: the settings of a new topic.

use std::time::Duration;

use crate::config::option_key::OptionKey;
use crate::level::AckLevel;
use crate::parse;
use crate::parse::MILLISECOND;

/// Where the records of a topic are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Storage {
    /// In files.
    #[default]
    File,
    /// In memory only. If a majority of its brokers stops, records are lost.
    Memory,
    /// In files, but only the newest record of each key: see [`Client::get`](crate::Client::get).
    Compacted,
}

/// When records are flushed to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Flush {
    /// Before they are acknowledged.
    #[default]
    Batch,
    /// At this interval. A power failure of a majority can lose the records since the last flush.
    Interval(Duration),
}

#[derive(Debug, Clone)]
pub(crate) struct TopicOptions {
    pub(crate) partitions: u32,
    /// 0: the default of the cluster.
    pub(crate) replicas: u32,
    pub(crate) retention_bytes: u64,
    pub(crate) retention_time: Duration,
    pub(crate) storage: Storage,
    pub(crate) flush: Flush,
    pub(crate) ack: AckLevel,
    pub(crate) dedup_window: Duration,
    pub(crate) dedup_ids_max: u32,
    pub(crate) segment_age: Duration,
    pub(crate) record_bytes_max: u32,
}

impl Default for TopicOptions {
    fn default() -> Self {
        Self {
            partitions: 1,
            replicas: 0,
            retention_bytes: 0,
            retention_time: Duration::ZERO,
            storage: Storage::File,
            flush: Flush::Batch,
            ack: AckLevel::Quorum,
            dedup_window: Duration::from_secs(3600),
            dedup_ids_max: 131_072,
            segment_age: Duration::from_secs(7 * 86_400),
            record_bytes_max: 1 << 20,
        }
    }
}

impl TopicOptions {
    pub(super) const KEYS: &[OptionKey] = &[
        OptionKey::new("partitions", "1", "how many partitions the topic has"),
        OptionKey::new(
            "replicas",
            "0",
            "brokers that store each partition; 0: three, or as many as there are",
        ),
        OptionKey::new(
            "retention_bytes",
            "0",
            "the oldest records are removed when a partition is larger; 0: never",
        ),
        OptionKey::new(
            "retention_time_ms",
            "0",
            "the time to live of records: older ones are removed; 0: for ever",
        ),
        OptionKey::new(
            "storage",
            "file",
            "`file`, `memory`, or `compacted`: in files, only the newest record of each key",
        ),
        OptionKey::new(
            "flush",
            "batch",
            "`batch`: the disk has a record before it is acknowledged; `interval:D`: it is flushed at this interval",
        ),
        OptionKey::new(
            "ack",
            "quorum",
            "the acknowledgement for producers that ask for none in particular",
        ),
        OptionKey::new(
            "dedup_window_ms",
            "1h",
            "how long the topic remembers message ids",
        ),
        OptionKey::new(
            "dedup_ids_max",
            "131072",
            "how many message ids a partition remembers",
        ),
        OptionKey::new(
            "segment_age_ms",
            "7d",
            "a new file of the log begins after this time",
        ),
        OptionKey::new(
            "record_bytes_max",
            "1MiB",
            "the largest record: 1 KiB to 8 MiB",
        ),
    ];
    const STORAGES: &[(&str, Storage)] = &[
        ("file", Storage::File),
        ("memory", Storage::Memory),
        ("compacted", Storage::Compacted),
    ];

    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<bool, String> {
        let wait = || parse::duration(text, MILLISECOND);
        match key {
            "partitions" => self.partitions = parse::count(text)?,
            "replicas" => self.replicas = parse::count(text)?,
            "retention_bytes" => self.retention_bytes = parse::bytes(text)?,
            "retention_time_ms" => self.retention_time = wait()?,
            "storage" => self.storage = parse::word(text, Self::STORAGES)?,
            "flush" => self.flush = flush(text)?,
            "ack" => self.ack = parse::word(text, AckLevel::REQUESTABLE)?,
            "dedup_window_ms" => self.dedup_window = wait()?,
            "dedup_ids_max" => self.dedup_ids_max = parse::count(text)?,
            "segment_age_ms" => self.segment_age = wait()?,
            "record_bytes_max" => {
                let size = parse::bytes_between(text, 1 << 10, 8 << 20)?;
                self.record_bytes_max = u32::try_from(size).unwrap_or(u32::MAX);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Reads `batch` or `interval:50ms`.
fn flush(text: &str) -> Result<Flush, String> {
    if text == "batch" {
        return Ok(Flush::Batch);
    }
    let interval = text
        .strip_prefix("interval:")
        .ok_or_else(|| format!("`{text}` is neither `batch` nor `interval:50ms`"))?;
    let min = Duration::from_micros(1);
    Ok(Flush::Interval(parse::duration_from(
        interval,
        MILLISECOND,
        min,
    )?))
}
