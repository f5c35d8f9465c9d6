//! The planned work of an operator: transfers, drains, moves and restarts. Each step waits until
//! it has taken effect, and until all replicas are in sync.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate::admin::PartitionDescription;
use quorate::{BrokerId, Client, ErrorCode, PartitionId};

use crate::failure::Failure;
use crate::process::clock;
use crate::tools::random::Random;
use crate::tools::torture::copies;
use crate::tools::torture::fault_injector::FaultInjector;
use crate::tools::torture::fault_plan::InjectedFault;
use crate::tools::torture::topic::{FAULT_TIMEOUT, TestTopic, retry};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long clients work in the state that a step has led to.
const STEP_PAUSE: Duration = Duration::from_millis(500);
/// A transfer is quick, and finds a fault only if a job is on its way in that moment.
const TRANSFERS_PER_CYCLE: usize = 4;

/// Numbers are broker ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlannedStep {
    /// Each partition gets the next broker as its leader.
    Transfer,
    Drain(u16),
    /// The replica of each partition's leader moves to another broker.
    Move,
    Restart(u16),
}

impl PlannedStep {
    /// Each kind of step, and a restart of each broker, in random order.
    pub(super) fn cycle(random: &mut Random, brokers: u16) -> Vec<Self> {
        let mut steps = vec![Self::Transfer; TRANSFERS_PER_CYCLE];
        steps.extend([Self::Drain(any_broker(random, brokers)), Self::Move]);
        steps.extend((1..=brokers).map(Self::Restart));

        steps.sort_by_cached_key(|_| random.next());
        steps
    }

    /// The kind of step, as in the JSON output.
    pub(super) const fn kind(self) -> &'static str {
        match self {
            Self::Transfer => "transfer",
            Self::Drain(_) => "drain",
            Self::Move => "move",
            Self::Restart(_) => "restart",
        }
    }
}

impl fmt::Display for PlannedStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transfer => write!(f, "each partition gets another leader"),
            Self::Drain(broker) => write!(f, "broker-{broker} is drained and undrained"),
            Self::Move => write!(f, "the replica of each leader moves to another broker"),
            Self::Restart(broker) => write!(f, "broker-{broker} restarts"),
        }
    }
}

pub(super) fn any_broker(random: &mut Random, brokers: u16) -> u16 {
    let Ok(index) = u16::try_from(random.below(brokers.into())) else {
        unreachable!("the number is below that of the brokers");
    };
    index + 1
}

/// Carries out steps on topics that have a replica on every broker.
#[derive(Debug)]
pub(super) struct PlannedWork {
    pub(super) client: Client,
    pub(super) topics: Vec<TestTopic>,
    pub(super) brokers: u16,
}

impl PlannedWork {
    pub(super) async fn run(
        &self,
        step: PlannedStep,
        injector: &mut FaultInjector,
    ) -> Result<(), Failure> {
        match step {
            PlannedStep::Transfer => self.for_each_topic(Self::transfer).await?,
            PlannedStep::Drain(broker) => self.drain(BrokerId::new(broker)).await?,
            PlannedStep::Move => self.for_each_topic(Self::move_leaders).await?,
            PlannedStep::Restart(broker) => {
                self.stop(broker, injector).await?;
                injector.start(&[broker]).await?;
            }
        }
        self.wait_until_in_sync().await
    }

    /// Stops a broker while it is the preferred leader of a partition in each topic. It must then
    /// give up these leaderships, and gets them back after its start.
    pub(super) async fn stop(
        &self,
        broker: u16,
        injector: &mut FaultInjector,
    ) -> Result<(), Failure> {
        let spreading = self.topics.iter().map(|topic| {
            let brokers = (broker..=self.brokers).chain(1..broker).cycle();
            let partitions = (0..topic.partitions).map(PartitionId::new);
            self.set_leaders(topic, partitions.zip(brokers.map(BrokerId::new)).collect())
        });
        try_join_all(spreading).await?;
        self.wait_until_in_sync().await?;

        injector.inject(&InjectedFault::Stop(broker)).await
    }

    /// Waits until the next broker may stop.
    pub(super) async fn wait_until_in_sync(&self) -> Result<(), Failure> {
        tokio::time::sleep(STEP_PAUSE).await;
        for topic in &self.topics {
            copies::complete(topic, self.brokers).await?;
        }
        Ok(())
    }

    /// Changes all topics at the same time.
    async fn for_each_topic(
        &self,
        change: impl AsyncFn(&Self, &TestTopic) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        try_join_all(self.topics.iter().map(|topic| change(self, topic))).await?;
        Ok(())
    }

