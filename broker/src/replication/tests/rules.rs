//! Tests of individual rules that the design of replication depends on.

use std::future::Future as _;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{
    ControlRecord, LogIndex, Offset, PeerBody, PeerEntry, PeerMessage, Stamp, Term, control_batch,
};
use quorate_storage::EntryKind;

use crate::peers::Lane;
use crate::replication::machine::RaftRole;
use crate::replication::membership::Change;
use crate::replication::shard::action::{Action, Epoch};
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::{Completion, GroupRequest, Input, PeerEvent};
use crate::replication::tests::node::{TAG, replica};
use crate::replication::tests::sim::{Fate, Sim};
use crate::replication::tests::test_machine::{GROUP, TestProposal, time};
use crate::replication::ticket::{GroupError, Responder, Ticket};

fn message(from: u64, to: u64, term: u64, body: PeerBody) -> PeerMessage {
    let from = replica(from);
    let to = replica(to);
    let term = Term::new(term);
    PeerMessage {
        group: GROUP,
        tag: TAG,
        from,
        to,
        term,
        body,
    }
}

fn index(raw: u64) -> LogIndex {
    LogIndex::new(raw)
}

/// Asks a leader to change the members.
fn change(sim: &mut Sim, leader: u64, changes: Vec<Change>) -> Ticket<()> {
    let (responder, ticket) = Responder::new(Vec::new());
    let change = Input::Request(GroupRequest::Change {
        group: GROUP,
        changes,
        responder,
    });
    sim.feed(leader, vec![change]);
    ticket
}

/// Gives a message to a replica; returns whether the replica has halted.
fn halts(sim: &mut Sim, id: u64, message: PeerMessage) -> bool {
    let node = sim.nodes.get_mut(&id).unwrap();
    let actions = node.turn(1000, vec![Input::Peer(PeerEvent::Message(message))]);
    let ended = actions
        .iter()
        .any(|action| matches!(action, Action::Halted(group, _) if *group == GROUP));
    assert_eq!(ended, node.view().is_none());
    ended
}

#[test]
fn a_sole_voter_leads_after_one_write_and_no_tick() {
    let mut sim = Sim::new(1, &[1]);
    assert_eq!(sim.view(1).role, RaftRole::Leader);
    assert_eq!((sim.view(1).committed, sim.view(1).writes), (index(1), 1));
    sim.work_all(1);
    let view = sim.view(1);
    assert!(view.ready && view.committed == index(2) && view.applied == index(2));
    // A leader without other members needs no ticks.
    assert!(!sim.nodes[&1].process.as_ref().unwrap().shard.needs_ticks());
}

#[test]
fn a_sole_voter_with_a_write_under_way_is_not_ticked() {
    let mut sim = Sim::new(1, &[1]);
    sim.work_all(1);
    sim.propose(1, 1, 10);
    // A message with a higher term deposes it while a write is in progress.
    let stray = PeerBody::Heartbeat {
        commit: index(1),
        context: 0,
    };
    sim.feed(
        1,
        vec![Input::Peer(PeerEvent::Message(message(2, 1, 9, stray)))],
    );
    assert_eq!(sim.view(1).role, RaftRole::Follower);
    for _ in 0..60 {
        sim.tick(1);
    }
    sim.work_all(1);
    for _ in 0..60 {
        sim.tick(1);
        sim.work_all(1);
    }
    assert!(sim.view(1).ready);
    sim.lanes.clear();
    sim.converge();
}

#[test]
fn a_vote_survives_a_power_cut() {
    let ballot = |from| {
        let request = PeerBody::Vote {
            pre: false,
            transfer: true,
            last: index(90),
            last_term: Term::new(8),
            commit: index(1),
            commit_term: Term::new(1),
        };
        message(from, 1, 9, request)
    };
    let granted = |sim: &mut Sim, to: u64| {
        let sent = sim.lanes.remove(&(1, to, Lane::Urgent)).unwrap_or_default();
        sent.iter()
            .any(|sent| matches!(sent.body, PeerBody::VoteReply { granted: true, .. }))
    };
    for seed in 0..20 {
        let mut sim = Sim::new(seed, &[1, 2, 3]);
        sim.feed(1, vec![Input::Peer(PeerEvent::Message(ballot(2)))]);
        assert!(!granted(&mut sim, 2), "the vote is sent once it is durable");
        sim.work_all(1);
        assert!(granted(&mut sim, 2));
        sim.crash(1);
        sim.restart(1);
        sim.feed(1, vec![Input::Peer(PeerEvent::Message(ballot(3)))]);
        sim.work_all(1);
        assert!(!granted(&mut sim, 3), "one vote per term");
        sim.feed(1, vec![Input::Peer(PeerEvent::Message(ballot(2)))]);
        sim.work_all(1);
        assert!(granted(&mut sim, 2), "the same vote again");
    }
}

