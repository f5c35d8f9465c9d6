//! The consumer groups that one WebSocket has joined: sends their records, and settles them as the
//! client requests.
//!
//! Memory is bounded: a group sends no further record while the client has too many unsettled ones.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::{Client, Error, ErrorCode, Group, GroupRecord, LoanReceipt};
use quorate_net::memory::{MemoryAccount, MemoryPermit, Purpose};
use quorate_protocol::{MemberWorker, RemoteWorker};
use tokio::time::timeout;

use crate::live::frame;
use crate::live::frame::Opcode;
use crate::live::reply_writer::ReplyWriter;
use crate::live::request::{GroupDelivery, Join, RequestId};
use crate::live::sent_record::{AnswerSender, SentRecord, SentRecords, StoredAnswer};
use crate::live::socket_worker::SocketWorker;
use crate::live::worker_window::PREFETCH_MAX;
use crate::memory::{CONSUMER_BYTES, record_bytes};
use crate::problem::Problem;
use crate::request::settlement::Settle;

/// The maximum number of consumer groups that one WebSocket may join.
const GROUPS_MAX: usize = 16;
/// Bytes of one group's records that may be unsettled.
const UNSETTLED_BYTES_MAX: usize = 4 << 20;
/// Replaces `UNSETTLED_BYTES_MAX` while more than half of the memory for connections is in use.
const UNSETTLED_BYTES_MIN: usize = 64 << 10;

/// The memory for the receipt of a job from an earlier connection.
const RESUMED_BYTES: usize = 1 << 10;

/// How long a join waits to learn whether its group exists. The leases of its jobs run meanwhile.
const EXISTENCE_CHECK_MAX: Duration = Duration::from_secs(2);

/// One joined group.
#[derive(Debug)]
pub(super) struct JoinedGroup {
    /// Dropped before the member, which then gives the unsent jobs back.
    worker: SocketWorker,
    /// Dropped before the records, which then do not count as failed.
    pub(super) group: Group,
    /// The names and patterns of its topics.
    topics: Vec<String>,
    delivery: GroupDelivery,
    records: SentRecords,
    answers: AnswerSender,
    bytes: usize,
    /// Counts the member and its unsettled records.
    permit: MemoryPermit,
    ended: bool,
    /// The client takes no further record.
    is_stopped: bool,
}

impl JoinedGroup {
    pub(super) async fn join(
        client: &Client,
        request: Join,
        worker: RemoteWorker,
        permit: MemoryPermit,
    ) -> Result<Self, Problem> {
        let resumes = request.resume.is_some();
        let worker = MemberWorker { worker, resumes };
        let mut joining = client
            .group(&request.group)
            .topics(&request.topics)
            .in_flight_max(request.max + PREFETCH_MAX)
            .forwarding()
            .stores_leases(true)
            .worker(Some(worker.clone()));
        if let Some(held) = &request.resume {
            joining = joining.resumes(request.previous, held);
        }
        if let Some(from) = request.from {
            joining = joining.from(from);
        }
        if let Some(limit) = request.handle_timeout {
            joining = joining.handle_timeout(limit);
        }

        if !request.creates {
            require_group(&request.group, Box::pin(joining.check_exists())).await?;
        }
        let group = joining.await?;

        let resumed = request.resume.iter().flatten().map(|receipt| {
            let job = SentRecord {
                lease: Some(*receipt),
                bytes: RESUMED_BYTES,
                ..SentRecord::default()
            };
            (receipt.to_string(), job)
        });
        let records: SentRecords = resumed.collect();

        let answers = AnswerSender::new();
        let worker = SocketWorker::new(&group, worker, &request, answers.clone());
        if !records.is_empty() {
            worker.resume(&group, &records).await;
        }

        Ok(Self {
            worker,
            group,
            topics: request.topics,
            delivery: request.delivery,
            bytes: records.len() * RESUMED_BYTES,
            records,
            answers,
            permit,
            ended: false,
            is_stopped: false,
        })
    }

    /// Answers the join.
    pub(super) fn confirm(
        &self,
        replies: ReplyWriter,
        out: &mut Vec<u8>,
        id: &RequestId,
        warnings: Vec<String>,
    ) {
        replies.joined(out, id, &self.group, warnings, self.worker.lease_time());
    }

    /// Leaves the group, and gives back the jobs that would otherwise outlive the connection.
    fn leave(mut self) {
        for (_, job) in self.records.extract_if(.., |_, job| job.lease.is_some()) {
            job.requeue();
        }
    }

