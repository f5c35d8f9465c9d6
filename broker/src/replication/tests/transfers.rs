//! Snapshot transfers between brokers, over simulated streams that can fail.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::{
    BrokerId, ByteSize, Envelope, ErrorCode, FRAME_HEADER_LEN, FrameHeader, Kind, Limits, LogIndex,
    Message, Offset, PeerMessage, SnapshotOpen, StreamReject, Term,
};
use quorate_storage::{DiskStorage, LogConfig, ReadMode, ReadOutcome, SimulatedStorage, Storage};
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use crate::peers::{BoxFuture, Lane, MessageReceiver};
use crate::replication::config::{Durability, GroupSpec, ReplicationConfig};
use crate::replication::group::Group;
use crate::replication::outbox::PeerSender;
use crate::replication::peer_inbox::PeerInbox;
use crate::replication::service::{Environment, PeerLinks, Replication};
use crate::replication::snapshot::stream::{
    ReceivedFrame, SnapshotDialer, SnapshotStream, StreamError, StreamFuture,
};
use crate::replication::snapshot::transfers::SnapshotTransfers;
use crate::replication::tests::node::{TAG, replica};
use crate::replication::tests::test_machine::{GROUP, TestMachine, TestProposal, time};

const LIMITS: Limits = Limits {
    batch_bytes_max: 1 << 20,
    established: true,
};

/// How a stream fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Break,
    Stall,
    Flip,
}

#[derive(Debug, Default)]
struct Net {
    peer_inboxes: Mutex<BTreeMap<BrokerId, Arc<PeerInbox<TestMachine>>>>,
    transfers: Mutex<BTreeMap<BrokerId, Arc<SnapshotTransfers<TestMachine>>>>,
    cut: Mutex<BTreeSet<BrokerId>>,
    /// The next fault, and the number of chunks before it.
    fault: Mutex<Option<(u64, Fault)>>,
    tracker: TaskTracker,
    opened: AtomicU64,
    chunks: AtomicU64,
    bytes: AtomicU64,
}

#[derive(Clone, Debug)]
struct Cable {
    net: Arc<Net>,
    me: BrokerId,
}

impl PeerSender for Cable {
    fn send(&self, to: BrokerId, _lane: Lane, messages: Vec<PeerMessage>) {
        let peer_inboxes = self.net.peer_inboxes.lock();
        let cut = self.net.cut.lock();
        match peer_inboxes.get(&to) {
            Some(peer_inbox) if !cut.contains(&self.me) && !cut.contains(&to) => {
                let channel = 1;
                let frame = Envelope { channel, messages }.encode().concat();
                let body = Bytes::copy_from_slice(&frame[FRAME_HEADER_LEN..]);
                let bytes = body.len();
                peer_inbox.deliver(self.me, Envelope::decode(body).unwrap().messages, bytes);
            }
            _ => peer_inboxes[&self.me].lost(to),
        }
    }
}

impl SnapshotDialer for Cable {
    fn open(&self, to: BrokerId) -> BoxFuture<Result<Box<dyn SnapshotStream>, StreamError>> {
        let Self { net, me } = self.clone();
        Box::pin(async move {
            net.opened.fetch_add(1, Ordering::Relaxed);
            let transfers = net.transfers.lock().get(&to).cloned();
            let transfers =
                transfers.ok_or_else(|| StreamError("the broker is not running".into()))?;
            let (ours, mut theirs) = Pipe::pair(&net);
            net.tracker
                .spawn(async move { transfers.serve(me, &mut theirs).await });
            Ok(Box::new(ours) as Box<dyn SnapshotStream>)
        })
    }
}

/// One end of a stream.
struct Pipe {
    net: Arc<Net>,
    out: mpsc::Sender<Bytes>,
    inward: mpsc::Receiver<Bytes>,
}