#[test]
fn one_proposal_takes_one_write() {
    let mut sim = Sim::new(1, &[1]);
    sim.work_all(1);
    sim.propose(1, 3, 10);
    assert_eq!(
        sim.view(1).writes,
        1,
        "three proposals of one turn are one write"
    );
    sim.work_all(1);
    assert!(matches!(sim.outcome(sim.number()), Some(Fate::Applied(_))));
    assert_eq!(sim.view(1).writes, 0);
}

#[test]
fn leader_acknowledges_before_its_own_disk_has_written() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let leader = sim.elect();
    let before = sim.view(leader).committed;
    sim.propose(leader, 1, 16);
    for _ in 0..4 {
        for id in (1..4).filter(|id| *id != leader) {
            sim.deliver((leader, id, Lane::Append));
            sim.work_all(id);
            sim.deliver((id, leader, Lane::Append));
        }
    }
    let view = sim.view(leader);
    assert_eq!((view.committed, view.applied), (before.next(), before));
    assert!(matches!(sim.outcome(sim.number()), Some(Fate::Applied(_))));
    // Readers only see what the leader's own disk has.
    let published = sim.nodes[&leader].machine().unwrap().published;
    assert_eq!((published.0, published.1.get()), (before.next(), 0));
    sim.converge();
}

#[test]
fn replica_that_lost_committed_entries_halts() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    sim.elect();
    sim.converge();
    let past = PeerBody::Heartbeat {
        commit: index(99),
        context: 0,
    };
    assert!(halts(&mut sim, 1, message(2, 1, 50, past)));
    sim.propose(1, 1, 1);
    let refused = sim.number();
    sim.crash(1);
    assert_eq!(sim.outcome(refused), Some(Fate::Unknown), "poisoned");
    sim.converge();
}

#[test]
fn leader_with_a_stalled_disk_transfers_its_leadership() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let old = sim.elect();
    sim.converge();
    sim.propose(old, 1, 16);
    // The disks of the others work for 2.5 s.
    for _ in 0..50 {
        while_others_write(&mut sim, old);
        (1..4).for_each(|id| sim.tick(id));
    }
    assert!(sim.leader().is_some_and(|new| new != old));
    assert!(matches!(sim.outcome(sim.number()), Some(Fate::Applied(_))));
    sim.converge();
}

fn set_listening(sim: &Sim, id: u64, listens: bool) {
    let machine = sim.nodes[&id].machine().unwrap();
    machine.lacks_listener.store(!listens, Ordering::Relaxed);
}

#[test]
fn replica_takes_a_transfer_only_while_it_serves_clients() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let old = sim.elect();
    let next = old % 3 + 1;
    sim.converge();

    for (listens, leader) in [(false, old), (true, next)] {
        set_listening(&sim, next, listens);
        let transfer = GroupRequest::Transfer {
            group: GROUP,
            to: replica(next),
        };
        sim.feed(old, vec![Input::Request(transfer)]);
        for _ in 0..50 {
            sim.round();
        }
        assert_eq!(sim.leader(), Some(leader));
    }
}

#[test]
fn only_replica_that_serves_clients_wins_the_election() {
    for serving in 1..=3 {
        let mut sim = Sim::new(1, &[1, 2, 3]);
        for id in (1..=3).filter(|id| *id != serving) {
            set_listening(&sim, id, false);
            sim.feed(id, vec![Input::Request(GroupRequest::Campaign(GROUP))]);
        }
        assert_eq!(sim.elect(), serving);
    }
}

