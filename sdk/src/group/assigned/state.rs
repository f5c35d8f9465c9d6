//! What a member knows of its partitions and its brokers. No I/O, no clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::Assign;
use quorate_protocol::BrokerId;
use quorate_protocol::ErrorCode;
use quorate_protocol::GroupOrder;
use quorate_protocol::Term;
use quorate_protocol::TopicPatterns;
use tokio::sync::Notify;

use crate::error::Error;
use crate::error::Result;
use crate::group::outage::FAILURES_MAX;
use crate::group::outage::Outage;
use crate::group::owned::BrokerSession;
use crate::group::owned::Delivered;
use crate::group::owned::NextDelivery;
use crate::group::owned::OwnedPartition;
use crate::group::owned::PartitionKey;
use crate::group::owned::PartitionSource;
use crate::group::owned::lost;
use crate::group::pace::Pace;
use crate::group::priority::TopicPriority;
use crate::group::progress::Answer;
use crate::group::progress::PartitionProgress;
use crate::group::progress::RetryRules;

/// The partitions of one member, and its sessions with the brokers.
#[derive(Debug)]
pub(super) struct AssignedState {
    pub(super) partitions: BTreeMap<PartitionKey, OwnedPartition>,
    pub(super) brokers: BTreeMap<BrokerId, BrokerSession>,
    pub(super) rules: RetryRules,
    /// Whether the group has `group.priority`.
    pub(super) has_priority: bool,
    pub(super) priority: TopicPriority,
    /// How fast the program handles records.
    pub(super) pace: Pace,
    /// How fast it takes records while it has many without an answer.
    pub(super) collecting: Pace,
    /// Whether the program waits for a record of a work queue.
    pub(super) starving: bool,
    pub(super) outage: Outage,
    /// Records that the program has.
    pub(super) in_flight: usize,
    /// The partition whose turn it is, and how many records it has had.
    pub(super) turn: Option<(PartitionKey, u32)>,
    pub(super) last_request: u64,
    /// How many times a partition was assigned anew.
    pub(super) periods: u64,
    pub(super) ending: Ending,
    /// Notified when a partition has lost its leader.
    pub(super) leader_lost: Arc<Notify>,
}

/// Whether the member goes on.
#[derive(Debug)]
pub(super) enum Ending {
    No,
    /// The program has not been told yet.
    Failed(Error),
    Ended(Option<Error>),
}

impl AssignedState {
    pub(super) fn new(topics: TopicPatterns) -> Self {
        Self {
            partitions: BTreeMap::new(),
            brokers: BTreeMap::new(),
            rules: RetryRules {
                attempts_max: 0,
                backoff: Duration::from_secs(1),
                order: GroupOrder::Partition,
                has_dead_letter: false,
            },
            has_priority: false,
            priority: TopicPriority::new(topics),
            pace: Pace::default(),
            collecting: Pace::default(),
            starving: false,
            outage: Outage::default(),
            in_flight: 0,
            turn: None,
            last_request: 0,
            periods: 0,
            ending: Ending::No,
            leader_lost: Arc::default(),
        }
    }

    /// Refuses an assignment of a leader that another one has replaced. The member would get records that the newer leader gives to
    /// others, and that leader would not assign the partition a second time.
    pub(super) fn check_term(&self, key: PartitionKey, term: Term) -> Result<()> {
        match self.partitions.get(&key).filter(|owned| owned.term > term) {
            Some(owned) => {
                let message = format!("{}/{} has a newer leader", owned.topic, key.1);
                Err(Error::new(ErrorCode::NOT_LEADER, message))
            }
            None => Ok(()),
        }
    }

    /// Gives up a partition of a work queue whose session has ended, before it is assigned again. Other members may have its records
    /// by now, which the generation does not show.
    pub(super) fn remove_if_lapsed(&mut self, key: PartitionKey, now: Duration) {
        let owned = self.partitions.get(&key).filter(|_| self.is_work_queue());
        if owned.is_some_and(|owned| owned.valid_until(self.brokers.get(&owned.broker)) <= now) {
            self.remove(key);
        }
    }

