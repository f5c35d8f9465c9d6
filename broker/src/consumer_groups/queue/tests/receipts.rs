//! Programs that have receipts of a member's records.

use std::time::Duration;

use quorate_protocol::{Bounded, LentRecord, LoansAnswered, MemberId, SettleLoans, Text};

use crate::consumer_groups::queue::tests::World;
use crate::consumer_groups::queue::tests::records::Place;
use crate::consumer_groups::strategy::Strategy;
use crate::consumer_groups::strategy::events::{DeadLetterWriter, ReceiptAnswers};

impl World {
    /// Programs with receipts answer for the records of a member, also if it has ended.
    pub(super) fn answer_elsewhere(&mut self, at: usize) {
        let client = &self.clients[at];
        let handed_on: Vec<Place> = client.handed_on.iter().copied().collect();
        for place in handed_on {
            let ((topic, partition), offset) = place;
            let client = &self.clients[at];
            let attempt = client.failed.get(&place).copied().unwrap_or_default() + 1;
            let answers = SettleLoans {
                group: Text::default(),
                member: MemberId::new(client.id),
                topic,
                partition,
                done: Bounded::clipped([LentRecord { offset, attempt }]),
                failed: Bounded::empty(),
                extended: Bounded::empty(),
            };
            let wanted = ReceiptAnswers {
                answers,
                held: Vec::new(),
                hold: Duration::ZERO,
                dead_letters: DeadLetterWriter::Caller,
            };
            self.last_received += 1;
            let state = &mut self.leaders[0].state;
            let lost = state.settle_receipts(self.now, self.last_received, &wanted);
            if lost.is_some_and(|unused| unused.lost.is_empty()) {
                self.received.insert(self.last_received, place);
            }
        }
    }

    /// The member learns which of its records others are done with.
    pub(super) fn take_receipt_answers(&mut self, at: Option<usize>, answered: &LoansAnswered) {
        // The member may have ended.
        if let Some(at) = at {
            let client = &mut self.clients[at];
            let partition = client.assignments[&answered.assignment];
            for offset in answered.passed.iter() {
                assert!(client.handed_on.remove(&(partition, *offset)));
            }
        }
    }
}