fn damaged(sim: &mut Sim, id: u64) {
    let entries = Err(Halt::Broken("a frame is damaged".into()));
    let group = GROUP;
    let epoch = Epoch(1);
    let from = index(2);
    sim.feed(
        id,
        vec![Input::Completion(Completion::Fetched {
            group,
            epoch,
            from,
            entries,
        })],
    );
}

#[test]
fn leader_that_cannot_read_for_a_peer_transfers_and_votes() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let old = sim.elect();
    sim.converge();
    damaged(&mut sim, old);
    assert_eq!(sim.view(old).role, RaftRole::Leader, "it still leads");
    for _ in 0..3 {
        sim.round();
    }
    let next = sim.leader().expect("another replica took over");
    assert_ne!(next, old);
    assert_eq!(sim.view(old).role, RaftRole::Follower);
    sim.propose(next, 1, 10);
    sim.round();
    assert!(matches!(sim.outcome(sim.number()), Some(Fate::Applied(_))));
}

#[test]
fn elections_end_when_no_voter_can_read_for_a_peer() {
    for voters in [&[1][..], &[1, 2, 3]] {
        let mut sim = Sim::new(1, voters);
        let mut leader = sim.elect();
        sim.converge();
        let mut transfers = 0;
        for _ in 0..10 {
            damaged(&mut sim, leader);
            for _ in 0..6 {
                sim.round();
            }
            let next = sim.leader().expect("no replica halts");
            transfers += usize::from(std::mem::replace(&mut leader, next) != next);
        }
        assert!(
            transfers <= voters.len() * (voters.len() - 1),
            "{transfers}"
        );
        sim.propose(leader, 1, 10);
        sim.round();
        assert!(matches!(sim.outcome(sim.number()), Some(Fate::Applied(_))));
    }
}

#[test]
fn damaged_replica_is_elected_only_if_no_intact_one_can_be() {
    for intact_is_behind in [false, true] {
        let mut sim = Sim::new(1, &[1, 2, 3]);
        let leader = sim.elect();
        sim.converge();
        // Without damage, the replica with the lower id has the earlier election window.
        let others = Vec::from_iter((1..4).filter(|id| *id != leader));
        let (damaged, intact) = (others[0], others[1]);
        let machine = sim.nodes[&damaged].machine().unwrap();
        machine.is_damaged.store(true, Ordering::Relaxed);
        sim.silent = intact_is_behind.then_some(intact);
        sim.propose(leader, 1, 20);
        sim.round();
        sim.silent = None;
        sim.crash(leader);
        sim.stay_down = Some(leader);
        let expected = if intact_is_behind { damaged } else { intact };
        assert_eq!(sim.elect(), expected);
    }
}

#[test]
fn replica_halts_if_its_leader_differs_below_the_commit() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    sim.elect();
    sim.converge();
    let commit = sim.view(1).committed;
    let append = PeerBody::Append {
        previous: commit,
        previous_term: Term::new(40),
        commit,
        entries: Vec::new(),
    };
    assert!(halts(&mut sim, 1, message(2, 1, 50, append)));
    let snapshot = PeerBody::Snapshot {
        index: commit,
        term: Term::new(40),
    };
    assert!(halts(&mut sim, 2, message(1, 2, 50, snapshot)));
}

#[test]
fn late_rejection_does_not_undo_what_a_follower_confirmed() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let leader = sim.elect();
    sim.propose(leader, 3, 20);
    sim.converge();
    let (follower, view) = (leader % 3 + 1, sim.view(leader));
    sim.hang_up(follower);
    let rejection = PeerBody::Mismatch {
        index: view.last,
        commit: index(1),
        hint: index(1),
        hint_term: Term::new(1),
    };
    let late = message(follower, leader, view.term.get(), rejection);
    sim.feed(leader, vec![Input::Peer(PeerEvent::Message(late))]);
    assert_eq!(sim.view(leader).repaired_progress, 1);
    sim.propose(leader, 1, 20);
    sim.converge();
    assert_eq!(sim.view(follower).last, sim.view(leader).last);
}

#[test]
fn message_for_another_replica_is_ignored() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    sim.elect();
    let term = sim.view(1).term;
    let heartbeat = PeerBody::Heartbeat {
        commit: index(99),
        context: 0,
    };
    for strange in [
        PeerMessage {
            tag: quorate_protocol::GroupTag::new(6),
            ..message(2, 1, 50, heartbeat.clone())
        },
        message(2, 9, 50, heartbeat.clone()),
        message(0, 1, 50, heartbeat.clone()),
        message(1, 1, 50, heartbeat),
    ] {
        assert!(!halts(&mut sim, 1, strange));
    }
    assert_eq!(sim.view(1).term, term);
}

