//! Proposals and membership changes whose outcome is not known yet, in log order.

use std::collections::VecDeque;

use quorate_protocol::LogIndex;

use crate::quotas::AdmittedBatch;
use crate::replication::ticket::{GroupError, RequestPermits, Responder};

/// The open tickets of one replica.
#[derive(Debug)]
pub(super) struct Tickets<R> {
    /// The reply is known and is sent when the entry is committed.
    at_commit: VecDeque<(LogIndex, R, Responder<R>)>,
    /// The state machine gives the reply when it applies the entry.
    at_apply: VecDeque<(LogIndex, Responder<R>)>,
    /// Memory that proposals with an early reply hold until they are committed.
    early: VecDeque<(LogIndex, RequestPermits)>,
    /// The places of batches in the queue of this broker's disk.
    unflushed: VecDeque<(LogIndex, AdmittedBatch)>,
    /// The membership change that is not applied yet. There is at most one.
    change: Option<(LogIndex, Responder<()>)>,
}

impl<R> Tickets<R> {
    pub(super) const fn new() -> Self {
        Self {
            at_commit: VecDeque::new(),
            at_apply: VecDeque::new(),
            early: VecDeque::new(),
            unflushed: VecDeque::new(),
            change: None,
        }
    }

    /// Adds a ticket for entry `index`. With a reply, the indexes need not be in order: a duplicate
    /// waits for the entry of its original.
    pub(super) fn add(&mut self, index: LogIndex, reply: Option<R>, responder: Responder<R>) {
        if let Some(reply) = reply {
            let after = self.at_commit.partition_point(|ticket| ticket.0 <= index);
            self.at_commit.insert(after, (index, reply, responder));
        } else {
            self.at_apply.push_back((index, responder));
        }
    }

    /// Settles the ticket of an entry that is in the log. Its memory stays reserved until the entry
    /// is committed.
    pub(super) fn settle_early(&mut self, index: LogIndex, reply: R, responder: Responder<R>) {
        self.early
            .push_back((index, responder.settle_early(Ok(reply))));
    }

    /// Takes over the permit that the proposal of a new entry needs only until the flush.
    pub(super) fn await_flush(&mut self, index: LogIndex, responder: &mut Responder<R>) {
        self.unflushed
            .extend(responder.take_until_flush().map(|batch| (index, batch)));
    }

    /// No entry up to `index` waits for this broker's disk any more.
    pub(super) fn release_flushed(&mut self, index: LogIndex) {
        while self
            .unflushed
            .pop_front_if(|held| held.0 <= index)
            .is_some()
        {}
    }

    /// Everything up to `commit` is committed.
    pub(super) fn settle_committed(&mut self, commit: LogIndex) {
        while let Some((_, reply, responder)) =
            self.at_commit.pop_front_if(|ticket| ticket.0 <= commit)
        {
            responder.settle(Ok(reply));
        }
        while self.early.pop_front_if(|held| held.0 <= commit).is_some() {}
    }

    /// Takes the ticket that waits for entry `index` to be applied.
    pub(super) fn applied(&mut self, index: LogIndex) -> Option<Responder<R>> {
        let due = self.at_apply.front()?.0 <= index;
        if due {
            self.at_apply.pop_front().map(|ticket| ticket.1)
        } else {
            None
        }
    }

    /// The leadership has ended: entries after `commit` may or may not stay in the log.
    pub(super) fn lose(&mut self, commit: LogIndex) {
        self.early.clear();
        self.unflushed.clear();
        let from = self.at_commit.partition_point(|ticket| ticket.0 <= commit);
        for (_, _, responder) in self.at_commit.drain(from..) {
            responder.settle(Err(GroupError::Unknown));
        }
        let from = self.at_apply.partition_point(|ticket| ticket.0 <= commit);
        for (_, responder) in self.at_apply.drain(from..) {
            responder.settle(Err(GroupError::Unknown));
        }
    }

    /// Fails all proposals: the replica is about to close.
    pub(super) fn fail(&mut self, error: GroupError) {
        self.early.clear();
        self.unflushed.clear();
        let at_commit = self.at_commit.drain(..).map(|ticket| ticket.2);
        for responder in at_commit.chain(self.at_apply.drain(..).map(|ticket| ticket.1)) {
            responder.settle(Err(error));
        }
    }

    pub(super) const fn is_changing(&self) -> bool {
        self.change.is_some()
    }

    pub(super) fn add_change(&mut self, index: LogIndex, responder: Responder<()>) {
        self.change = Some((index, responder));
    }

    /// The membership change in entry `index` is applied.
    pub(super) fn change_applied(&mut self, index: LogIndex) {
        if let Some((_, responder)) = self.change.take_if(|change| change.0 <= index) {
            responder.settle(Ok(()));
        }
    }

    /// The outcome of the membership change will not be known here.
    pub(super) fn lose_change(&mut self) {
        if let Some((_, responder)) = self.change.take() {
            responder.settle(Err(GroupError::Unknown));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future as _;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::replication::ticket::Ticket;

    fn outcome(ticket: Ticket<u8>) -> Poll<Result<u8, GroupError>> {
        pin!(ticket).poll(&mut Context::from_waker(Waker::noop()))
    }

    fn index(raw: u64) -> LogIndex {
        LogIndex::new(raw)
    }

    #[test]
    fn duplicate_settles_with_its_original() {
        let mut tickets = Tickets::new();
        let (first, first_ticket) = Responder::new(Vec::new());
        let (second, second_ticket) = Responder::new(Vec::new());
        let (joined, joined_ticket) = Responder::new(Vec::new());
        tickets.add(index(5), Some(1), first);
        tickets.add(index(6), Some(2), second);
        tickets.add(index(5), Some(1), joined);
        tickets.settle_committed(index(5));
        assert_eq!(outcome(first_ticket), Poll::Ready(Ok(1)));
        assert_eq!(outcome(joined_ticket), Poll::Ready(Ok(1)));
        tickets.lose(index(5));
        assert_eq!(
            outcome(second_ticket),
            Poll::Ready(Err(GroupError::Unknown))
        );
    }

    #[test]
    fn committed_entry_is_answered_after_leadership_ended() {
        let mut tickets = Tickets::new();
        let (committed, committed_ticket) = Responder::new(Vec::new());
        let (open, open_ticket) = Responder::new(Vec::new());
        tickets.add(index(5), None, committed);
        tickets.add(index(6), None, open);
        tickets.lose(index(5));
        tickets.applied(index(5)).unwrap().settle(Ok(9));
        assert!(tickets.applied(index(6)).is_none());
        assert_eq!(outcome(committed_ticket), Poll::Ready(Ok(9)));
        assert_eq!(outcome(open_ticket), Poll::Ready(Err(GroupError::Unknown)));
    }
}
