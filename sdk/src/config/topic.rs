//! Section `topic`: the settings of a new topic.

use std::time::Duration;

use quorate_protocol::internal::{micros, millis};
use quorate_protocol::{AckLevel as WireLevel, StorageMode, TopicSettings as SettingsBody};

use crate::record::level::AckLevel;
use crate::text::parse;
use crate::text::parse::MILLISECOND;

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

/// The settings of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicSettings {
    /// The maximum number of bytes that a partition keeps. 0: no limit.
    pub retention_bytes: u64,
    /// How long records are kept. Zero: forever.
    pub retention_time: Duration,
    /// Where records are stored.
    pub storage: Storage,
    /// When records are flushed to the disk.
    pub flush: Flush,
    /// The acknowledgement that producers wait for by default.
    pub ack: AckLevel,
    /// How long message ids are remembered to detect duplicates.
    pub dedup_window: Duration,
    /// The cap on the message ids that a partition remembers, or [`Self::NO_DEDUP_CAP`].
    pub dedup_ids_max: u32,
    /// The age at which a segment file is closed.
    pub segment_age: Duration,
    /// The largest record, in bytes.
    pub record_bytes_max: u32,
    /// Whether new records name their [publisher](crate::Record::publisher).
    pub store_publisher: bool,
}

impl From<&SettingsBody> for TopicSettings {
    fn from(settings: &SettingsBody) -> Self {
        Self {
            retention_bytes: settings.retention_bytes,
            retention_time: Duration::from_millis(settings.retention_time_ms),
            storage: match settings.storage {
                StorageMode::MEMORY => Storage::Memory,
                StorageMode::COMPACTED => Storage::Compacted,
                _ => Storage::File,
            },
            flush: match settings.flush_interval_us {
                0 => Flush::Batch,
                every => Flush::Interval(Duration::from_micros(every)),
            },
            ack: AckLevel::granted(settings.ack.min(WireLevel::QUORUM)),
            dedup_window: Duration::from_millis(settings.dedup_window_ms),
            dedup_ids_max: settings.dedup_ids_max,
            segment_age: Duration::from_millis(settings.segment_age_ms),
            record_bytes_max: settings.record_bytes_max,
            store_publisher: settings.store_publisher,
        }
    }
}

impl TopicSettings {
    /// The value of `dedup_ids_max` that means no cap, `none` as text.
    pub const NO_DEDUP_CAP: u32 = quorate_protocol::TopicSettings::NO_DEDUP_CAP;
    /// The cap of the topics that were created without one before feature level 3.
    pub const LEGACY_DEDUP_CAP: u32 = 131_072;

    pub(crate) fn to_wire(self) -> SettingsBody {
        SettingsBody {
            retention_bytes: self.retention_bytes,
            retention_time_ms: millis(self.retention_time),
            storage: match self.storage {
                Storage::File => StorageMode::FILE,
                Storage::Memory => StorageMode::MEMORY,
                Storage::Compacted => StorageMode::COMPACTED,
            },
            flush_interval_us: match self.flush {
                Flush::Batch => 0,
                Flush::Interval(every) => micros(every).max(1),
            },
            ack: self.ack.to_wire(),
            dedup_window_ms: millis(self.dedup_window),
            dedup_ids_max: self.dedup_ids_max,
            segment_age_ms: millis(self.segment_age),
            record_bytes_max: self.record_bytes_max,
            store_publisher: self.store_publisher,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct TopicOptions {
    pub(crate) partitions: u32,
    /// 0: the default of the cluster.
    pub(crate) replicas: u32,
    pub(crate) settings: TopicSettings,
}

impl Default for TopicOptions {
    fn default() -> Self {
        Self {
            partitions: 1,
            replicas: 0,
            settings: TopicSettings::from(&SettingsBody::default()),
        }
    }
}

impl TopicOptions {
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
            "retention_bytes" => self.settings.retention_bytes = parse::bytes(text)?,
            "retention_time_ms" => self.settings.retention_time = wait()?,
            "storage" => self.settings.storage = parse::word(text, Self::STORAGES)?,
            "flush" => self.settings.flush = flush(text)?,
            "ack" => self.settings.ack = parse::word(text, AckLevel::REQUESTABLE)?,
            "dedup_window_ms" => self.settings.dedup_window = wait()?,
            "dedup_ids_max" if text == "none" => {
                self.settings.dedup_ids_max = TopicSettings::NO_DEDUP_CAP
            }
            "dedup_ids_max" => self.settings.dedup_ids_max = parse::count(text)?,
            "segment_age_ms" => self.settings.segment_age = wait()?,
            "record_bytes_max" => {
                let size = parse::bytes_between(text, 1 << 10, 8 << 20)?;
                self.settings.record_bytes_max = u32::try_from(size).unwrap_or(u32::MAX);
            }
            "store_publisher" => {
                self.settings.store_publisher =
                    parse::word(text, &[("true", true), ("false", false)])?
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Reads `batch` or `interval:50ms`.
pub(super) fn flush(text: &str) -> Result<Flush, String> {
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
