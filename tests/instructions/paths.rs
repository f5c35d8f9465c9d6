//! The counted hot paths, each as a loop around the real code.

use std::hint::black_box;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_broker::partition::Partition;
use quorate_protocol::{
    BatchBuilder, BatchIdentity, ByteSize, DraftBatch, GroupId, GroupTag, HybridTime, LogIndex,
    Offset, ProducerEpoch, ProducerId, RecordBatch, RecordDraft, ReplicaId, Sequence, Stamp, Term,
    TopicId, records,
};
use quorate_storage::{
    Checkpoint, Entry, EntryKind, LogConfig, LogIdentity, RamStorage, Storage, create_log, open_log,
};

use crate::brokers::with_partition;
use crate::{Outcome, cluster, packets};

/// One hot path.
pub(crate) struct Path {
    pub(crate) name: &'static str,
    /// The unit of the count.
    pub(crate) unit: &'static str,
    pub(crate) units_per_round: u32,
    /// Enough rounds that work which is done once for many of them counts with its average.
    pub(crate) rounds: u32,
    pub(crate) run: fn(u64) -> Outcome<()>,
}

/// Messages per batch when encoding, decoding and delivering.
const MESSAGES: u32 = 100;

pub(crate) const PATHS: [Path; 10] = [
    Path {
        name: "encode",
        unit: "a message of 128 B in a batch of 100",
        units_per_round: MESSAGES,
        rounds: 1000,
        run: encode,
    },
    Path {
        name: "decode",
        unit: "a message of 128 B in a batch of 100, its checksum included",
        units_per_round: MESSAGES,
        rounds: 1000,
        run: decode,
    },
    Path {
        name: "append",
        unit: "a batch of 16 KiB written to the log",
        units_per_round: 1,
        rounds: 1000,
        run: append,
    },
    Path {
        name: "publish",
        unit: "a batch of one message from `Partition::append` to its receipt, one replica",
        units_per_round: 1,
        rounds: 1000,
        run: publish,
    },
    Path {
        name: "replicate",
        unit: "the same with three replicas, the sum of all three brokers",
        units_per_round: 1,
        rounds: 1000,
        run: replicate,
    },
    Path {
        name: "message",
        unit: "one message in flight from `send` to its receipt, the client and three whole brokers",
        units_per_round: 1,
        rounds: 2000,
        run: cluster::publish,
    },
    Path {
        name: "stream",
        unit: "the same as the first message of a producer to a partition, with its stream",
        units_per_round: cluster::PARTITIONS,
        rounds: 160,
        run: cluster::open_streams,
    },
    Path {
        name: "deliver",
        unit: "a batch of 100 messages, per additional subscriber without a backlog",
        units_per_round: 1,
        rounds: 20_000,
        run: deliver,
    },
    Path {
        name: "catch_up",
        unit: "a batch of 100 messages read back from the log",
        units_per_round: 1,
        rounds: 1000,
        run: catch_up,
    },
    Path {
        name: "packet",
        unit: "a datagram of 1,452 B between two brokers, sent and received",
        units_per_round: packets::DATAGRAMS_PER_FRAME,
        rounds: 60,
        run: packets::transfer,
    },
];

pub(crate) const TOPIC: TopicId = TopicId::new(7);
pub(crate) const GROUP: GroupId = GroupId::new(1);

fn draft(first: u64, count: u32, value: &[u8]) -> Outcome<DraftBatch> {
    let mut builder = BatchBuilder::new((value.len() + 16) * usize::try_from(count)? + 128);
    for number in 0..u64::from(count) {
        builder.push(&RecordDraft {
            key: None,
            value: Some(value),
            headers: &[],
            timestamp_us: first + number,
            id: None,
        })?;
    }
    Ok(builder.finish(BatchIdentity {
        producer_id: ProducerId::new(1024),
        epoch: ProducerEpoch::new(0),
        base_sequence: Sequence::new(first),
        topic_hash: TOPIC.hash32(),
    }))
}

