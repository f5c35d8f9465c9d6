//! Copies of topics: two processes restore the same source at once, and one of them promotes the
//! copy while the other still writes.
//!
//! The source is a function of the seed, so the checks know every record. It has gaps: deleted
//! ranges for the plain copy, removed records for the compacted one.

use std::collections::BTreeMap;
use std::iter::empty;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use quorate::copy::{
    GroupDefinition, GroupPosition, RecordBatch, StoredPartition, TopicDefinition,
};
use quorate::{Client, ErrorKind, Message, MessageId, Offset};
use quorate_protocol::internal::split_mix;
use quorate_protocol::{
    BatchBuilder, BatchIdentity, GroupId, HybridTime, ProducerId, RecordDraft, Stamp, StorageMode,
    Term, TopicId, TopicSettings, records,
};

use crate::random::Random;
use crate::trace;
use crate::workload::{PAUSE, Plan, Shared};

const NAMES: [&str; 2] = ["restored", "restored-table"];
const GROUP: &str = "restored";
/// Each batch has 4 offsets from `4 * number` on, or leaves the first of them out.
const STRIDE: u64 = 4;
const KEYS: u64 = 61;
const VALUE_BYTES: usize = 1_500;
/// The value of the messages that are published after the promotion.
const OWN: &str = "own";

/// What the brokers have confirmed about both copies.
#[derive(Debug, Default)]
pub(crate) struct Restored {
    /// The append time of the first batch, in microseconds since the Unix epoch.
    began_us: Option<u64>,
    flushed: [u64; 2],
    promoted_at: [Option<u64>; 2],
}

/// One of the two copies.
struct SimulatedCopy<'a> {
    number: usize,
    client: &'a Client,
    shared: &'a Shared,
}

/// Half of the seeds have copies, but not that of the scenarios, which count topics and replicas.
const fn is_planned(plan: &Plan) -> bool {
    matches!(plan.seed % 4, 0 | 3)
}

/// Writes both copies until they are promoted, or the workload stops. Only one process `promotes`.
pub(crate) async fn write(client: Client, name: String, promotes: bool, shared: Shared) {
    if is_planned(&shared.plan) {
        let [plain, compacted] = [0, 1].map(|number| SimulatedCopy {
            number,
            client: &client,
            shared: &shared,
        });
        tokio::join!(plain.work(&name, promotes), compacted.work(&name, promotes));
    }
}

/// Y1 to Y3: promotes the copies if that is still to do, and compares them with their source.
pub(crate) async fn check(client: Client, shared: Shared) {
    for number in (0..2).filter(|_| is_planned(&shared.plan)) {
        let copy = SimulatedCopy {
            number,
            client: &client,
            shared: &shared,
        };
        while let Err(error) = copy.compare().await {
            trace::log(
                "checker",
                &format!("{} cannot be compared: {error}", copy.name()),
            );
            tokio::time::sleep(PAUSE).await;
        }
    }
}