    fn stop(&mut self) {
        self.is_stopped = true;
        self.worker.stop(&self.group);
    }

    fn unsettled_bytes(&self) -> usize {
        self.bytes + self.worker.unsent.count().bytes
    }

    fn count_records(&mut self) {
        self.permit
            .resize(CONSUMER_BYTES + self.unsettled_bytes() as u64);
    }

    fn send(
        &mut self,
        out: &mut Vec<u8>,
        record: GroupRecord,
        lease: Option<LoanReceipt>,
        last_receipt: &mut u64,
    ) {
        // Only a worker that resumes needs a receipt that is valid on other connections.
        *last_receipt += 1;
        let receipt = match lease.filter(|_| self.worker.resumes) {
            Some(lease) => lease.to_string(),
            None => last_receipt.to_string(),
        };
        write_event(out, self, &record, &receipt);

        let bytes = record_bytes(&record);
        self.bytes += bytes;
        self.records.insert(
            receipt,
            SentRecord {
                turn: Some(((record.place().topic_id, record.partition), *last_receipt)),
                record: Some(record),
                lease,
                is_lost: false,
                extended_at: self.worker.now(),
                bytes,
            },
        );
    }

    /// Sends a record that the member has delivered, or first lets it wait for its lease.
    fn take(&mut self, out: &mut Vec<u8>, record: GroupRecord, last_receipt: &mut u64) {
        if self.worker.has_leases {
            self.worker.unsent.push(record);
        } else if self.worker.has_free_slot(&self.records) {
            self.send(out, record, None, last_receipt);
        } else {
            // The member has lost records since it was limited. They keep their slots.
            record.requeue();
            self.worker.limit_member(&self.group, &self.records);
        }
    }

    /// Stores the leases of the worker's jobs, and sends those for which it has slots.
    fn send_leased(
        &mut self,
        cx: &mut Context<'_>,
        out: &mut Vec<u8>,
        bytes_max: usize,
        last_receipt: &mut u64,
    ) -> Result<(), Error> {
        let jobs_before = self.jobs();
        let sent_before = self.records.len();
        self.worker.poll_store(cx, &self.group)?;

        while out.len() < bytes_max
            && let Some((record, lease)) = self.worker.next_job(&self.records)
        {
            self.send(out, record, Some(lease), last_receipt);
        }

        if self.jobs() < jobs_before || self.records.len() > sent_before {
            // Jobs without a lease have left room for others, or further leases may be due.
            cx.waker().wake_by_ref();
        }
        Ok(())
    }

    /// Restarts the time limit of a record. Returns whether the worker has it in this group.
    fn extend(&mut self, receipt: &str) -> bool {
        let Some(job) = self.records.get_mut(receipt) else {
            return false;
        };

        if self.worker.is_overdue(job) {
            return false;
        }
        job.extended_at = self.worker.now();
        job.extend()
    }

    /// With `requeue_later`: the records that were sent after one of these from its partition.
    fn sent_after(&self, receipts: &[&str]) -> Vec<String> {
        if !self.delivery.requeues_later || self.worker.has_leases || receipts.is_empty() {
            return Vec::new();
        }

        let mut first = BTreeMap::new();
        let turns = receipts
            .iter()
            .filter_map(|one| self.records.get(*one)?.turn);
        for (partition, number) in turns {
            let least: &mut u64 = first.entry(partition).or_insert(number);
            *least = number.min(*least);
        }

        let is_later = |(partition, number)| first.get(&partition).is_some_and(|at| number > *at);
        let records = self.records.iter();
        let later = records.filter(|(_, record)| record.turn.is_some_and(is_later));
        later.map(|(receipt, _)| receipt.clone()).collect()
    }

    fn jobs(&self) -> usize {
        self.records.len() + self.worker.unsent.count().jobs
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

    pub(super) fn add(&mut self, joined: JoinedGroup) {
        self.all.push(joined);
    }

    /// The names and patterns of all topics.
    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        self.all.iter().flat_map(|joined| &joined.topics)
    }

    /// Leaves a group. Other members get its partitions, and its unsettled records.
    pub(super) fn leave(&mut self, group: &str) -> Result<(), Problem> {
        let mut all = self.all.iter();
        let at = all.position(|joined| joined.group.name() == group);
        self.all.remove(at.ok_or_else(|| no_member(group))?).leave();
        Ok(())
    }

