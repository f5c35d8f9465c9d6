//! Convergence: without faults, all replicas end with the same log and state, which match the
//! outcomes of proposals.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::Offset;
use quorate_storage::EntryKind;

use crate::replication::tests::node::replica;
use crate::replication::tests::sim::{Fate, Sim};

impl Sim {
    /// Runs rounds without faults until all replicas have applied the same entries, then compares
    /// their logs and states.
    pub(super) fn converge(&mut self) {
        self.reordering = false;
        self.isolating = false;
        self.silent = None;
        for _ in 0..300 {
            self.round();
            if self.settled() {
                assert!(self.readers.is_empty(), "a reader waits for ever");
                return self.compare();
            }
        }
        let all: Vec<_> = self
            .nodes
            .values()
            .map(|node| (node.id, node.view()))
            .collect();
        panic!("no convergence: {all:#?}");
    }

    fn members(&self) -> Vec<u64> {
        let Some(view) = self.leader().and_then(|leader| self.nodes[&leader].view()) else {
            return Vec::new();
        };
        let all = view.membership;
        let all = [all.voters, all.outgoing, all.learners].concat();
        let up = all
            .into_iter()
            .map(|id| id.get())
            .filter(|id| self.is_up(*id));
        up.filter(|id| self.stay_down != Some(*id)).collect()
    }

    fn settled(&self) -> bool {
        let members = self.members();
        let Some(view) = self.leader().and_then(|leader| self.nodes[&leader].view()) else {
            return false;
        };
        let done = |id: &u64| {
            let own = self.nodes[id].view();
            own.is_some_and(|own| {
                (own.last, own.committed, own.applied, own.persisted)
                    == (view.last, view.last, view.last, view.last)
                    && own.writes == 0
            })
        };
        let planned = self.plan.is_none_or(|(dead, new)| {
            let voters = &view.membership.voters;
            !view.membership.joint()
                && voters.contains(&replica(new))
                && !voters.contains(&replica(dead))
        });
        view.ready && planned && members.iter().all(done)
    }

    fn compare(&self) {
        let members = self.members();
        let states: BTreeSet<_> = members
            .iter()
            .map(|id| {
                let machine = self.nodes[id].machine().unwrap();
                (machine.hash, machine.count, machine.applied)
            })
            .collect();
        assert_eq!(states.len(), 1, "states differ: {states:?}");
        members.iter().for_each(|id| self.check_checkpoints(*id));
        let logs: Vec<_> = members.iter().map(|id| self.log(*id)).collect();
        let first = logs
            .iter()
            .filter_map(|log| log.keys().next())
            .max()
            .copied()
            .unwrap_or(0);
        for log in &logs {
            let common: Vec<_> = log.range(first..).collect();
            assert_eq!(
                common,
                logs[0].range(first..).collect::<Vec<_>>(),
                "logs differ"
            );
            self.check_fates(log);
        }
    }

    /// Retention may stop at the end of any segment, and a snapshot needs the checkpoint there.
    fn check_checkpoints(&self, id: u64) {
        let node = &self.nodes[&id];
        while node.storage.run_one() {}
        let stored = node.checkpoints().indices().unwrap();
        let segments = node.process.as_ref().unwrap().reader.segments();
        for segment in segments
            .iter()
            .filter(|one| one.last_index < self.view(id).applied)
        {
            let end = segment.last_index;
            assert!(
                stored.contains(&end),
                "replica {id} has no checkpoint at {end}"
            );
        }
    }

    /// Checks that acknowledged batches are in the log, refused ones are not, and none is there
    /// twice.
    fn check_fates(&self, log: &BTreeMap<u64, (EntryKind, Vec<u8>, u64, Offset)>) {
        let first = log.keys().next().copied().unwrap_or(u64::MAX);
        let mut numbers = BTreeSet::new();
        for (kind, _, number, _) in log.values() {
            if *kind == EntryKind::Data {
                assert!(numbers.insert(*number), "batch {number} is there twice");
                assert_ne!(
                    self.fates.get(number),
                    Some(&Fate::NotApplied),
                    "batch {number} was refused"
                );
            }
        }
        for (number, fate) in &self.fates {
            if let Fate::Applied(receipt) = fate {
                let index = receipt.index.get();
                let found = log.get(&index).map(|entry| (entry.3, entry.0, entry.2));
                let here = found.is_some_and(|(offset, kind, is)| {
                    offset == receipt.offset && (kind != EntryKind::Data || is == *number)
                });
                assert!(
                    index < first || here,
                    "acknowledged batch {number} is not at {index}"
                );
            }
        }
    }

    fn log(&self, id: u64) -> BTreeMap<u64, (EntryKind, Vec<u8>, u64, Offset)> {
        let process = self.nodes[&id].process.as_ref().unwrap();
        let mut out = BTreeMap::new();
        let mut next = process.reader.first_index();
        let last = process.reader.last_index();
        while next <= last {
            for entry in process.reader.entries(next, last.next(), 1 << 20).unwrap() {
                next = entry.index.next();
                let batch = &entry.batch;
                let number = batch.base_sequence().get();
                let value = (
                    entry.kind,
                    batch.bytes().to_vec(),
                    number,
                    batch.base_offset(),
                );
                out.insert(entry.index.get(), value);
            }
        }
        out
    }
}