impl SimulatedCopy<'_> {
    const fn name(&self) -> &'static str {
        NAMES[self.number]
    }

    const fn is_compacted(&self) -> bool {
        self.number == 1
    }

    /// The offsets of a batch of the source.
    fn offsets(&self, batch: u64) -> Range<u64> {
        let one_in = if self.is_compacted() { 3 } else { 200 };
        let has_gap =
            batch == 0 || split_mix(self.shared.plan.seed ^ (batch << 20)).is_multiple_of(one_in);
        batch * STRIDE + u64::from(has_gap)..(batch + 1) * STRIDE
    }

    fn time(&self, offset: u64) -> HybridTime {
        let an_hour_ago = || {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
            u64::try_from(now.as_micros()).unwrap() - 3_600_000_000
        };
        let began = *self
            .shared
            .restored
            .lock()
            .began_us
            .get_or_insert_with(an_hour_ago);
        HybridTime::from_parts(began + offset / STRIDE, 0)
    }

    fn batch(&self, number: u64) -> RecordBatch {
        let (offsets, mut builder) = (self.offsets(number), BatchBuilder::new(256));
        for offset in offsets.clone() {
            let (key, value) = (key_at(offset), value_at(offset));
            let (key, value) = (Some(key.as_bytes()), Some(value.as_bytes()));
            let record = RecordDraft {
                key,
                value,
                headers: &[],
                timestamp_us: 1,
                id: Some(id_at(offset)),
            };
            builder.push(&record).unwrap();
        }
        let identity = BatchIdentity {
            producer_id: ProducerId::new(1),
            ..BatchIdentity::default()
        };
        builder.finish(identity).stamp(Stamp {
            base_offset: Offset::new(offsets.start),
            term: Term::new(1),
            append_time: self.time(offsets.start),
            group: GroupId::new(1),
        })
    }

    fn violated(&self, what: &str) {
        self.shared
            .violated(format!("{what} in the copy {}", self.name()));
    }

    /// Finds the copy, or creates it with its group.
    async fn open(&self) -> quorate::Result<(TopicId, StoredPartition)> {
        let copies = self.client.copies();
        let known = copies
            .list()
            .await?
            .into_iter()
            .find(|copy| copy.name == self.name());
        let id = match known {
            Some(copy) => copy.id,
            None => {
                let group = GroupDefinition {
                    name: GROUP.to_owned(),
                    created_us: 1,
                    ..GroupDefinition::default()
                };
                copies.restore_group(&group, false).await?;
                let settings = TopicSettings {
                    storage: [StorageMode::FILE, StorageMode::COMPACTED][self.number],
                    dedup_window_ms: 864_000_000,
                    ..TopicSettings::default()
                };
                let replicas = self.shared.plan.replicas;
                let source = TopicDefinition {
                    name: String::new(),
                    id: TopicId::new(1),
                    partitions: 1,
                    replicas,
                    settings,
                };
                copies.create(self.name(), &source).await?.id
            }
        };
        Ok((id, copies.partition(self.name(), id, 0)))
    }

    async fn work(&self, name: &str, promotes: bool) {
        let mut random = Random::new(self.shared.plan.seed, &format!("{name} {}", self.name()));
        // The end at which the copy is promoted.
        let last = 1_200 + split_mix(self.shared.plan.seed) % 4_000;
        while !self.shared.stopped() {
            let is_promoted = self.shared.restored.lock().promoted_at[self.number].is_some();
            let is_due = promotes && self.shared.restored.lock().flushed[self.number] >= last;
            let done = match (is_promoted, is_due) {
                (true, _) if !promotes => return,
                (true, _) => self.publish().await,
                (false, true) => self.promote().await.map(drop),
                (false, false) => self.append(&mut random).await,
            };
            if let Err(error) = done {
                trace::log("copy", &format!("{}: {error}", self.name()));
                if matches!(
                    error.kind(),
                    ErrorKind::InvalidArgument | ErrorKind::ReadOnlyTopic
                ) && !error.to_string().contains("replicas")
                {
                    self.violated(&format!("Y1 a valid write is refused ({error})"));
                    return;
                }
            }
            self.shared
                .pause(Duration::from_millis(random.within(200..1_500)))
                .await;
        }
    }

    /// Appends some batches and a position.
    async fn append(&self, random: &mut Random) -> quorate::Result<()> {
        let confirmed = self.shared.restored.lock().flushed[self.number];
        let mut writer = self.open().await?.1.writer().await?;
        if writer.end().get() < confirmed {
            self.violated(&format!(
                "Y1 the end {} is below the flushed {confirmed}",
                writer.end()
            ));
        }
        for _ in 0..random.within(1..40) {
            let batch = self.batch(writer.end().get() / STRIDE);
            if batch.base_offset() > writer.end() && !self.is_compacted() {
                writer.delete_below(batch.base_offset()).await?;
            }
            writer.append(&batch).await?;
        }
        writer
            .set_position(GROUP, Some(&position_at(writer.end())))
            .await?;
        writer.flush().await?;
        let flushed = &mut self.shared.restored.lock().flushed[self.number];
        *flushed = writer.end().get().max(*flushed);
        Ok(())
    }

    async fn promote(&self) -> quorate::Result<u64> {
        let (id, _) = self.open().await?;
        let end = self.client.copies().promote(self.name(), id).await?[0].get();
        let before = *self.shared.restored.lock().promoted_at[self.number].get_or_insert(end);
        if before != end {
            self.violated(&format!("Y3 promotions at {before} and {end}"));
        }
        Ok(end)
    }

    async fn publish(&self) -> quorate::Result<()> {
        let publish = self.client.publish(self.name(), Message::new(OWN).key(OWN));
        publish
            .timeout(self.shared.plan.delivery_timeout)
            .await
            .map(drop)
    }

    async fn compare(&self) -> quorate::Result<()> {
        let end = self.promote().await?;
        let flushed = self.shared.restored.lock().flushed[self.number];
        let (_, partition) = self.open().await?;
        let state = partition.state_with_positions().await?;
        let position = state.positions.get(GROUP);
        let reach = position.map_or(Offset::ZERO, GroupPosition::reach);
        let is_whole = position.map_or(flushed == 0, |position| *position == position_at(reach));
        if end < flushed || reach.get() > end || !is_whole {
            self.violated(&format!(
                "Y1 the end {end} and {position:?}, after {flushed} was flushed"
            ));
        }
        let found = self.read(&partition, state.end, end).await?;
        let all = (0..end.div_ceil(STRIDE)).map(|batch| self.offsets(batch));
        let start = all
            .clone()
            .rfind(|offsets| offsets.start % STRIDE > 0 && offsets.start <= end);
        let start = start
            .filter(|_| !self.is_compacted())
            .map_or(0, |offsets| offsets.start);
        let source: Vec<_> = all
            .flatten()
            .filter(|offset| (start..end).contains(offset))
            .collect();
        let newest = |offsets: &[u64]| {
            offsets
                .iter()
                .map(|at| (key_at(*at), *at))
                .collect::<BTreeMap<_, _>>()
        };
        let is_equal = if self.is_compacted() {
            newest(&found) == newest(&source)
                && found.iter().all(|at| source.binary_search(at).is_ok())
        } else {
            found == source && state.log_start.get() == start
        };
        if !is_equal {
            let (found, log_start) = (found.len(), state.log_start);
            self.violated(&format!(
                "Y1 {found} records from {log_start}, not those of {start}..{end}"
            ));
        }
        for offset in source.first().into_iter().chain(source.last()) {
            let again = Message::new(value_at(*offset))
                .key(key_at(*offset))
                .id(id_at(*offset));
            let receipt = self.client.publish(self.name(), again).await?;
            if !receipt.duplicate || receipt.offset != Some(Offset::new(*offset)) {
                self.violated(&format!(
                    "Y3 the message of offset {offset} gets {receipt:?}"
                ));
            }
        }
        trace::log(
            "checker",
            &format!(
                "{} has {start}..{end}, and ends at {}",
                self.name(),
                state.end
            ),
        );
        Ok(())
    }

    /// The offsets of the copied records. Each record must be that of the source below
    /// `promoted_at`, and a published one from there on.
    async fn read(
        &self,
        partition: &StoredPartition,
        end: Offset,
        promoted_at: u64,
    ) -> quorate::Result<Vec<u64>> {
        let (mut next, mut found) = (Offset::ZERO, Vec::new());
        while next < end {
            let page = partition.read(next, end, 200_000).await?;
            next = page.next;
            for batch in page.batches {
                let (payload, mut ids) = (batch.payload(), batch.message_ids());
                let all = records(&payload, batch.record_count(), batch.base_timestamp_us());
                for (offset, record) in (batch.base_offset().get()..).zip(all) {
                    let (value, id) = (record.unwrap().value.unwrap(), ids.next());
                    let is_right = if offset < promoted_at {
                        (value, id, batch.append_time())
                            == (
                                value_at(offset).as_bytes(),
                                Some(id_at(offset)),
                                self.time(offset),
                            )
                    } else {
                        value == OWN.as_bytes()
                    };
                    if !is_right {
                        self.violated(&format!(
                            "Y2 a foreign record at {offset}, with the promotion at {promoted_at},"
                        ));
                        return Ok(found);
                    }
                    found.extend((offset < promoted_at).then_some(offset));
                }
            }
        }
        Ok(found)
    }
}

fn key_at(offset: u64) -> String {
    (offset % KEYS).to_string()
}

fn value_at(offset: u64) -> String {
    format!("{offset:VALUE_BYTES$}")
}

fn id_at(offset: u64) -> MessageId {
    MessageId::new(u128::from(offset) + 1)
}

/// The position of the group when the source ends here, behind at least one batch.
fn position_at(end: Offset) -> GroupPosition {
    let before = |count| Offset::new(end.get().saturating_sub(count));
    let (open, parked) = ([(before(2), before(1))], [(before(3), before(2))]);
    GroupPosition::new(end, open.into_iter(), parked.into_iter(), empty(), empty())
}