impl Pipe {
    fn pair(net: &Arc<Net>) -> (Self, Self) {
        let (there, from_here) = mpsc::channel(2);
        let (here, from_there) = mpsc::channel(2);
        let end = |out, inward| Self {
            net: Arc::clone(net),
            out,
            inward,
        };
        (end(there, from_there), end(here, from_here))
    }

    fn fault(&self) -> Option<Fault> {
        let chunk = self.net.chunks.fetch_add(1, Ordering::Relaxed);
        let due = |(after, _): &mut (u64, Fault)| chunk >= *after;
        self.net.fault.lock().take_if(due).map(|(_, fault)| fault)
    }
}

impl SnapshotStream for Pipe {
    fn send(&mut self, pieces: Vec<Bytes>) -> StreamFuture<'_, ()> {
        Box::pin(async move {
            let mut frame = pieces.concat();
            if frame[4] == Kind::SNAPSHOT_CHUNK.get() {
                self.net
                    .bytes
                    .fetch_add(frame.len() as u64, Ordering::Relaxed);
                match self.fault() {
                    Some(Fault::Break) => {
                        return Err(StreamError("the connection was lost".into()));
                    }
                    Some(Fault::Stall) => std::future::pending().await,
                    Some(Fault::Flip) => *frame.last_mut().unwrap() ^= 1,
                    None => {}
                }
            }
            let sent = self.out.send(frame.into()).await;
            sent.map_err(|_| StreamError("the receiver is gone".into()))
        })
    }

    fn receive(&mut self) -> StreamFuture<'_, Option<ReceivedFrame>> {
        Box::pin(async move {
            let Some(frame) = self.inward.recv().await else {
                return Ok(None);
            };
            let header = FrameHeader::parse(frame.first_chunk().unwrap(), &LIMITS)
                .map_err(|error| StreamError(error.to_string()))?;
            let body = frame.slice(FRAME_HEADER_LEN..);
            Ok(Some(ReceivedFrame { header, body }))
        })
    }
}

fn broker(id: u64) -> BrokerId {
    BrokerId::new(u16::try_from(id).unwrap())
}

struct Member {
    replication: Replication<TestMachine>,
    group: Group<TestMachine>,
    storage: Arc<dyn Storage>,
}

struct Cluster {
    net: Arc<Net>,
    root: PathBuf,
    segment_bytes: u64,
    members: BTreeMap<u64, Member>,
    numbers: u64,
}

impl Cluster {
    async fn in_memory() -> Self {
        let volume = || Arc::new(SimulatedStorage::inline()) as Arc<dyn Storage>;
        Self::start("/".into(), 4096 + 3000, volume).await
    }

    async fn start(root: PathBuf, segment_bytes: u64, volume: fn() -> Arc<dyn Storage>) -> Self {
        let mut cluster = Self {
            net: Arc::default(),
            root,
            segment_bytes,
            members: BTreeMap::new(),
            numbers: 0,
        };
        for id in 1..=3 {
            cluster.join(id, volume()).await;
        }
        cluster
    }

    fn spec(&self, id: u64) -> GroupSpec {
        GroupSpec {
            group: GROUP,
            tag: TAG,
            replica: replica(id),
            voters: [1, 2, 3].map(replica).to_vec(),
            holders: [1, 2, 3].map(|id| (replica(id), broker(id))).to_vec(),
            dir: self.root.join(format!("g{id}")),
            log: LogConfig {
                segment_bytes: ByteSize::new(self.segment_bytes),
                segment_age: Duration::ZERO,
                compacted: false,
            },
            durability: Durability::Flush,
            release: false,
        }
    }