    /// Sends no further record of a group, and gives these back without counting an attempt. The
    /// others can still be settled. Has no effect unless all receipts are valid.
    pub(super) fn stop(&mut self, group: &str, requeue: &[String]) -> Result<(), Problem> {
        self.check_receipts(requeue.iter().map(String::as_str))?;
        let mut all = self.all.iter_mut();
        let joined = all.find(|joined| joined.group.name() == group);
        joined.ok_or_else(|| no_member(group))?.stop();

        self.requeue(requeue);
        Ok(())
    }

    /// Sends no further record of any group.
    pub(super) fn stop_all(&mut self) {
        self.all.iter_mut().for_each(JoinedGroup::stop);
    }

    pub(super) fn sends_unleased_ahead(&self) -> bool {
        let mut workers = self.all.iter().map(|joined| &joined.worker);
        workers.any(SocketWorker::gets_unleased_ahead)
    }

    pub(super) fn has_unleased_records(&self) -> bool {
        let mut all = self.all.iter();
        all.any(|joined| !joined.worker.has_leases && !joined.records.is_empty())
    }

    fn requeue(&mut self, receipts: &[String]) {
        for receipt in receipts {
            if let Some((record, _)) = self.take(receipt) {
                record.requeue();
            }
        }
    }

    /// Leaves all groups, because the client wants that.
    pub(super) fn leave_all(&mut self) {
        self.all.drain(..).for_each(JoinedGroup::leave);
    }

    /// Leaves all groups. The jobs of a worker that resumes stay with it.
    pub(super) fn clear(&mut self) {
        self.all = Vec::new();
    }

    /// Leaves all groups as if the member had crashed.
    pub(super) fn abort(&mut self) {
        for joined in std::mem::take(&mut self.all) {
            drop(joined.worker);
            joined.group.abort();
        }
    }

