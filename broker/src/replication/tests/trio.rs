//! Several brokers through the public interface, with a simulated network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_net::memory::MemoryAccount;
use quorate_protocol::{
    BrokerHeartbeat, BrokerId, ByteSize, Envelope, FRAME_HEADER_LEN, GroupId, LogIndex, PeerMessage,
};
use quorate_storage::{Crash, LogConfig, SimulatedStorage, Storage};
use tokio_util::task::TaskTracker;

use crate::peers::{HeartbeatFrame, Lane, MessageReceiver};
use crate::replication::config::{Durability, GroupSpec, ReplicationConfig};
use crate::replication::group::Group;
use crate::replication::inbox::Inbox;
use crate::replication::machine::RaftRole;
use crate::replication::membership::Change;
use crate::replication::open_error::OpenError;
use crate::replication::outbox::PeerSender;
use crate::replication::peer_inbox::{HEARTBEATS_MAX, PeerInbox};
use crate::replication::service::{Environment, Replication};
use crate::replication::tests::node::{TAG, replica};
use crate::replication::tests::test_machine::{GROUP, Receipt, TestMachine, TestProposal, time};
use crate::replication::ticket::{GroupError, Ticket};

pub(super) const TICK: Duration = Duration::from_millis(5);

/// The lanes for appends to one broker, which carry only what the test lets them.
#[derive(Debug)]
pub(super) struct SlowLink {
    to: BrokerId,
    pub(super) queue: VecDeque<(BrokerId, PeerMessage)>,
    pub(super) sent_bytes: usize,
    /// The bytes of the first message that have been carried.
    carried_bytes: usize,
}