    async fn join(&mut self, id: u64, storage: Arc<dyn Storage>) {
        let environment = Environment {
            storage: Arc::clone(&storage),
            now: Arc::new(|| time(1)),
            tracker: TaskTracker::new(),
            state_log: self.root.join(format!("state{id}.log")).into(),
            peers: None,
            metrics: Arc::default(),
        };
        let config = ReplicationConfig {
            tick: Duration::from_millis(5),
            tail_bytes_max: ByteSize::new(2000),
            ..ReplicationConfig::default()
        };
        let cable = Arc::new(Cable {
            net: Arc::clone(&self.net),
            me: broker(id),
        });
        let links = PeerLinks {
            sender: Some(Arc::clone(&cable) as Arc<dyn PeerSender>),
            dialer: Some(cable),
        };
        let replication =
            Replication::start_with(environment, config, links, &Default::default()).unwrap();
        let peer_inbox = Arc::clone(&replication.0.peer_inbox);
        let transfers = Arc::clone(&replication.0.transfers);
        self.net.peer_inboxes.lock().insert(broker(id), peer_inbox);
        self.net.transfers.lock().insert(broker(id), transfers);
        let opened = replication
            .open(self.spec(id), TestMachine::default())
            .await;
        let member = Member {
            replication,
            group: opened.unwrap(),
            storage,
        };
        self.members.insert(id, member);
    }

    /// Restarts a broker.
    async fn restart(&mut self, id: u64) {
        let member = self.members.remove(&id).unwrap();
        member.replication.shutdown().await;
        self.join(id, member.storage).await;
    }

    fn group(&self, id: u64) -> &Group<TestMachine> {
        &self.members[&id].group
    }

