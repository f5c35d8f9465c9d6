//! The requests that commit the answers for one partition, and the callers that wait for them.

use quorate_protocol::{Bounded, ErrorCode, Offset, RangeSet, Settle, offset_ranges, offset_runs};
use tokio::sync::oneshot;

use crate::error::Result;
use crate::group::progress::{PartitionProgress, Unconfirmed};

/// Failed records in one request.
const FAILED_MAX: usize = 128;
/// The maximum number of offset ranges in one request. With the failures, the longest ones fit a
/// frame.
const RUNS_MAX: usize = 2_048;
/// The maximum number of ranges of returned records in one request.
const RETURNED_MAX: usize = 1_024;

impl PartitionProgress {
    /// Counts what was sent and not confirmed as not sent.
    pub(super) fn take_back(&mut self) {
        if let Some(Unconfirmed {
            settled, failed, ..
        }) = self.sent.take()
        {
            self.settled.extend(settled);
            let later = std::mem::replace(&mut self.failed, failed);
            self.failed.extend(later);
        }
    }

    /// Resolves the returned channel once a broker has confirmed the answer for a record. That is
    /// sent also without a commit.
    pub(in crate::group) fn wait_for(&mut self, offset: Offset) -> oneshot::Receiver<Result<()>> {
        let staged = self
            .staged
            .iter_mut()
            .flat_map(|set| set.remove(offset, offset.next()));
        self.settled.extend(staged.collect());
        let (confirmed, waiting) = oneshot::channel();
        self.waiting.push((offset, confirmed));
        waiting
    }

    pub(in crate::group) fn is_waited_for(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(in crate::group) fn has_unsent_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Whether records wait to be returned to the broker.
    pub(in crate::group) fn has_returned(&self) -> bool {
        self.leases
            .as_ref()
            .is_some_and(|leases| !leases.returned.is_empty())
    }

    /// Whether answers or returned records wait for a request to the assignment's broker.
    pub(in crate::group) fn has_unsent(&self) -> bool {
        self.number.is_some()
            && (!self.settled.is_empty() || !self.failed.is_empty() || self.has_returned())
    }

    /// Whether everything that is to be sent is confirmed.
    pub(in crate::group) fn is_confirmed(&self) -> bool {
        self.settled.is_empty() && self.failed.is_empty() && self.sent.is_none()
    }

    /// Whether the application has given answers that no broker has confirmed.
    pub(in crate::group) fn has_unstored_answers(&self) -> bool {
        let has_answers = |sent: &Unconfirmed| !sent.settled.is_empty() || !sent.failed.is_empty();
        !self.settled.is_empty()
            || !self.failed.is_empty()
            || self.sent.as_ref().is_some_and(has_answers)
            || self.staged.as_ref().is_some_and(|set| !set.is_empty())
            || self.delivered.values().any(|held| held.is_dead_lettering)
    }

    /// The next request to the broker, if there is anything to send and no other request is
    /// outstanding. `release`: the member releases the partition as soon as none of its records is
    /// in flight.
    pub(in crate::group) fn next_request(&mut self, request: u64, release: bool) -> Option<Settle> {
        let number = self.number?;
        let release = release && self.delivered.is_empty();
        if self.failed.is_empty() && self.leases.as_ref().is_some_and(|leases| leases.claim_due) {
            return None;
        }
        let returned = self.leases.as_ref().map(|leases| &leases.returned);
        let first = returned.and_then(RangeSet::first);
        let idle = self.settled.is_empty() && self.failed.is_empty() && first.is_none();
        if self.sent.is_some() || (idle && !release) {
            return None;
        }
        let from = [self.settled.first(), first].into_iter().flatten().min();
        let from = from.unwrap_or(Offset::ZERO);
        let returned = self
            .leases
            .as_mut()
            .map(|leases| take_runs(&mut leases.returned, from, RETURNED_MAX));
        let runs = take_runs(&mut self.settled, from, RUNS_MAX);
        let rest = self.failed.split_off(self.failed.len().min(FAILED_MAX));
        let failed = std::mem::replace(&mut self.failed, rest);
        let release = release && self.settled.is_empty() && self.failed.is_empty();
        self.sent = Some(Unconfirmed {
            request,
            settled: offset_ranges(from, &runs).collect(),
            failed: failed.clone(),
            release,
        });
        Some(Settle {
            request,
            assignment: number,
            from,
            settled: Bounded::clipped(runs),
            failed: Bounded::clipped(failed),
            returned: Bounded::clipped(returned.unwrap_or_default()),
            release,
        })
    }

    /// Whether a request is this partition's, and has no answer yet.
    pub(in crate::group) fn has_sent(&self, request: u64) -> bool {
        self.sent
            .as_ref()
            .is_some_and(|sent| sent.request == request)
    }

    /// Takes the broker's answer to a request. Returns whether the partition is released.
    pub(in crate::group) fn answered(&mut self, request: u64, code: ErrorCode) -> bool {
        if self.has_sent(request) && !code.is_ok() {
            self.take_back();
        }
        let Some(sent) = self.sent.take_if(|sent| sent.request == request) else {
            return false;
        };
        if self.leases.is_none() {
            self.confirmed.extend(sent.settled);
            for parked in sent.failed.iter().filter(|failed| failed.aside) {
                self.parked.remove(parked.offset, parked.offset.next());
                self.confirmed.insert(parked.offset, parked.offset.next());
            }
        }
        let waiting = std::mem::take(&mut self.waiting);
        let (waiting, done) = waiting
            .into_iter()
            .partition(|(offset, _)| self.is_unsent(*offset));
        self.waiting = waiting;
        for (_, confirmed) in done {
            // The caller may have stopped waiting.
            let _ = confirmed.send(Ok(()));
        }
        sent.release
    }

    /// Whether the answer for a record is still to be sent.
    fn is_unsent(&self, offset: Offset) -> bool {
        self.settled.contains(offset)
            || self
                .delivered
                .get(&offset)
                .is_some_and(|held| held.is_dead_lettering)
            || self.failed.iter().any(|failed| failed.offset == offset)
    }

    /// Commits the staged answers.
    pub(in crate::group) fn commit(&mut self) {
        if let Some(staged) = &mut self.staged {
            self.settled.extend(std::mem::take(staged));
        }
    }

    /// Offsets to wait for: once their answers are confirmed, so are all committed answers.
    pub(in crate::group) fn last_answers(&self) -> Vec<Offset> {
        let sent = self.sent.as_ref();
        let sets = [Some(&self.settled), sent.map(|sent| &sent.settled)];
        let ranges = sets
            .into_iter()
            .flatten()
            .filter_map(|set| set.iter().last());
        let done = ranges.map(|(_, end)| Offset::new(end.get().saturating_sub(1)));
        let failed = [self.failed.last(), sent.and_then(|sent| sent.failed.last())];
        let failed = failed.into_iter().flatten().map(|failed| failed.offset);
        let copied = self
            .delivered
            .iter()
            .filter(|(_, held)| held.is_dead_lettering);
        done.chain(failed)
            .chain(copied.map(|(offset, _)| *offset))
            .collect()
    }
}

/// Takes the first ranges of a set, as pairs counted from `from`.
fn take_runs(set: &mut RangeSet, from: Offset, max: usize) -> Vec<(u32, u32)> {
    let runs = offset_runs(from, set.iter(), max);
    if let Some((_, end)) = offset_ranges(from, &runs).last() {
        set.remove(from, end);
    }
    runs
}
