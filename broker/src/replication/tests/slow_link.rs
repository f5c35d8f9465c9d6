//! A broker that is far behind returns over a link with a rate, on which heartbeats overtake
//! appends.

use std::time::Duration;

use quorate_protocol::GroupId;

use crate::peers::MessageReceiver;
use crate::replication::group::Group;
use crate::replication::tests::test_machine::{TestMachine, TestProposal};
use crate::replication::tests::trio::{SlowLink, TICK, ThreeBrokers, broker, spec};

/// The bytes of one batch.
const BATCH_BYTES: usize = 20_000;
/// A second, at the default tick.
const TICKS_PER_SECOND: usize = 20;

/// Broker 1 leads all groups, and broker 3 is behind the link.
struct Lagging {
    brokers: ThreeBrokers,
    /// The replicas of each group on the brokers 1 and 3.
    groups: Vec<[Group<TestMachine>; 2]>,
    /// The leader of a group in which broker 3 lacks nothing.
    small: Group<TestMachine>,
    number: u64,
}

impl Lagging {
    async fn by(groups: u32, batches: usize) -> Self {
        let brokers = ThreeBrokers::start().await;
        let mut opened = Vec::new();
        for group in 100..=100 + groups {
            let mut replicas = Vec::new();
            for id in 1..=3 {
                let spec = spec(GroupId::new(group), id, &[1, 2, 3]);
                let replication = &brokers.members[&id].replication;
                let opened = replication.open(spec, TestMachine::default()).await;
                replicas.push(opened.unwrap());
            }
            replicas[0].campaign();
            let mut status = replicas[0].watch();
            status.wait_for(|status| status.ready).await.unwrap();
            opened.push([replicas[0].clone(), replicas[2].clone()]);
        }
        let [small, _] = opened.pop().unwrap();
        let mut lagging = Self {
            brokers,
            groups: opened,
            small,
            number: 0,
        };
        lagging.brokers.net.cut.lock().insert(broker(3));
        for [leader, _] in lagging.groups.clone() {
            for _ in 0..batches {
                lagging.write(&leader, BATCH_BYTES).await;
            }
        }
        *lagging.brokers.net.slow.lock() = Some(SlowLink::to(broker(3)));
        lagging.brokers.net.cut.lock().clear();
        lagging
    }

    /// Returns once the batch is committed.
    fn write(
        &mut self,
        leader: &Group<TestMachine>,
        len: usize,
    ) -> impl Future<Output = ()> + use<> {
        self.number += 1;
        let (leader, number, records) = (leader.clone(), self.number, 1);
        async move {
            let proposal = TestProposal::Write {
                number,
                records,
                len,
            };
            leader.propose(proposal).await.unwrap().await.unwrap();
        }
    }

    /// Runs the link until `is_done`, and returns the ticks.
    async fn run(&self, bytes_per_second: usize, is_done: impl Fn() -> bool) -> usize {
        let mut ticks = 0;
        while !is_done() {
            tokio::time::sleep(TICK).await;
            self.brokers.net.carry(bytes_per_second / TICKS_PER_SECOND);
            ticks += 1;
            assert!(ticks < 100 * TICKS_PER_SECOND, "no end in 100 s");
        }
        ticks
    }

    fn has_caught_up(&self) -> bool {
        let is_equal =
            |[leader, behind]: &[Group<_>; 2]| behind.status().last == leader.status().last;
        self.groups.iter().all(is_equal)
    }

    fn sent_bytes(&self) -> usize {
        self.brokers.net.slow.lock().as_ref().unwrap().sent_bytes
    }
}

#[tokio::test(start_paused = true)]
async fn follower_gains_most_of_its_link() {
    for (groups, batches) in [(1, 1_000), (8, 125), (200, 5)] {
        for rate in [1_000_000, 5_000_000] {
            let lagging = Lagging::by(groups, batches).await;
            let missing = groups as usize * batches * BATCH_BYTES;
            let ticks = lagging.run(rate, || lagging.has_caught_up()).await;
            let (carried, sent) = (ticks * rate / TICKS_PER_SECOND, lagging.sent_bytes());
            let case = format!("{groups} groups at {rate}: {ticks} ticks, {sent} bytes sent");
            assert!(10 * missing >= 8 * carried, "{case}");
            assert!(10 * sent <= 11 * missing, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn probes_are_sent_once_on_a_very_slow_link() {
    let (lagging, missing) = (Lagging::by(100, 7).await, 100 * 7 * BATCH_BYTES);
    lagging.run(200_000, || lagging.has_caught_up()).await;
    let sent = lagging.sent_bytes();
    assert!(100 * sent <= 105 * missing, "{sent} bytes for {missing}");
}

#[tokio::test(start_paused = true)]
async fn small_group_commits_while_others_catch_up() {
    let (mut lagging, rate) = (Lagging::by(200, 5).await, 1_000_000);
    lagging.brokers.net.cut.lock().insert(broker(2));
    for _ in 0..10 {
        let small = lagging.small.clone();
        let writing = tokio::task::LocalSet::new();
        let write = writing.spawn_local(lagging.write(&small, 100));
        let running = lagging.run(rate, || write.is_finished());
        let ticks = writing.run_until(running).await;
        write.await.unwrap();
        assert!(ticks <= 3 * TICKS_PER_SECOND / 2, "{ticks} ticks");
    }
    assert!(!lagging.has_caught_up());
}

#[tokio::test(start_paused = true)]
async fn publisher_above_the_rate_does_not_fill_the_lane() {
    let mut lagging = Lagging::by(8, 0).await;
    for round in 0..250 {
        for [leader, _] in lagging.groups.clone() {
            lagging.write(&leader, BATCH_BYTES).await;
        }
        tokio::time::sleep(TICK).await;
        lagging.brokers.net.carry(50_000);
        let queued = lagging.sent_bytes().saturating_sub(round * 50_000);
        assert!(queued < 4_500_000, "{queued} bytes in round {round}");
    }
    lagging.run(5_000_000, || lagging.has_caught_up()).await;
    assert!(10 * lagging.sent_bytes() <= 11 * 250 * 8 * BATCH_BYTES);
}

#[tokio::test(start_paused = true)]
async fn appends_that_vanish_without_notice_are_sent_again() {
    let lagging = Lagging::by(8, 20).await;
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        lagging.brokers.net.carry(300_000);
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut slow = lagging.brokers.net.slow.lock();
        assert!(slow.as_mut().unwrap().queue.drain(..).count() > 0);
    }
    lagging.run(1_000_000, || lagging.has_caught_up()).await;
}

#[tokio::test(start_paused = true)]
async fn loss_empties_the_window_once_for_all_groups() {
    let lagging = Lagging::by(200, 5).await;
    for _ in 0..50 {
        tokio::time::sleep(TICK).await;
        lagging
            .brokers
            .net
            .slow
            .lock()
            .as_mut()
            .unwrap()
            .queue
            .clear();
        let before = lagging.sent_bytes();
        lagging.brokers.net.peer_inboxes.lock()[&broker(1)].lost(broker(3));
        // The probes of writes follow the loss in the same turn.
        let writes = lagging.groups.iter().map(|[leader, _]| {
            let (number, records, len) = (0, 1, 100);
            leader.propose(TestProposal::Write {
                number,
                records,
                len,
            })
        });
        for write in writes.collect::<Vec<_>>() {
            drop(write.await.unwrap());
        }
        tokio::time::sleep(TICK).await;
        let sent = lagging.sent_bytes() - before;
        assert!(sent < 500_000, "{sent} bytes after a loss");
    }
}
