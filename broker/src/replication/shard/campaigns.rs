//! Limits the elections that a shard runs at a time.
//!
//! An election needs two flushes on each replica. If thousands begin together, as after the loss of
//! a broker, most time out while they wait for the disk, and begin again.
//!
//! One flush covers all votes that wait. Groups that are in use go first, and groups that have lost
//! two elections go last.
//!
//! Each replica asks for votes in a time window of its own, so candidates rarely compete. With the
//! default settings and three replicas, the windows are 11 to 13, 14 to 16 and 17 to 19 ticks after
//! the last heartbeat. Pre-votes and the quorum check are on.

use std::cmp::Reverse;

use quorate_protocol::GroupId;
use raft::{INVALID_ID, StateRole};

use crate::replication::machine::{RaftRole, StateMachine};
use crate::replication::shard::replica::Replica;

/// Elections that the timers of one shard's replicas may have started, and that have not ended.
const CAMPAIGNS_MAX: usize = 256;
/// Further elections, for groups in use only. Their last message from the leader is newer, so their
/// elections are due when those of idle groups run already.
const CAMPAIGNS_IN_USE_MAX: usize = 64;
/// The limit for idle groups while a group in use elects. Their flushes would be queued ahead of
/// its own.
const CAMPAIGNS_YIELDING_MAX: usize = 16;
/// Ticks for which that limit outlasts the election, so that clients find the leader and get their
/// first acks.
const YIELDING_TICKS: u32 = 4;
/// Elections that a replica may lose before it counts as unable to win: a first one, and one after
/// a split vote.
const ATTEMPTS_MAX: u32 = 2;
/// Election timeouts for which a replica that is damaged, or that clients cannot reach, leaves an
/// election to the others. It may be the only one that can win.
const UNFIT_WAIT_TIMEOUTS: u64 = 4;
/// Ticks after its last record or proposal for which a group counts as in use. A minute, at the
/// default tick.
const IN_USE_TICKS: u64 = 1200;

/// A replica's place among those that wait to start an election; the lowest is first. A group that
/// cannot elect a leader therefore does not delay one that has just lost its own. Such groups take
/// turns by the time that they have waited, so that one which regains its majority waits for one
/// round of them at most, however long it had none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CampaignRank {
    /// Elections since the replica last knew a leader, up to [`ATTEMPTS_MAX`].
    attempts: u32,
    is_unused: bool,
    waited_ticks: Reverse<u32>,
}

impl CampaignRank {
    /// Clients keep a group without a majority in use, which must not shut out the idle ones.
    const fn with_use(self, is_in_use: bool) -> Self {
        Self {
            is_unused: !is_in_use || self.attempts == ATTEMPTS_MAX,
            ..self
        }
    }

    /// Counts a tick at which the election was due.
    fn count(&mut self, has_started: bool) {
        if has_started {
            self.attempts = (self.attempts + 1).min(ATTEMPTS_MAX);
            self.waited_ticks.0 = 0;
        } else {
            self.waited_ticks.0 = self.waited_ticks.0.saturating_add(1);
        }
    }
}

/// The elections of a shard at one tick.
#[derive(Debug, Default)]
pub(super) struct Campaigns {
    running: usize,
    due: Vec<(CampaignRank, GroupId)>,
    /// The ticks, this one included, for which idle groups yield to those in use.
    yielding: u32,
}

impl Campaigns {
    /// The state with which the next tick begins.
    pub(super) fn next(&self) -> Self {
        Self {
            yielding: self.yielding.saturating_sub(1),
            ..Self::default()
        }
    }

    /// Counts a replica. Returns whether its next tick would start an election, and so has to wait
    /// for [`Self::admit`].
    pub(super) fn defers<M: StateMachine>(&mut self, replica: &Replica<M>) -> bool {
        if replica.is_in_use() && replica.is_replacing_leader() {
            self.yielding = YIELDING_TICKS + 1;
        }
        let is_due = replica.is_election_due();
        if is_due {
            let rank = replica.campaign_rank.with_use(replica.is_in_use());
            self.due.push((rank, replica.group()));
        } else {
            self.running += usize::from(replica.is_campaigning());
        }
        is_due
    }

    /// The deferred groups, and whether each may start its election now.
    pub(super) fn admit(mut self) -> impl Iterator<Item = (GroupId, bool)> {
        self.due.sort_unstable();
        let mut running = self.running;
        self.due.into_iter().map(move |(rank, group)| {
            let max = if !rank.is_unused {
                CAMPAIGNS_MAX + CAMPAIGNS_IN_USE_MAX
            } else if self.yielding > 0 {
                CAMPAIGNS_YIELDING_MAX
            } else {
                CAMPAIGNS_MAX
            };
            let starts = running < max;
            running += usize::from(starts);
            (group, starts)
        })
    }
}

impl<M: StateMachine> Replica<M> {
    fn is_in_use(&self) -> bool {
        self.used_at
            .is_some_and(|at| self.ticks - at <= IN_USE_TICKS)
    }

    /// Whether the leader has been silent for half an election timeout, and the first election
    /// after that has neither succeeded nor failed.
    fn is_replacing_leader(&self) -> bool {
        let raft = &self.raw.raft;
        let is_silent =
            raft.leader_id == INVALID_ID || 2 * raft.election_elapsed >= raft.election_timeout();
        if self.is_leader() {
            self.is_campaigning()
        } else {
            is_silent && raft.promotable() && self.campaign_rank.attempts <= 1
        }
    }

    fn is_election_due(&self) -> bool {
        let raft = &self.raw.raft;
        !self.is_leader()
            && raft.promotable()
            && raft.election_elapsed + 1 >= raft.randomized_election_timeout()
            && !self.waits_for_disk_to_elect()
    }

