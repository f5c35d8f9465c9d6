//! The consumer groups that one WebSocket has joined: sends their records, and settles them as the
//! client requests.
//!
//! Memory is bounded: a group sends no further record while the client has too many unsettled ones.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use quorate::{Error, ErrorCode, Group, GroupRecord};
use quorate_net::memory::{MemoryAccount, MemoryPermit, Purpose};

use crate::live::frame;
use crate::live::frame::Opcode;
use crate::live::reply_writer::ReplyWriter;
use crate::live::request::{GroupDelivery, Join};
use crate::memory::{CONSUMER_BYTES, record_bytes};
use crate::problem::Problem;
use crate::request::settlement::Settle;

/// The maximum number of consumer groups that one WebSocket may join.
const GROUPS_MAX: usize = 16;
/// Bytes of one group's records that may be unsettled.
const UNSETTLED_BYTES_MAX: usize = 4 << 20;
/// The same while more than half of the memory for connections is in use.
const UNSETTLED_BYTES_MIN: usize = 64 << 10;

/// Resolves once a majority of brokers has stored that a record is done.
pub(super) type StoredAck = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// One joined group.
#[derive(Debug)]
struct JoinedGroup {
    /// Dropped before the records, which then do not count as failed.
    group: Group,
    /// The names and patterns of its topics.
    topics: Vec<String>,
    delivery: GroupDelivery,
    /// The unsettled records, by the number in their receipt.
    records: BTreeMap<u64, GroupRecord>,
    bytes: usize,
    /// Counts the member and its unsettled records.
    permit: MemoryPermit,
    ended: bool,
    /// The client takes no further record.
    is_stopped: bool,
}

impl JoinedGroup {
    fn count_records(&mut self) {
        self.permit.resize(CONSUMER_BYTES + self.bytes as u64);
    }