#[test]
fn entry_of_an_unknown_kind_is_not_appended() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let append = |kind: u8| {
        let stamp = Stamp {
            base_offset: Offset::ZERO,
            term: Term::new(50),
            append_time: time(1),
            group: GROUP,
        };
        let batch = control_batch(&ControlRecord::Blank, stamp).unwrap();
        let append = PeerBody::Append {
            previous: index(1),
            previous_term: Term::new(1),
            commit: index(1),
            entries: vec![PeerEntry { kind, batch }],
        };
        message(2, 1, 50, append)
    };
    assert!(!halts(&mut sim, 1, append(237)));
    assert_eq!(sim.view(1).last, index(1));
    assert!(!halts(&mut sim, 1, append(EntryKind::Blank.to_byte())));
    assert_eq!(sim.view(1).last, index(2));
}

#[test]
fn follower_refuses_proposals_and_names_the_leader() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let leader = sim.elect();
    let follower = leader % 3 + 1;
    sim.propose(follower, 1, 10);
    assert_eq!(sim.outcome(sim.number()), Some(Fate::NotApplied));
    let role = sim.nodes[&follower].machine().unwrap().role;
    assert_eq!(
        (role.0, role.3),
        (RaftRole::Follower, Some(replica(leader)))
    );
}

#[test]
fn an_entry_of_a_deposed_leader_is_unknown() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let old = sim.elect();
    sim.converge();
    sim.silent = Some(old);
    sim.propose(old, 1, 10);
    assert_eq!(sim.outcome(sim.number()), None);
    for _ in 0..60 {
        sim.round();
    }
    assert_ne!(sim.leader(), Some(old));
    assert_eq!(sim.outcome(sim.number()), Some(Fate::Unknown));
    sim.silent = None;
    sim.converge();
}

/// A paused leader learns in one turn that it is deposed and that another entry was committed at
/// the index of its own.
#[test]
fn commit_by_another_leader_does_not_settle_old_tickets() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let old = sim.elect();
    sim.converge();
    let before = sim.view(old);
    let (responder, ticket) = Responder::new(Vec::new());
    let proposal = TestProposal::Write {
        number: 900,
        records: 1,
        len: 4,
    };
    let node = sim.nodes.get_mut(&old).unwrap();
    node.turn(
        2000,
        vec![Input::Request(GroupRequest::Propose {
            group: GROUP,
            proposal,
            responder,
        })],
    );
    let append = |from: u64, previous: (LogIndex, Term), term: u64, commit: LogIndex| {
        let stamp = Stamp {
            base_offset: Offset::ZERO,
            term: Term::new(term),
            append_time: time(2000),
            group: GROUP,
        };
        let entry = PeerEntry {
            kind: EntryKind::Blank.to_byte(),
            batch: control_batch(&ControlRecord::Blank, stamp).unwrap(),
        };
        let body = PeerBody::Append {
            previous: previous.0,
            previous_term: previous.1,
            commit,
            entries: vec![entry],
        };
        Input::Peer(PeerEvent::Message(message(from, old, term, body)))
    };
    let taken = before.last.next();
    let next = before.term.get() + 1;
    let end = (before.last, before.term);
    let first = append(old % 3 + 1, end, next, before.committed);
    let end = (taken, Term::new(next));
    let second = append((old + 1) % 3 + 1, end, next + 1, taken);
    node.turn(2000, vec![first, second]);
    assert_eq!(node.view().unwrap().committed, taken);
    let mut ticket = std::pin::pin!(ticket);
    let mut context = Context::from_waker(Waker::noop());
    assert_eq!(
        ticket.as_mut().poll(&mut context),
        Poll::Ready(Err(GroupError::Unknown))
    );
}

/// Delivers all messages, while one disk does nothing.
fn while_others_write(sim: &mut Sim, slow: u64) {
    for _ in 0..6 {
        for id in (1..4).filter(|id| *id != slow) {
            sim.work_all(id);
        }
        for lane in sim.full_lanes() {
            sim.deliver(lane);
        }
    }
}