impl SlowLink {
    pub(super) const fn to(to: BrokerId) -> Self {
        Self {
            to,
            queue: VecDeque::new(),
            sent_bytes: 0,
            carried_bytes: 0,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Net {
    pub(super) slow: Mutex<Option<SlowLink>>,
    pub(super) peer_inboxes: Mutex<BTreeMap<BrokerId, Arc<PeerInbox<TestMachine>>>>,
    /// Isolated brokers.
    pub(super) cut: Mutex<BTreeSet<BrokerId>>,
    /// The current process of each broker. Messages of earlier processes are dropped.
    lives: Mutex<BTreeMap<BrokerId, u64>>,
    /// Number of envelopes, and of messages in them.
    carried: Mutex<(u64, u64)>,
}

impl Net {
    /// Lets the slow link carry so many bytes.
    pub(super) fn carry(&self, bytes: usize) {
        let mut slow = self.slow.lock();
        let link = slow.as_mut().unwrap();
        link.carried_bytes += bytes;
        while let Some((from, message)) = link.queue.pop_front() {
            let len = Envelope::encoded_len(&message);
            if len > link.carried_bytes {
                return link.queue.push_front((from, message));
            }
            link.carried_bytes -= len;
            self.peer_inboxes.lock()[&link.to].deliver(from, vec![message], len);
        }
        link.carried_bytes = 0;
    }
}

#[derive(Debug)]
struct Cable {
    net: Arc<Net>,
    me: BrokerId,
    life: u64,
}

impl PeerSender for Cable {
    fn send(&self, to: BrokerId, lane: Lane, messages: Vec<PeerMessage>) {
        if self.net.lives.lock().get(&self.me) != Some(&self.life) {
            return;
        }
        let mut slow = self.net.slow.lock();
        if let Some(link) = slow.as_mut().filter(|link| link.to == to)
            && lane == Lane::Append
        {
            link.sent_bytes += messages.iter().map(Envelope::encoded_len).sum::<usize>();
            let from_me = |message| (self.me, message);
            return link.queue.extend(messages.into_iter().map(from_me));
        }
        drop(slow);
        {
            let mut carried = self.net.carried.lock();
            *carried = (carried.0 + 1, carried.1 + messages.len() as u64);
        }
        let peer_inboxes = self.net.peer_inboxes.lock();
        let cut = self.net.cut.lock();
        match peer_inboxes.get(&to) {
            Some(peer_inbox)
                if peer_inboxes.contains_key(&self.me)
                    && !cut.contains(&self.me)
                    && !cut.contains(&to) =>
            {
                let envelope = Envelope {
                    channel: 1,
                    messages,
                };
                let frame = envelope.encode().concat();
                let body = Bytes::copy_from_slice(&frame[FRAME_HEADER_LEN..]);
                let bytes = body.len();
                peer_inbox.deliver(self.me, Envelope::decode(body).unwrap().messages, bytes);
            }
            // A stopped broker sends nothing and is not notified.
            _ => drop(
                peer_inboxes
                    .get(&self.me)
                    .map(|peer_inbox| peer_inbox.lost(to)),
            ),
        }
    }
}

pub(super) fn broker(id: u64) -> BrokerId {
    BrokerId::new(u16::try_from(id).unwrap())
}

pub(super) struct Member {
    pub(super) replication: Replication<TestMachine>,
    pub(super) group: Group<TestMachine>,
}

pub(super) struct ThreeBrokers {
    pub(super) net: Arc<Net>,
    pub(super) members: BTreeMap<u64, Member>,
    pub(super) disks: BTreeMap<u64, Arc<SimulatedStorage>>,
    pub(super) starts: u64,
}

pub(super) fn spec(group: GroupId, id: u64, holders: &[u64]) -> GroupSpec {
    GroupSpec {
        group,
        tag: TAG,
        replica: replica(id),
        voters: [1, 2, 3].map(replica).to_vec(),
        holders: holders
            .iter()
            .map(|id| (replica(*id), broker(*id)))
            .collect(),
        dir: PathBuf::from(format!("/g{group}")),
        log: LogConfig {
            segment_bytes: ByteSize::new(1 << 20),
            segment_age: Duration::ZERO,
            compacted: false,
        },
        durability: Durability::Flush,
        release: false,
    }
}

impl ThreeBrokers {
    pub(super) async fn start() -> Self {
        Self::start_as(Durability::Flush).await
    }

    pub(super) async fn start_as(durability: Durability) -> Self {
        let mut brokers = Self {
            net: Arc::default(),
            members: BTreeMap::new(),
            disks: BTreeMap::new(),
            starts: 0,
        };
        for id in 1..=3 {
            let spec = GroupSpec {
                durability,
                ..spec(GROUP, id, &[1, 2, 3])
            };
            brokers.open(id, spec).await.unwrap();
        }
        brokers
    }

    async fn join(&mut self, id: u64, holders: &[u64]) {
        self.open(id, spec(GROUP, id, holders)).await.unwrap();
    }

    /// Starts a broker, on its old disk if it had one.
    pub(super) async fn open(&mut self, id: u64, spec: GroupSpec) -> Result<(), OpenError> {
        let disk = self
            .disks
            .entry(id)
            .or_insert_with(|| Arc::new(SimulatedStorage::inline()));
        let storage = Arc::clone(disk) as Arc<dyn Storage>;
        let environment = Environment {
            storage,
            now: Arc::new(|| time(1)),
            tracker: TaskTracker::new(),
            state_log: PathBuf::from("/state.log").into(),
            peers: None,
            metrics: Arc::default(),
        };
        let config = ReplicationConfig {
            tick: TICK,
            ..ReplicationConfig::default()
        };
        let life = {
            let mut lives = self.net.lives.lock();
            let life = lives.entry(broker(id)).or_default();
            self.starts += 1;
            *life = self.starts;
            *life
        };
        let cable = Cable {
            net: Arc::clone(&self.net),
            me: broker(id),
            life,
        };
        let started = Replication::start_among(environment, config, Arc::new(cable));
        let (replication, _inbound) = started.unwrap();
        let peer_inbox = Arc::clone(&replication.0.peer_inbox);
        self.net.peer_inboxes.lock().insert(broker(id), peer_inbox);
        let group = replication.open(spec, TestMachine::default()).await?;
        self.members.insert(id, Member { replication, group });
        Ok(())
    }

    /// Crashes a broker. Depending on `crash`, unflushed writes are lost.
    pub(super) fn crash(&mut self, id: u64, crash: Crash) {
        self.net.peer_inboxes.lock().remove(&broker(id));
        self.net.lives.lock().remove(&broker(id));
        drop(self.members.remove(&id));
        self.disks[&id].crash(crash);
    }

    pub(super) fn group(&self, id: u64) -> &Group<TestMachine> {
        &self.members[&id].group
    }

    /// Waits until one of these replicas is a ready leader.
    pub(super) async fn leader(&self, among: &[u64]) -> u64 {
        loop {
            for id in among {
                if self.group(*id).status().ready {
                    return *id;
                }
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub(super) async fn propose(&self, id: u64, number: u64) -> Ticket<Receipt> {
        let ask = TestProposal::Write {
            number,
            records: 2,
            len: 30,
        };
        self.group(id).propose(ask).await.unwrap()
    }

    pub(super) async fn applied(&self, id: u64, index: LogIndex) {
        let mut status = self.group(id).watch();
        status
            .wait_for(|status| status.applied >= index)
            .await
            .unwrap();
    }
}

pub(super) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        tokio::time::timeout(Duration::from_secs(30), test)
            .await
            .expect("the test ends in time");
    });
}

#[test]
fn three_brokers_agree_and_outlive_their_leader() {
    run(async {
        let mut brokers = ThreeBrokers::start().await;
        let leader = brokers.leader(&[1, 2, 3]).await;
        for number in 0..20 {
            let receipt = brokers.propose(leader, number).await.await.unwrap();
            assert_eq!(receipt.offset.get(), number * 2);
        }
        let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
        let last = brokers.group(leader).status().last;
        for id in 1..=3 {
            brokers.applied(id, last).await;
        }
        brokers.net.peer_inboxes.lock().remove(&broker(leader));
        drop(brokers.members.remove(&leader));
        let next = brokers.leader(&others).await;
        let receipt = brokers.propose(next, 20).await.await.unwrap();
        assert_eq!(receipt.offset.get(), 40, "nothing was lost");
    });
}

#[test]
fn messages_of_many_groups_share_envelopes() {
    run(async {
        let brokers = ThreeBrokers::start().await;
        brokers.leader(&[1, 2, 3]).await;
        let mut groups = Vec::new();
        for group in 100..200 {
            for id in 1..=3 {
                let spec = spec(GroupId::new(group), id, &[1, 2, 3]);
                let opened = brokers.members[&id]
                    .replication
                    .open(spec, TestMachine::default());
                groups.push(opened.await.unwrap());
            }
        }
        for chunk in groups.chunks(3) {
            while !chunk.iter().any(|group| group.status().ready) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        let before = *brokers.net.carried.lock();
        while brokers.net.carried.lock().1 < before.1 + 5000 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let after = *brokers.net.carried.lock();
        let times = after.0 - before.0;
        let messages = after.1 - before.1;
        assert!(
            messages > 5 * times,
            "{messages} messages in {times} envelopes"
        );
        let led = brokers.members[&1].replication.inspect_led().await;
        for (_, seen) in led {
            assert_eq!(seen.progress.len(), 3);
            assert!(seen.progress.iter().all(|member| member.active));
        }
    });
}

#[test]
fn refused_proposal_names_the_new_leader_after_a_transfer() {
    run(async {
        let brokers = ThreeBrokers::start().await;
        let leader = brokers.leader(&[1, 2, 3]).await;
        let next = leader % 3 + 1;
        brokers.propose(leader, 0).await.await.unwrap();
        brokers.group(leader).transfer(replica(next));
        let waiting = brokers.propose(leader, 1).await;
        let Err(GroupError::NotLeader { leader: hint, .. }) = waiting.await else {
            panic!("nothing is appended while leadership moves");
        };
        assert_eq!(hint, Some(replica(next)));
        assert_eq!(brokers.leader(&[1, 2, 3]).await, next);
        // A transfer to an isolated replica is aborted, and waiting proposals are appended.
        let isolated = next % 3 + 1;
        brokers.net.cut.lock().insert(broker(isolated));
        brokers.group(next).transfer(replica(isolated));
        brokers.propose(next, 2).await.await.unwrap();
    });
}

#[test]
fn isolated_leader_confirms_no_read() {
    run(async {
        let brokers = ThreeBrokers::start().await;
        let leader = brokers.leader(&[1, 2, 3]).await;
        let receipt = brokers.propose(leader, 0).await.await.unwrap();
        brokers.group(leader).read_barrier().await.unwrap();
        assert!(brokers.group(leader).status().applied >= receipt.index);
        let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
        let refused = brokers.group(others[0]).read_barrier().await;
        assert!(matches!(refused, Err(GroupError::NotLeader { .. })));
        brokers.net.cut.lock().insert(broker(leader));
        let stale = brokers.group(leader).read_barrier();
        let elsewhere = async {
            let next = brokers.leader(&others).await;
            brokers.propose(next, 1).await.await.unwrap();
            brokers.group(next).read_barrier().await
        };
        let (stale, fresh) = tokio::join!(stale, elsewhere);
        assert!(
            matches!(stale, Err(GroupError::NotLeader { .. })),
            "{stale:?}"
        );
        fresh.unwrap();
    });
}

#[test]
fn learner_replaces_a_voter() {
    run(async {
        let mut brokers = ThreeBrokers::start().await;
        let leader = brokers.leader(&[1, 2, 3]).await;
        let gone = leader % 3 + 1;
        for number in 0..5 {
            brokers.propose(leader, number).await.await.unwrap();
        }
        let mut holders = vec![1, 2, 3, 4];
        brokers.join(4, &holders).await;
        let changed = brokers
            .group(leader)
            .change(vec![Change::Voter(replica(4))]);
        assert!(matches!(changed.await, Err(GroupError::ChangeRefused(_))));
        holders.retain(|id| *id != gone);
        let assigned = spec(GROUP, leader, &holders).holders;
        brokers.members[&leader]
            .replication
            .set_holders(GROUP, assigned);
        let learner = brokers
            .group(leader)
            .change(vec![Change::Learner(replica(4))]);
        learner.await.unwrap();
        let last = brokers.group(leader).status().last;
        brokers.applied(4, last).await;
        let swap = vec![Change::Voter(replica(4)), Change::Remove(replica(gone))];
        brokers.group(leader).change(swap).await.unwrap();
        loop {
            let seen = brokers.group(leader).inspect().await.unwrap();
            if !seen.membership.joint() {
                let voters: Vec<_> = holders.iter().copied().map(replica).collect();
                assert_eq!(seen.membership.voters, voters);
                break;
            }
            tokio::task::yield_now().await;
        }
        brokers.net.cut.lock().insert(broker(gone));
        brokers.propose(leader, 5).await.await.unwrap();
    });
}

#[test]
fn new_replica_learns_its_leaders_broker_from_messages() {
    run(async {
        let mut brokers = ThreeBrokers::start().await;
        let leader = brokers.leader(&[1, 2, 3]).await;
        brokers.join(4, &[4]).await;
        let assigned = spec(GROUP, leader, &[1, 2, 3, 4]).holders;
        brokers.members[&leader]
            .replication
            .set_holders(GROUP, assigned);
        let learner = brokers
            .group(leader)
            .change(vec![Change::Learner(replica(4))]);
        learner.await.unwrap();
        let receipt = brokers.propose(leader, 0).await.await.unwrap();
        brokers.applied(4, receipt.index).await;
        assert_eq!(brokers.group(4).status().role, RaftRole::Follower);
        assert_eq!(brokers.group(4).status().leader, Some(replica(leader)));
        brokers.net.cut.lock().insert(broker(4));
        let mut status = brokers.group(4).watch();
        let missed = status.wait_for(|status| status.leader.is_none());
        missed.await.unwrap();
        brokers.net.cut.lock().clear();
        let mut status = brokers.group(4).watch();
        let heard = status.wait_for(|status| status.leader == Some(replica(leader)));
        heard.await.unwrap();
    });
}

#[test]
fn broker_heartbeat_beyond_a_full_queue_is_dropped() {
    let peer_inbox = PeerInbox::<TestMachine>::new(
        Arc::new(Inbox::new()),
        Arc::default(),
        &MemoryAccount::default(),
    );
    for _ in 0..=HEARTBEATS_MAX {
        let frame = HeartbeatFrame::Heartbeat(BrokerHeartbeat::default());
        peer_inbox.deliver_heartbeat(broker(2), frame);
    }
    assert_eq!(peer_inbox.take_heartbeats().len(), HEARTBEATS_MAX);
}

#[test]
fn full_inbox_holds_the_next_envelope_back() {
    run(async {
        let brokers = ThreeBrokers::start().await;
        let peer_inbox = Arc::clone(&brokers.net.peer_inboxes.lock()[&broker(1)]);
        assert!(peer_inbox.backpressure().is_none());
        peer_inbox.deliver(broker(2), Vec::new(), 33 << 20);
        let room = peer_inbox.backpressure().expect("the inbox is full");
        // The next input wakes the shard, which then releases the bytes.
        brokers.group(1).inspect().await;
        room.await;
        assert!(peer_inbox.backpressure().is_none());
    });
}

#[test]
fn inbox_of_a_small_account_is_full_earlier() {
    let account = MemoryAccount::new(64_000);
    let peer_inbox =
        PeerInbox::<TestMachine>::new(Arc::new(Inbox::new()), Arc::default(), &account);
    peer_inbox.deliver(broker(2), Vec::new(), 999);
    assert!(peer_inbox.backpressure().is_none());
    peer_inbox.deliver(broker(2), Vec::new(), 1);
    assert!(peer_inbox.backpressure().is_some());
}