    async fn transfer(&self, topic: &TestTopic) -> Result<(), Failure> {
        let mut leaders = leaders(topic).await?;
        for leader in leaders.values_mut() {
            *leader = BrokerId::new(leader.get() % self.brokers + 1);
        }
        self.set_leaders(topic, leaders).await
    }

    async fn set_leaders(
        &self,
        topic: &TestTopic,
        leaders: BTreeMap<PartitionId, BrokerId>,
    ) -> Result<(), Failure> {
        let admin = self.client.admin();
        for (partition, leader) in &leaders {
            change_when_possible(admin.transfer(&topic.name, *partition, *leader)).await?;
        }

        wait_until(topic, "have their new leaders", |partition| {
            partition.leader.as_ref() == leaders.get(&partition.partition)
        })
        .await?;
        Ok(())
    }

    async fn drain(&self, broker: BrokerId) -> Result<(), Failure> {
        retry(self.client.admin().drain_broker(broker)).await?;
        for topic in &self.topics {
            wait_until(topic, "leave the drained broker", |partition| {
                partition.leader.is_some_and(|leader| leader != broker)
            })
            .await?;
        }

        tokio::time::sleep(STEP_PAUSE).await;
        retry(self.client.admin().undrain_broker(broker)).await?;
        Ok(())
    }

    /// A move needs a broker without a replica, so the topic has one replica less meanwhile.
    async fn move_leaders(&self, topic: &TestTopic) -> Result<(), Failure> {
        self.set_replicas(topic, self.brokers - 1).await?;

        let leaders = leaders(topic).await?;
        for (partition, leader) in &leaders {
            let brokers = (1..=self.brokers).map(BrokerId::new);
            let others = brokers.filter(|broker| broker != leader);
            let admin = self.client.admin();
            change_when_possible(admin.move_partition(&topic.name, *partition, others)).await?;
        }
        wait_until(topic, "finish their moves", |partition| {
            let former = leaders.get(&partition.partition);
            partition
                .replicas
                .iter()
                .all(|broker| Some(broker) != former)
        })
        .await?;

        self.set_replicas(topic, self.brokers).await
    }

    async fn set_replicas(&self, topic: &TestTopic, count: u16) -> Result<(), Failure> {
        let admin = self.client.admin();
        change_when_possible(admin.alter_topic(&topic.name).replicas(count.into())).await?;
        wait_until(topic, "change their replicas", |partition| {
            [partition.replicas.len(), partition.in_sync.len()] == [usize::from(count); 2]
        })
        .await?;
        Ok(())
    }
}

/// Repeats a change that is refused because the previous one is not complete: a description does
/// not show that a broker still removes a replica.
async fn change_when_possible<T>(
    change: impl IntoFuture<Output = quorate::Result<T>> + Clone,
) -> Result<T, Failure> {
    let begin = clock::now();
    let is_early = |failure: &Failure| {
        failure.code() == ErrorCode::PRECONDITION_FAILED && clock::since(begin) < FAULT_TIMEOUT
    };

    loop {
        match retry(change.clone()).await {
            Err(failure) if is_early(&failure) => tokio::time::sleep(POLL_INTERVAL).await,
            answer => return answer,
        }
    }
}

async fn leaders(topic: &TestTopic) -> Result<BTreeMap<PartitionId, BrokerId>, Failure> {
    let partitions = wait_until(topic, "have leaders", |partition| {
        partition.leader.is_some()
    })
    .await?;
    let led = |partition: &PartitionDescription| Some((partition.partition, partition.leader?));
    Ok(partitions.iter().filter_map(led).collect())
}

/// Waits until a condition holds for all partitions, and returns them.
async fn wait_until(
    topic: &TestTopic,
    what: &str,
    holds: impl Fn(&PartitionDescription) -> bool,
) -> Result<Vec<PartitionDescription>, Failure> {
    let begin = clock::now();
    while clock::since(begin) < FAULT_TIMEOUT {
        let partitions = copies::describe(topic).await?.partitions;
        if partitions.iter().all(&holds) {
            return Ok(partitions);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let text = format!("the partitions of {} did not {what} in 60 s", topic.name);
    Err(Failure::local(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cycle_has_every_kind_and_restarts_every_broker() {
        let cycle = |seed| PlannedStep::cycle(&mut Random::new(seed), 5);
        assert_eq!(cycle(1), cycle(1));
        assert_ne!(cycle(1), cycle(2));

        let steps = cycle(1);
        assert!((1..=5).all(|broker| steps.contains(&PlannedStep::Restart(broker))));
        for kind in ["transfer", "drain", "move"] {
            assert!(steps.iter().any(|step| step.kind() == kind), "{kind}");
        }
    }
}