/// The others commit entries that a replica's disk has not written. Its memory must stay bounded.
#[test]
fn follower_with_a_slow_disk_holds_a_limited_number_of_entries() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let leader = sim.elect();
    sim.converge();
    let slow = leader % 3 + 1;
    let mut most = 0;
    for _ in 0..50 {
        sim.propose(leader, 1, 2000);
        while_others_write(&mut sim, slow);
        (1..4).for_each(|id| sim.tick(id));
        let view = sim.view(slow);
        most = most.max(view.last.get() - view.persisted.get());
    }
    assert!(sim.view(leader).committed.get() > 50, "the others go on");
    assert!((1..=3).contains(&most), "{most} entries wait");
    sim.converge();
    assert_eq!(sim.view(slow).committed, sim.view(leader).committed);
}

/// Each entry is larger than the account, so followers also apply from their disks.
#[test]
fn group_with_a_slow_disk_commits_in_a_tiny_account() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let leader = sim.elect();
    sim.converge();
    let accounts = [1, 2, 3].map(|id| {
        let account = MemoryAccount::new(256);
        let process = sim.nodes.get_mut(&id).unwrap().process.as_mut().unwrap();
        process.shard.set_account(&account);
        account
    });
    let (slow, before) = (leader % 3 + 1, sim.view(leader).committed);
    for _ in 0..20 {
        sim.propose(leader, 1, 300);
        while_others_write(&mut sim, slow);
        (1..4).for_each(|id| sim.tick(id));
        let view = sim.view(slow);
        assert_eq!(view.last, view.persisted.next(), "one entry waits");
        assert!(accounts[slow as usize - 1].used(Purpose::Replication) > 256);
        assert_eq!(accounts[leader as usize - 1].used(Purpose::Caches), 0);
    }
    sim.converge();
    assert!(sim.view(slow).committed.get() >= before.get() + 20);
}

#[test]
fn leader_with_a_slow_disk_appends_a_limited_number_of_entries() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let leader = sim.elect();
    sim.converge();
    // Too short for another replica to take over.
    for _ in 0..25 {
        sim.propose(leader, 4, 200);
        while_others_write(&mut sim, leader);
        (1..4).for_each(|id| sim.tick(id));
    }
    let view = sim.view(leader);
    assert_eq!(view.role, RaftRole::Leader);
    let waiting = view.last.get() - view.persisted.get();
    assert!((10..100).contains(&waiting), "{waiting} entries wait");
    while sim.outcome(sim.number()).is_none() {
        sim.converge();
        sim.round();
    }
}

#[test]
fn proposals_wait_while_leadership_moves() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let old = sim.elect();
    sim.converge();
    let next = old % 3 + 1;
    sim.feed(
        old,
        vec![Input::Request(GroupRequest::Transfer {
            group: GROUP,
            to: replica(next),
        })],
    );
    let last = sim.view(old).last;
    sim.propose(old, 1, 10);
    assert_eq!(
        (sim.view(old).last, sim.outcome(sim.number())),
        (last, None)
    );
    sim.converge();
    assert_eq!(sim.leader(), Some(next));
    assert_eq!(sim.outcome(sim.number()), Some(Fate::NotApplied));
    // A transfer to a stopped replica is aborted, and waiting proposals are appended.
    sim.stay_down = Some(old);
    sim.crash(old);
    sim.feed(
        next,
        vec![Input::Request(GroupRequest::Transfer {
            group: GROUP,
            to: replica(old),
        })],
    );
    sim.propose(next, 1, 10);
    for _ in 0..30 {
        sim.round();
    }
    assert!(matches!(sim.outcome(sim.number()), Some(Fate::Applied(_))));
}

/// The leader crashes before it can leave the joint change.
#[test]
fn the_next_leader_leaves_a_joint_change() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let old = sim.elect();
    sim.converge();
    let _nothing = change(&mut sim, old, vec![]);
    assert_eq!(
        sim.view(old).last,
        sim.view(old).committed,
        "there is no joint state to leave"
    );
    let changes = vec![
        Change::Learner(replica(old)),
        Change::Remove(replica(old % 3 + 1)),
    ];
    let _ticket = change(&mut sim, old, changes);
    sim.work_all(old);
    for id in (1..4).filter(|id| *id != old) {
        sim.deliver((old, id, Lane::Append));
        sim.work_all(id);
    }
    sim.crash(old);
    sim.stay_down = Some(old);
    let leader = sim.elect();
    for _ in 0..10 {
        sim.round();
    }
    let members = sim.view(leader).membership;
    assert!(
        !members.joint() && members.learners == [replica(old)],
        "{members:?}"
    );
}