    fn unsettled_bytes_max(account: &MemoryAccount) -> usize {
        if account.room(Purpose::Connections) < account.used(Purpose::Connections) {
            UNSETTLED_BYTES_MIN
        } else {
            UNSETTLED_BYTES_MAX
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<GroupRecord, Error>>> {
        // Both futures are cancel-safe.
        if self.delivery.one_per_partition {
            pin!(self.group.next_independent()).poll(cx)
        } else {
            pin!(self.group.next()).poll(cx)
        }
    }
}

/// All groups that a WebSocket has joined.
#[derive(Debug)]
pub(super) struct JoinedGroups {
    all: Vec<JoinedGroup>,
    last_receipt: u64,
    account: MemoryAccount,
    replies: ReplyWriter,
}

impl JoinedGroups {
    pub(super) const fn new(replies: ReplyWriter, account: MemoryAccount) -> Self {
        Self {
            all: Vec::new(),
            last_receipt: 0,
            account,
            replies,
        }
    }

    /// Checks whether the WebSocket may join this group.
    pub(super) fn check_new(&self, group: &str) -> Result<(), Problem> {
        if self.all.iter().any(|joined| joined.group.name() == group) {
            let detail = format!("this connection is already a member of `{group}`");
            return Err(Problem::of(ErrorCode::PRECONDITION_FAILED, detail));
        }
        if self.all.len() >= GROUPS_MAX {
            let detail = format!("a connection may join at most {GROUPS_MAX} groups");
            return Err(Problem::of(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        Ok(())
    }

    pub(super) fn add(&mut self, group: Group, request: Join, permit: MemoryPermit) {
        self.all.push(JoinedGroup {
            group,
            topics: request.topics,
            delivery: request.delivery,
            records: BTreeMap::new(),
            bytes: 0,
            permit,
            ended: false,
            is_stopped: false,
        });
    }

    /// The names and patterns of all topics.
    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        self.all.iter().flat_map(|joined| &joined.topics)
    }

    /// Leaves a group. Other members get its partitions, and its unsettled records.
    pub(super) fn leave(&mut self, group: &str) -> Result<(), Problem> {
        let mut all = self.all.iter();
        let at = all.position(|joined| joined.group.name() == group);
        self.all.remove(at.ok_or_else(|| no_member(group))?);
        Ok(())
    }

    /// Sends no further record of a group, and gives these back without counting an attempt. The
    /// others can still be settled. Has no effect unless all receipts are valid.
    pub(super) fn stop(&mut self, group: &str, requeue: &[String]) -> Result<(), Problem> {
        self.check_receipts(requeue.iter().map(String::as_str))?;
        let mut all = self.all.iter_mut();
        let joined = all.find(|joined| joined.group.name() == group);
        joined.ok_or_else(|| no_member(group))?.is_stopped = true;
        for record in requeue.iter().filter_map(|receipt| self.take(receipt)) {
            record.requeue();
        }
        Ok(())
    }

    /// Leaves all groups.
    pub(super) fn clear(&mut self) {
        self.all = Vec::new();
    }

    /// Leaves all groups as if the member had crashed.
    pub(super) fn abort(&mut self) {
        for joined in std::mem::take(&mut self.all) {
            joined.group.abort();
        }
    }

    /// Sends available records of all groups in turn, until `out` has `bytes_max` bytes.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, out: &mut Vec<u8>, bytes_max: usize) {
        for joined in self.all.iter_mut().filter(|joined| !joined.is_stopped) {
            let unsettled_max = JoinedGroup::unsettled_bytes_max(&self.account);
            while out.len() < bytes_max && joined.bytes < unsettled_max {
                match joined.poll_next(cx) {
                    Poll::Ready(Some(Ok(record))) => {
                        self.last_receipt += 1;
                        write_event(out, joined, &record, self.last_receipt);
                        joined.bytes += record_bytes(&record);
                        joined.records.insert(self.last_receipt, record);
                    }
                    Poll::Ready(Some(Err(error))) => {
                        let group = joined.group.name();
                        match error.gap() {
                            Some(gap) => self.replies.group_gap(out, group, gap),
                            None => self.replies.group_error(out, group, &Problem::from(error)),
                        }
                    }
                    Poll::Ready(None) => {
                        joined.ended = true;
                        break;
                    }
                    Poll::Pending => break,
                }
            }
        }
        self.all.iter_mut().for_each(JoinedGroup::count_records);
        self.all.retain(|joined| !joined.ended);
        if out.len() >= bytes_max && !self.all.is_empty() {
            // Another group is first the next time.
            self.all.rotate_left(1);
        }
    }

    /// Checks that each receipt belongs to another unsettled record.
    fn check_receipts<'a>(&self, given: impl Iterator<Item = &'a str>) -> Result<(), Problem> {
        let mut receipts = BTreeSet::new();
        for receipt in given {
            let number = receipt.parse::<u64>().ok();
            let waits = |number: &u64| self.all.iter().any(|all| all.records.contains_key(number));
            if !number
                .filter(waits)
                .is_some_and(|number| receipts.insert(number))
            {
                let detail = format!(
                    "no record waits for an answer with the receipt `{receipt:.32}`: it was answered before, or \
                     belongs to another connection"
                );
                return Err(Problem::of(ErrorCode::PRECONDITION_FAILED, detail));
            }
        }
        Ok(())
    }

    /// Settles records. Has no effect unless all receipts are valid.
    pub(super) fn settle(&mut self, settle: &Settle) -> Result<Vec<StoredAck>, Problem> {
        self.check_receipts(settle.receipts())?;
        for receipt in &settle.extend {
            if let Some(record) = self.record(receipt)
                && !record.extend()
            {
                let detail = format!("another member has the record with the receipt `{receipt}`");
                return Err(Problem::of(ErrorCode::STALE_GENERATION, detail));
            }
        }
        let mut stored: Vec<StoredAck> = Vec::new();
        for receipt in &settle.ack {
            if let Some(record) = self.take(receipt) {
                stored.push(Box::pin(record.ack_wait()));
            }
        }
        for nack in &settle.nack {
            if let Some(record) = self.take(&nack.receipt) {
                record.nack_because(nack.reason(), nack.delay());
            }
        }
        for reject in &settle.reject {
            if let Some(record) = self.take(&reject.receipt) {
                record.reject(reject.reason());
            }
        }
        Ok(stored)
    }

    fn record(&self, receipt: &str) -> Option<&GroupRecord> {
        let number = receipt.parse().ok()?;
        let mut all = self.all.iter();
        all.find_map(|joined| joined.records.get(&number))
    }

    fn take(&mut self, receipt: &str) -> Option<GroupRecord> {
        let number = receipt.parse().ok()?;
        let mut all = self.all.iter_mut();
        let joined = all.find(|joined| joined.records.contains_key(&number))?;
        let record = joined.records.remove(&number)?;
        joined.bytes = joined.bytes.saturating_sub(record_bytes(&record));
        Some(record)
    }

    /// Notifies all members that the broker is shutting down.
    pub(super) fn notify_shutdown(&self, out: &mut Vec<u8>) {
        for joined in &self.all {
            self.replies.group_draining(out, joined.group.name());
        }
    }
}

fn no_member(group: &str) -> Problem {
    Problem::not_found(format!("this connection is no member of `{group}`"))
}

/// Writes a record as an event, with the receipt by which the client settles it.
fn write_event(out: &mut Vec<u8>, joined: &JoinedGroup, record: &GroupRecord, receipt: u64) {
    let mut event = joined.delivery.format.encode(record);
    // Names of groups need no escaping.
    let group = joined.group.name();
    let attempt = record.attempt();
    let id = record.derived_id(0);
    let result_id = record.result_id(0);
    let topic_id = record.place().topic_id;
    let end = format!(
        ",\"group\":\"{group}\",\"attempt\":{attempt},\"derived_id\":\"{id}\",\"result_id\":\"{result_id}\",\"topic_id\":\"{topic_id}\",\"receipt\":\"{receipt}\"}}"
    );
    event.extend_from_slice(end.as_bytes());
    frame::begin(out, Opcode::Text, event.len());
    out.extend_from_slice(&event);
}