fn stamped(draft: DraftBatch, first: u64) -> RecordBatch {
    draft.stamp(Stamp {
        base_offset: Offset::new(first),
        term: Term::new(1),
        append_time: HybridTime::from_parts(first, 0),
        group: GROUP,
    })
}

fn encode(rounds: u64) -> Outcome<()> {
    for round in 0..rounds {
        black_box(draft(round, MESSAGES, black_box(&[7; 128]))?);
    }
    Ok(())
}

fn decode(rounds: u64) -> Outcome<()> {
    let bytes = stamped(draft(0, MESSAGES, &[7; 128])?, 0).into_bytes();
    for _ in 0..rounds {
        let batch = RecordBatch::parse(black_box(bytes.clone()))?;
        let payload = batch.payload();
        for record in records(&payload, batch.record_count(), batch.base_timestamp_us()) {
            black_box(record?);
        }
    }
    Ok(())
}

fn append(rounds: u64) -> Outcome<()> {
    let storage: Arc<dyn Storage> = Arc::new(RamStorage::new(1 << 30));
    let identity = LogIdentity {
        group: GROUP,
        tag: GroupTag::new(1),
        replica: ReplicaId::new(1),
    };
    let dir = PathBuf::from("/log");
    create_log(&storage, &dir, identity, &initial_voters())?;
    let config = LogConfig {
        segment_bytes: ByteSize::new(256 << 20),
        segment_age: Duration::ZERO,
        compacted: false,
    };
    let mut opened = open_log(&storage, &dir, config)?;
    let value = vec![7; 16 << 10];
    for round in 0..rounds {
        let entry = Entry {
            index: LogIndex::new(round + 2),
            kind: EntryKind::Data,
            batch: stamped(draft(round, 1, &value)?, round),
        };
        opened.writer.write(&[entry], true)?;
    }
    Ok(())
}

fn initial_voters() -> Checkpoint {
    Checkpoint {
        index: LogIndex::new(1),
        term: Term::new(1),
        membership: Bytes::new(),
        next_offset: Offset::ZERO,
        last_time: HybridTime::new(0),
        log_start: Offset::ZERO,
        chain: 0,
        state: Bytes::new(),
    }
}

fn publish(rounds: u64) -> Outcome<()> {
    with_partition(1, async |partition| fill(partition, rounds, 1).await)
}

fn replicate(rounds: u64) -> Outcome<()> {
    with_partition(3, async |partition| fill(partition, rounds, 1).await)
}

fn deliver(rounds: u64) -> Outcome<()> {
    with_partition(1, async |partition| {
        let _subscriber = partition.subscriber_joined(Offset::ZERO, 0);
        read(partition, rounds).await
    })
}

fn catch_up(rounds: u64) -> Outcome<()> {
    with_partition(1, async |partition| read(partition, rounds).await)
}

/// Reads this many batches, repeatedly from the start of the log. The number of written batches is
/// fixed, so that only reading is counted.
async fn read(partition: &Partition, rounds: u64) -> Outcome<()> {
    let written = 100;
    fill(partition, written, MESSAGES).await?;
    let end = Offset::new(written * u64::from(MESSAGES));
    let mut from = Offset::ZERO;
    let mut left = rounds;
    while left > 0 {
        let batches = partition.read(from, 64 << 10).await?;
        left = left.saturating_sub(u64::try_from(batches.len())?);
        let next = batches.last().ok_or("nothing was read")?.next_offset();
        from = if next < end { next } else { Offset::ZERO };
        black_box(batches);
    }
    Ok(())
}

async fn fill(partition: &Partition, batches: u64, messages: u32) -> Outcome<()> {
    for batch in 0..batches {
        let draft = draft(batch * u64::from(messages), messages, &[7; 128])?;
        black_box(partition.append(draft, None, false).await?.await?);
    }
    Ok(())
}