#[test]
fn removed_leader_steps_down() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let old = sim.elect();
    sim.converge();
    let _ticket = change(&mut sim, old, vec![Change::Remove(replica(old))]);
    for _ in 0..60 {
        sim.round();
    }
    assert_eq!(sim.view(old).role, RaftRole::Follower);
    let leader = sim.leader().unwrap();
    assert_ne!(leader, old);
    assert!(!sim.view(leader).membership.contains(replica(old)));
}

#[test]
fn a_second_change_waits_for_the_first() {
    let mut sim = Sim::new(1, &[1]);
    sim.work_all(1);
    let _tickets = [7, 8].map(|id| change(&mut sim, 1, vec![Change::Learner(replica(id))]));
    sim.work_all(1);
    assert_eq!(sim.view(1).membership.learners, [replica(7)]);
    sim.lanes.clear();
    sim.crash(1);
    sim.restart(1);
    sim.work_all(1);
    assert_eq!(sim.view(1).membership.learners, [replica(7)], "remembered");
}

/// To start an election, the engine reads all committed entries that are not applied, in one call
/// that cannot wait.
#[test]
fn election_reads_no_entries_from_disk() {
    let mut sim = Sim::with_tail(3, &[1, 2, 3], 0);
    let leader = sim.elect();
    for _ in 0..10 {
        sim.propose(leader, 3, 60);
        sim.round();
    }
    for id in 1..=3 {
        sim.crash(id);
    }
    for id in 1..=3 {
        sim.restart(id);
    }
    let mut rounds = 0;
    while sim.leader().is_none() {
        for id in 1..=3 {
            sim.tick(id);
            while sim.nodes[&id].work(quorate_storage::IoPool::Flush) {}
            sim.feed(id, Vec::new());
        }
        for lane in sim.full_lanes() {
            sim.deliver(lane);
        }
        rounds += 1;
        assert!(rounds < 2000, "a leader is elected without reading entries");
    }
    sim.converge();
    assert!(sim.stats.headers > 0);
}

#[test]
fn turn_handles_one_tick_after_all_other_inputs() {
    let mut sim = Sim::new(1, &[1, 2, 3]);
    let leader = sim.elect();
    let node = sim.nodes.get_mut(&leader).unwrap();
    let mut heartbeats = 0;
    for _ in 0..2 {
        let actions = node.turn(
            2000,
            vec![Input::Tick, Input::Tick, Input::Tick, Input::Tick],
        );
        let beat = |action: &&Action<_>| matches!(action, Action::Send(m) if matches!(m.body, PeerBody::Heartbeat { .. }));
        heartbeats += actions.iter().filter(beat).count();
    }
    assert_eq!(
        heartbeats, 2,
        "eight ticks in two turns are two: one beat to each of two peers"
    );
}

#[test]
fn time_never_moves_back_in_a_log() {
    let mut sim = Sim::new(1, &[1]);
    sim.work_all(1);
    sim.ask(
        1,
        TestProposal::Write {
            number: 900,
            records: 1,
            len: 4,
        },
        900,
    );
    let node = sim.nodes.get_mut(&1).unwrap();
    let (responder, _ticket) = Responder::new(Vec::new());
    let proposal = TestProposal::Write {
        number: 901,
        records: 1,
        len: 4,
    };
    node.turn(
        0,
        vec![Input::Request(GroupRequest::Propose {
            group: GROUP,
            proposal,
            responder,
        })],
    );
    sim.work_all(1);
    let reader = sim.nodes[&1].process.as_ref().unwrap().reader.clone();
    let entries = reader.entries(index(2), index(9), 1 << 20).unwrap();
    let times: Vec<_> = entries
        .iter()
        .map(|entry| entry.batch.append_time())
        .collect();
    assert!(times.is_sorted() && times.last() > Some(&time(0)));
}