    fn is_campaigning(&self) -> bool {
        match self.role() {
            RaftRole::Follower => false,
            RaftRole::Candidate => true,
            RaftRole::Leader => !self.leadership.announced().ready,
        }
    }

    /// An election's time does not run while a vote is written: the next election would only queue
    /// another write. A sole voter elects itself within a tick, for which the engine requires that
    /// everything is durable.
    fn waits_for_disk_to_elect(&self) -> bool {
        !self.persistence.is_idle()
            && (self.raw.raft.leader_id == INVALID_ID
                || self.membership.sole_voter(self.identity.replica))
    }

    /// Counts a tick of an election. Returns whether votes may still be on their way to a disk.
    fn tick_vote_wait(&mut self) -> bool {
        let (raft, timeout) = (&self.raw.raft, self.election_ticks());
        if raft.state == StateRole::Candidate {
            self.vote_wait.note_candidacy(raft.term, timeout);
        }
        self.vote_wait
            .tick(self.persistence.is_saving_vote(), timeout)
    }

    /// Ticks the engine, unless that would start an election which has to wait.
    pub(super) fn tick_engine(&mut self, may_campaign: bool) {
        if self.raw.raft.leader_id == INVALID_ID && self.tick_vote_wait() {
            return;
        }

        if self.is_election_due() {
            let waited = u64::from(self.campaign_rank.waited_ticks.0);
            let is_unfit = self.machine.is_damaged() || !self.machine.serves_clients();
            let yields = is_unfit && waited < UNFIT_WAIT_TIMEOUTS * self.election_ticks();
            self.campaign_rank.count(may_campaign && !yields);
            if yields {
                // The lease of the old leader must run out, or this replica grants no vote.
                self.raw.raft.leader_id = INVALID_ID;
            }
            if !may_campaign || yields {
                return;
            }
        } else if self.raw.raft.leader_id != INVALID_ID {
            self.campaign_rank = CampaignRank::default();
        }

        if !self.waits_for_disk_to_elect() {
            self.raw.tick();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `due`: the attempts and waited ticks of the groups 0, 1 and so on.
    fn admitted(running: usize, due: &[(u32, u32)]) -> Vec<u32> {
        admitted_with(running, due, |_| false)
    }

    fn admitted_with(running: usize, due: &[(u32, u32)], is_used: fn(u32) -> bool) -> Vec<u32> {
        let due = due.iter().zip(0..).map(|(&(attempts, waited), group)| {
            let waited_ticks = Reverse(waited);
            (
                CampaignRank {
                    attempts,
                    is_unused: !is_used(group),
                    waited_ticks,
                },
                GroupId::new(group),
            )
        });
        let campaigns = Campaigns {
            running,
            due: due.collect(),
            yielding: 0,
        };
        let admitted = campaigns.admit().filter(|(_, starts)| *starts);
        admitted.map(|(group, _)| group.get()).collect()
    }

    #[test]
    fn election_beyond_the_limit_waits() {
        assert_eq!(
            admitted(0, &[(0, 0); CAMPAIGNS_MAX + 1]).len(),
            CAMPAIGNS_MAX
        );
        assert!(admitted(CAMPAIGNS_MAX, &[(0, 9)]).is_empty());
    }

    #[test]
    fn group_in_use_goes_first_and_has_places_of_its_own() {
        let due = [(0, 9), (0, 0), (1, 0)];
        assert_eq!(
            admitted_with(CAMPAIGNS_MAX - 1, &due, |group| group > 0),
            [1, 2]
        );
        let all = CAMPAIGNS_MAX + CAMPAIGNS_IN_USE_MAX;
        assert_eq!(admitted_with(all - 1, &due, |_| true), [0]);
    }

    #[test]
    fn idle_groups_yield_for_some_ticks_to_a_group_in_use() {
        let rank = CampaignRank {
            is_unused: true,
            ..CampaignRank::default()
        };
        let mut campaigns = Campaigns {
            yielding: 2,
            ..Campaigns::default()
        };
        for expected in [CAMPAIGNS_YIELDING_MAX, CAMPAIGNS_YIELDING_MAX, 100] {
            campaigns.due = (0..100).map(|group| (rank, GroupId::new(group))).collect();
            let next = campaigns.next();
            let admitted = std::mem::replace(&mut campaigns, next).admit();
            assert_eq!(admitted.filter(|(_, starts)| *starts).count(), expected);
        }
    }

    #[test]
    fn fewest_attempts_go_first_then_the_longest_wait() {
        let due = [(2, 50), (0, 1), (1, 9), (0, 2)];
        assert_eq!(admitted(CAMPAIGNS_MAX - 3, &due), [3, 1, 2]);
    }

    #[test]
    fn long_outage_does_not_delay_an_election() {
        // Group 0 is idle and has lost many elections. The others are in use, and begin to lose.
        let mut ranks = vec![CampaignRank::default(); 1 + 2 * CAMPAIGNS_MAX];
        (0..100).for_each(|_| ranks[0].count(true));
        let starts = (0..30).map(|_| {
            let due = ranks.iter().zip(0..);
            let due = due.map(|(rank, group)| (rank.with_use(group > 0), GroupId::new(group)));
            let campaigns = Campaigns {
                due: due.collect(),
                ..Campaigns::default()
            };
            for (group, starts) in campaigns.admit() {
                ranks[group.get() as usize].count(starts);
            }
            ranks[0].waited_ticks.0
        });
        let longest_wait = starts.max().unwrap();
        assert!(longest_wait <= 2 * ATTEMPTS_MAX, "{longest_wait} rounds");
    }
}