    /// Sends available records of all groups in turn, until `out` has `bytes_max` bytes.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, out: &mut Vec<u8>, bytes_max: usize) {
        for joined in self.all.iter_mut().filter(|joined| !joined.is_stopped) {
            joined.worker.limit_member(&joined.group, &joined.records);

            let unsettled_max = JoinedGroup::unsettled_bytes_max(&self.account);
            while out.len() < bytes_max && joined.unsettled_bytes() < unsettled_max {
                match joined.poll_next(cx) {
                    Poll::Ready(Some(Ok(record))) => {
                        joined.take(out, record, &mut self.last_receipt)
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

            if !joined.ended
                && let Err(error) = joined.send_leased(cx, out, bytes_max, &mut self.last_receipt)
            {
                self.replies
                    .group_error(out, joined.group.name(), &Problem::from(error));
                joined.ended = true;
            }
        }

        self.all.iter_mut().for_each(JoinedGroup::count_records);
        self.all.retain(|joined| !joined.ended);
        if out.len() >= bytes_max && !self.all.is_empty() {
            // Another group is first the next time.
            self.all.rotate_left(1);
        }
    }

    /// Keeps the leases of the workers' jobs alive, and reports lost jobs and recalled partitions.
    /// None of that waits for a quota or for memory.
    pub(super) fn poll_leases(&mut self, cx: &mut Context<'_>, out: &mut Vec<u8>) {
        for joined in &mut self.all {
            let lost = joined
                .worker
                .poll_lost(cx, &joined.group, &mut joined.records);
            for receipt in lost.iter().filter(|_| joined.worker.resumes) {
                self.replies.job_lost(out, joined.group.name(), receipt);
            }
            for (topic, partition) in joined.worker.take_recalled(&joined.group) {
                let group = joined.group.name();
                self.replies.recalled(out, group, &topic, partition);
            }
        }
    }

    /// Checks that each receipt belongs to another unsettled record.
    fn check_receipts<'a>(&self, given: impl Iterator<Item = &'a str>) -> Result<(), Problem> {
        let mut receipts = BTreeSet::new();
        for receipt in given {
            if self.record(receipt).is_none() || !receipts.insert(receipt) {
                let detail = format!(
                    "no record waits for an answer with the receipt `{receipt:.32}`: it was answered before, or \
                     belongs to another connection"
                );
                return Err(Problem::of(ErrorCode::PRECONDITION_FAILED, detail));
            }
        }
        Ok(())
    }

    /// Restarts the time limits of all other records. Each loss has a message of its own.
    pub(super) fn extend_except(&mut self, receipts: Vec<String>) {
        let excepted = BTreeSet::from_iter(receipts);

        for joined in &mut self.all {
            let mut others: Vec<_> = joined.records.keys().cloned().collect();
            others.retain(|receipt| !excepted.contains(receipt));
            for receipt in others {
                joined.extend(&receipt);
            }
        }
    }

    /// Settles records. Has no effect unless all receipts are valid.
    pub(super) fn settle(
        &mut self,
        settle: &Settle,
        requeue: &[String],
    ) -> Result<Vec<StoredAnswer>, Problem> {
        self.check_receipts(settle.receipts().chain(requeue.iter().map(String::as_str)))?;

        // One record that is lost must not let the time of the others run out.
        let mut lost = None;
        for receipt in &settle.extend {
            if !self.all.iter_mut().any(|joined| joined.extend(receipt)) {
                lost = Some(receipt);
            }
        }
        if let Some(receipt) = lost {
            let detail = format!("another member has the record with the receipt `{receipt}`");
            return Err(Problem::of(ErrorCode::STALE_GENERATION, detail));
        }

        let nacked = settle.nack.iter().map(|nack| &nack.receipt);
        let returned: Vec<_> = nacked.chain(requeue).map(String::as_str).collect();
        let groups = self.all.iter();
        let later: Vec<_> = groups.flat_map(|one| one.sent_after(&returned)).collect();

        let mut stored = Vec::new();
        for receipt in &settle.ack {
            stored.extend(
                self.take_answered(receipt)
                    .map(|(record, joined)| record.ack(&joined.group, &joined.answers)),
            );
        }
        for nack in &settle.nack {
            stored.extend(
                self.take_answered(&nack.receipt)
                    .and_then(|(record, joined)| record.nack(&joined.group, &joined.answers, nack)),
            );
        }
        for reject in &settle.reject {
            stored.extend(
                self.take_answered(&reject.receipt)
                    .and_then(|(record, joined)| {
                        record.reject(&joined.group, &joined.answers, reject)
                    }),
            );
        }
        self.requeue(requeue);
        self.requeue(&later);
        Ok(stored)
    }

    fn record(&self, receipt: &str) -> Option<&SentRecord> {
        self.all
            .iter()
            .find_map(|joined| joined.records.get(receipt))
    }

    fn take(&mut self, receipt: &str) -> Option<(SentRecord, &mut JoinedGroup)> {
        self.all.iter_mut().find_map(|joined| {
            let record = joined.records.remove(receipt)?;
            joined.bytes -= record.bytes;
            Some((record, joined))
        })
    }

    /// Takes a record that the worker has handled, which counts for its rate.
    fn take_answered(&mut self, receipt: &str) -> Option<(SentRecord, &JoinedGroup)> {
        let (record, joined) = self.take(receipt)?;
        if let Some((partition, _)) = record.turn {
            joined.worker.window.note_answer(partition);
        }
        Some((record, joined))
    }

    /// Notifies all members that the broker is shutting down.
    pub(super) fn notify_shutdown(&self, out: &mut Vec<u8>) {
        for joined in &self.all {
            self.replies.group_draining(out, joined.group.name());
        }
    }
}

/// Fails unless `check` shows that a join would not create the group.
async fn require_group(
    group: &str,
    check: impl Future<Output = Result<(), Error>>,
) -> Result<(), Problem> {
    match timeout(EXISTENCE_CHECK_MAX, check).await {
        // Either the group exists and has other topics so far, or the join is denied too.
        Ok(Err(error)) if error.code() == ErrorCode::AUTHORIZATION_FAILED => Ok(()),
        Ok(checked) => Ok(checked?),
        Err(_) => Err(Problem::overloaded(format!(
            "no broker has said within {EXISTENCE_CHECK_MAX:?} whether the group `{group}` exists; join again"
        ))),
    }
}

fn no_member(group: &str) -> Problem {
    Problem::not_found(format!("this connection is no member of `{group}`"))
}

/// Writes a record as an event, with the receipt by which the client settles it.
fn write_event(out: &mut Vec<u8>, joined: &JoinedGroup, record: &GroupRecord, receipt: &str) {
    let mut event = joined.delivery.format.encode(record);
    // Names of groups need no escaping.
    let group = joined.group.name();
    let attempt = record.attempt();
    let id = record.derived_id(0);
    let result_id = record.result_id(0);
    let seed = serde_json::Value::from(record.identity());
    let topic_id = record.place().topic_id;
    let end = format!(
        ",\"group\":\"{group}\",\"attempt\":{attempt},\"derived_id\":\"{id}\",\"result_id\":\"{result_id}\",\"id_seed\":{seed},\"topic_id\":\"{topic_id}\",\"receipt\":\"{receipt}\"}}"
    );
    event.extend_from_slice(end.as_bytes());
    frame::begin(out, Opcode::Text, event.len());
    out.extend_from_slice(&event);
}