    async fn leader(&self) -> u64 {
        loop {
            for id in 1..=3 {
                let cut = self.net.cut.lock().contains(&broker(id));
                if !cut && self.group(id).status().ready {
                    return id;
                }
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Writes `count` batches through the current leader.
    async fn write(&mut self, count: u64, len: usize) {
        let mut left = count;
        while left > 0 {
            let leader = self.leader().await;
            let number = self.numbers;
            self.numbers += 1;
            let ask = TestProposal::Write {
                number,
                records: 1,
                len,
            };
            let ticket = self.group(leader).propose(ask).await.unwrap();
            left -= u64::from(ticket.await.is_ok());
        }
    }

    /// Removes all but the last segments on the replicas that are connected.
    async fn trim(&self) -> LogIndex {
        let leader = self.leader().await;
        let segments = self.group(leader).reader().segments();
        let point = segments[segments.len() - 4].last_index;
        loop {
            let leader = self.leader().await;
            let asked = self
                .group(leader)
                .propose(TestProposal::Trim(point))
                .await
                .unwrap();
            let trimmed = asked.await.is_ok();
            if trimmed && self.group(leader).reader().first_index() > point {
                return point;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Isolates one replica while the others write and remove segments.
    async fn leave_behind(&mut self) -> (u64, LogIndex) {
        let behind = self.leader().await % 3 + 1;
        self.write(3, 500).await;
        self.net.cut.lock().insert(broker(behind));
        self.write(60, 500).await;
        (behind, self.trim().await)
    }

    fn heal(&self) {
        self.net.cut.lock().clear();
    }

    /// Waits until a replica has applied everything that is committed now.
    async fn caught_up(&self, id: u64) {
        let last = self.group(self.leader().await).status().commit;
        let mut status = self.group(id).watch();
        let caught_up = status.wait_for(|status| status.applied >= last);
        caught_up.await.unwrap();
    }

    /// All batches that a replica can read.
    fn content(&self, id: u64) -> Vec<Bytes> {
        let reader = self.group(id).reader();
        let mut next = reader.log_start();
        let end = reader.log_end();
        let mut all = Vec::new();
        while next < end {
            let read = reader.read(next, end, 1 << 20, ReadMode::Blocking).unwrap();
            let ReadOutcome::Batches(batches) = read else {
                panic!("a blocking read does not block");
            };
            next = batches.last().unwrap().next_offset();
            all.extend(batches.into_iter().map(|batch| batch.into_bytes()));
        }
        all
    }

    fn incoming(&self, id: u64) -> usize {
        let dir = self.spec(id).dir;
        let entries = self.members[&id].storage.list(&dir).unwrap();
        entries
            .iter()
            .filter(|entry| entry.name.ends_with(".incoming"))
            .count()
    }

    fn opened(&self) -> u64 {
        self.net.opened.load(Ordering::Relaxed)
    }

    async fn all_alike(&self) {
        for id in [1, 2, 3] {
            self.caught_up(id).await;
        }
        let contents = [1, 2, 3].map(|id| self.content(id));
        assert!(!contents[0].is_empty());
        assert_eq!(contents[0], contents[1]);
        assert_eq!(contents[0], contents[2]);
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        tokio::time::timeout(Duration::from_secs(60), test)
            .await
            .expect("the test ends in time");
    });
}

#[test]
fn follower_that_needs_removed_entries_gets_a_snapshot() {
    run(async {
        let mut cluster = Cluster::in_memory().await;
        let (behind, point) = cluster.leave_behind().await;
        let handle = cluster.group(behind).clone();
        let before = handle.reader().log_end();
        assert!(handle.status().commit < point && before > Offset::ZERO);
        cluster.heal();
        cluster.caught_up(behind).await;
        assert_eq!(cluster.opened(), 1);
        assert_eq!(handle.reader().first_index(), point.next());
        assert!(
            handle.reader().log_start() >= before,
            "its old records are removed"
        );
        assert!(handle.status().applied > point);
        cluster.write(5, 500).await;
        cluster.caught_up(behind).await;
        cluster.all_alike().await;
        assert_eq!(cluster.incoming(behind), 0);
        // The replica votes again: without it, the others have no majority.
        let away = (1..=3).find(|id| *id != behind).unwrap();
        cluster.net.cut.lock().insert(broker(away));
        cluster.write(5, 500).await;
        cluster.heal();
        cluster.restart(behind).await;
        cluster.caught_up(behind).await;
        cluster.all_alike().await;
    });
}

#[test]
fn leader_without_its_first_checkpoint_sends_a_later_one() {
    run(async {
        let mut cluster = Cluster::in_memory().await;
        let (behind, point) = cluster.leave_behind().await;
        let name = format!("{:020}.ckpt", point.get());
        for id in (1..=3).filter(|id| *id != behind) {
            while cluster.group(id).reader().first_index() <= point {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let (member, dir) = (&cluster.members[&id], cluster.spec(id).dir);
            member.storage.remove(&dir.join(&name)).unwrap();
        }
        cluster.heal();
        cluster.all_alike().await;
        assert_eq!(cluster.group(behind).reader().first_index(), point.next());
        cluster.restart(behind).await;
        let away = (1..=3).find(|id| *id != behind).unwrap();
        cluster.net.cut.lock().insert(broker(away));
        cluster.write(5, 500).await;
        cluster.heal();
        cluster.all_alike().await;
    });
}

#[test]
fn files_move_between_disks_with_threads_of_their_own() {
    run(async {
        let root = tempfile::tempdir().unwrap();
        let volume = || Arc::new(DiskStorage::new()) as Arc<dyn Storage>;
        let mut cluster = Cluster::start(root.path().to_owned(), 3 << 20, volume).await;
        let behind = cluster.leader().await % 3 + 1;
        cluster.net.cut.lock().insert(broker(behind));
        cluster.write(40, 700_000).await;
        let point = cluster.trim().await;
        cluster.heal();
        cluster.caught_up(behind).await;
        assert_eq!(cluster.group(behind).reader().first_index(), point.next());
        assert!(cluster.net.chunks.load(Ordering::Relaxed) > 6);
        cluster.all_alike().await;
    });
}

#[test]
fn broken_transfer_resumes_without_sending_whole_files_again() {
    run(async {
        let mut cluster = Cluster::in_memory().await;
        let (behind, point) = cluster.leave_behind().await;
        *cluster.net.fault.lock() = Some((2, Fault::Break));
        cluster.heal();
        cluster.caught_up(behind).await;
        assert!(cluster.opened() >= 2);
        assert_eq!(cluster.group(behind).reader().first_index(), point.next());
        let files = cluster.net.chunks.load(Ordering::Relaxed);
        assert_eq!(files, 1 + 2 + 1, "whole files are not sent again");
        cluster.all_alike().await;
    });
}

#[test]
fn damaged_chunk_ends_the_transfer_and_it_is_retried() {
    run(async {
        let mut cluster = Cluster::in_memory().await;
        let (behind, _) = cluster.leave_behind().await;
        *cluster.net.fault.lock() = Some((1, Fault::Flip));
        cluster.heal();
        cluster.caught_up(behind).await;
        assert!(cluster.opened() >= 2);
        cluster.all_alike().await;
    });
}

#[test]
fn stalled_transfer_ends_and_is_retried() {
    run(async {
        let mut cluster = Cluster::in_memory().await;
        let (behind, _) = cluster.leave_behind().await;
        *cluster.net.fault.lock() = Some((1, Fault::Stall));
        cluster.heal();
        cluster.caught_up(behind).await;
        assert_eq!(cluster.opened(), 2);
        cluster.all_alike().await;
    });
}

#[test]
fn closing_group_ends_its_transfer() {
    run(async {
        let mut cluster = Cluster::in_memory().await;
        let (behind, _) = cluster.leave_behind().await;
        *cluster.net.fault.lock() = Some((1, Fault::Stall));
        cluster.heal();
        while cluster.net.chunks.load(Ordering::Relaxed) < 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let dir = cluster.spec(behind).dir;
        let member = &cluster.members[&behind];
        member
            .replication
            .delete(GROUP, replica(behind), dir.clone())
            .await
            .unwrap();
        assert!(!member.storage.exists(&dir).unwrap());
    });
}

#[test]
fn restart_during_a_transfer_keeps_the_old_log() {
    run(async {
        let mut cluster = Cluster::in_memory().await;
        let (behind, point) = cluster.leave_behind().await;
        *cluster.net.fault.lock() = Some((2, Fault::Stall));
        cluster.heal();
        while cluster.net.chunks.load(Ordering::Relaxed) < 3 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(cluster.incoming(behind) > 0);
        cluster.net.cut.lock().insert(broker(behind));
        cluster.restart(behind).await;
        assert_eq!(cluster.incoming(behind), 0);
        assert!(cluster.group(behind).reader().last_index() < point);
        cluster.heal();
        cluster.caught_up(behind).await;
        cluster.all_alike().await;
    });
}

#[test]
fn snapshot_request_is_refused_unless_it_is_valid() {
    run(async {
        let mut cluster = Cluster::in_memory().await;
        let (behind, point) = cluster.leave_behind().await;
        let leader = cluster.leader().await;
        let transfers = Arc::clone(&cluster.members[&leader].replication.0.transfers);
        let open = SnapshotOpen {
            group: GROUP,
            tag: TAG,
            from: replica(behind),
            index: point,
            term: Term::new(1),
        };
        let ask = async |from: u64, open: SnapshotOpen| {
            let (mut ours, mut theirs) = Pipe::pair(&cluster.net);
            let serving = transfers.serve(broker(from), &mut theirs);
            let asking = async {
                ours.send(vec![open.to_frame()]).await.unwrap();
                let answer = ours.receive().await.unwrap().unwrap();
                let reject = StreamReject::decode_frame(&answer.header, &answer.body);
                reject.unwrap().code
            };
            tokio::join!(serving, asking).1
        };
        let stranger = (1..=3).find(|id| *id != behind && *id != leader).unwrap();
        assert_eq!(ask(stranger, open).await, ErrorCode::AUTHORIZATION_FAILED);
        let other = SnapshotOpen {
            tag: quorate_protocol::GroupTag::new(77),
            ..open
        };
        assert_eq!(ask(behind, other).await, ErrorCode::UNKNOWN_PARTITION);
        for index in [point.prev(), point.next()] {
            let elsewhere = SnapshotOpen { index, ..open };
            assert_eq!(ask(behind, elsewhere).await, ErrorCode::PRECONDITION_FAILED);
        }
    });
}