    /// The member gets a partition that it does not have.
    pub(super) fn add(
        &mut self,
        (broker, term): (BrokerId, Term),
        assign: &Assign,
        topic: Arc<str>,
        source: PartitionSource,
    ) {
        self.periods += 1;
        let owned = OwnedPartition {
            position: self.priority.position(&topic),
            last_turn: 0,
            topic,
            period: self.periods,
            progress: PartitionProgress::new(assign, self.rules.order),
            source,
            broker,
            term,
            suspended_until: None,
            skipped: false,
        };
        self.partitions
            .insert((assign.topic, assign.partition), owned);
    }

    /// Notices when the program cannot handle any record.
    pub(super) fn note_outcome(&mut self, answer: &Answer, now: Duration, group: &str) {
        match answer {
            Answer::Done | Answer::Reject { .. } => self.outage.succeeded(),
            Answer::Retry { delay: None, .. } => {
                if self.outage.failed(now) {
                    tracing::warn!(
                        group,
                        "{FAILURES_MAX} records failed in a row; will try one at a time until one succeeds"
                    );
                }
            }
            // The program or the message has asked for another time, or one of several programs with receipts has ended.
            Answer::Retry { .. } | Answer::Early { .. } | Answer::Overdue => {}
        }
    }

    /// The partition that a record was delivered from, if the member has not lost it since. Its session may have lapsed: then the
    /// broker accepts an answer only if it hears from the member in time.
    pub(super) fn kept(&mut self, delivered: &Delivered) -> Option<&mut OwnedPartition> {
        let owned = self.partitions.get_mut(&delivered.partition)?;
        (owned.period == delivered.period).then_some(owned)
    }

    /// The same, if no other member can have the partition.
    pub(super) fn owned(
        &mut self,
        delivered: &Delivered,
        now: Duration,
    ) -> Option<&mut OwnedPartition> {
        let broker = self.kept(delivered)?.broker;
        let session = self.brokers.get(&broker);
        let owned = self.partitions.get_mut(&delivered.partition)?;
        (owned.valid_until(session) > now).then_some(owned)
    }

    /// The next record of one partition.
    pub(super) fn next_of(&mut self, key: PartitionKey, now: Duration, one: bool) -> NextDelivery {
        let Some(owned) = self.partitions.get_mut(&key) else {
            return NextDelivery::Wait(None);
        };
        let session = self.brokers.get(&owned.broker);
        if owned.valid_until(session) <= now {
            return NextDelivery::Wait(None);
        }
        let step = owned.next(key, now, one);
        let (broker, skipped) = (owned.broker, std::mem::take(&mut owned.skipped));
        if skipped {
            self.add_work(broker);
        }
        match &step {
            NextDelivery::Item(Ok(_)) => {
                self.in_flight += 1;
                self.begin_lent(now);
            }
            // A gap counts as done, which the broker has to know.
            NextDelivery::Item(Err(_)) => self.add_work(broker),
            NextDelivery::Wait(_) | NextDelivery::Ended => {}
        }
        step
    }

    /// Whether a caller waits for a confirmation of this broker, or the broker for a partition.
    pub(super) fn is_urgent(&self, broker: BrokerId) -> bool {
        let mut owned = self
            .partitions
            .values()
            .filter(|owned| owned.broker == broker);
        owned.any(|owned| owned.progress.is_waited_for() || owned.progress.recalled)
    }

    pub(super) fn add_work(&mut self, broker: BrokerId) {
        self.brokers.entry(broker).or_default().add_work();
    }

    /// As [`Self::add_work`], for something that a caller or the broker waits for.
    pub(super) fn hurry(&mut self, broker: BrokerId) {
        self.brokers.entry(broker).or_default().hurry();
    }

    /// A broker does not confirm a partition any more. The member keeps it until its session would have ended.
    pub(super) fn suspend(&mut self, key: PartitionKey) {
        if let Some(owned) = self.partitions.get_mut(&key) {
            if owned.suspended_until.is_none() {
                self.leader_lost.notify_one();
            }
            let until = owned.valid_until(self.brokers.get(&owned.broker));
            owned.suspended_until = Some(until);
            owned.progress.suspend();
        }
    }

    pub(super) fn remove(&mut self, key: PartitionKey) {
        let Some(owned) = self.partitions.remove(&key) else {
            return;
        };
        self.in_flight = self.in_flight.saturating_sub(owned.progress.delivered());
        let place = format!("{}/{}", owned.topic, key.1);
        owned.progress.lose(&lost(&place));
    }
}
