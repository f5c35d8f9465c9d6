//! Creates and deletes topics, and waits until clients can use their partitions.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::quantity::counted;
use quorate_protocol::{
    CreateTopic, DeleteTopic, ErrorCode, StorageMode, TopicCreated, TopicDeleted, TopicId,
    TopicName,
};
use tokio::time::timeout;

use crate::metadata::error::MetadataError;
use crate::metadata::handle::{Metadata, unexpected_effect};
use crate::metadata::reconciler::new_replicas::check_only_replicas;
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::limits::{REPLICAS_DEFAULT, to_u32, to_usize};
use crate::metadata::state::topology::{Topic, Topology};
use crate::metadata::topics::validate;

/// How long a request waits for the partitions of a new topic. A client that sends earlier has to
/// retry.
const WAIT_TIME_MAX: Duration = Duration::from_secs(3);

impl Metadata {
    /// Creates a topic and waits up to 3 s until its partitions have leaders.
    ///
    /// # Errors
    /// The request is not valid, the topic exists, or the change was not committed.
    pub async fn create_topic(&self, request: &CreateTopic) -> Result<TopicCreated, MetadataError> {
        self.create_topic_as(request, |command| command).await
    }

    pub(in crate::metadata) async fn create_topic_as(
        &self,
        request: &CreateTopic,
        wrap: impl FnOnce(Command) -> Command,
    ) -> Result<TopicCreated, MetadataError> {
        let limits = &self.shared.limits();
        let name = validate::topic_name(request.name.as_str())?;
        validate::counts(request.partitions, request.replicas, limits)?;
        let settings = validate::settings(&request.settings, limits)?;
        if let Some(found) = self.topology().topic_named(&name)
            && request.if_not_exists
        {
            return Ok(created(found, false));
        }
        validate::new_name(name.as_str())?;
        self.check_limits(&name, request)?;
        self.check_brokers_up(&name, request.replicas)?;
        let command = Command::CreateTopic {
            id: TopicId::new((self.shared.entropy)()),
            name: name.clone(),
            partitions: request.partitions,
            replicas: request.replicas,
            settings,
            segment_bytes: self.shared.registry.segment_bytes(),
        };
        let command = wrap(command);
        let is_copy = matches!(command, Command::CreateCopy { .. });
        let command = self.shared.context.placed(command);
        // The proposal reports why a command cannot be applied.
        if self
            .topology()
            .brokers
            .values()
            .any(|broker| broker.draining)
            && let Ok((before, after)) = self.shared.context.simulate(command.clone())
        {
            check_only_replicas(&before, &after)?;
        }
        let partitions = self.topology().partition_count() + to_usize(request.partitions);
        if let Some(account) = self.shared.registry.open_files()
            && partitions as u64 > account.partitions_max()
            && let Ok((before, after)) = self.shared.context.simulate(command.clone())
        {
            self.check_open_files(&name, &before, &after)?;
        }
        if request.dry_run {
            let replicas = self.shared.applied.state.read().check_create(
                &name,
                request.partitions,
                request.replicas,
                is_copy,
            )?;
            let replicas = to_u32(replicas);
            let id = TopicId::new(0);
            let partitions = request.partitions;
            return Ok(TopicCreated {
                id,
                partitions,
                replicas,
                created: false,
            });
        }
        match self.propose(command).await {
            Ok(Effect::TopicCreated { id, epoch }) => {
                Ok(self.wait_for_topic_created(id, epoch, request).await)
            }
            Err(error) if error.code == ErrorCode::ALREADY_EXISTS && request.if_not_exists => {
                let found = self.wait_for_topic(&name).await;
                found.map(|topic| created(&topic, false)).ok_or(error)
            }
            Ok(_) => Err(unexpected_effect()),
            Err(error) => Err(error),
        }
    }

    /// Deletes a topic. Its records are removed from the disks afterwards.
    ///
    /// # Errors
    /// There is no such topic, or the change was not committed.
    pub async fn delete_topic(&self, request: &DeleteTopic) -> Result<TopicDeleted, MetadataError> {
        let name = validate::topic_name(request.name.as_str())?;
        if request.dry_run {
            let mut state = self.shared.applied.state.read().clone();
            return match state.apply(Command::DeleteTopic { name })? {
                Effect::TopicDeleted { id, .. } => Ok(TopicDeleted { id }),
                _ => Err(unexpected_effect()),
            };
        }
        match self.propose(Command::DeleteTopic { name }).await? {
            Effect::TopicDeleted { id, epoch } => {
                self.wait_briefly(async {
                    self.wait_for_epoch(epoch).await;
                    self.wait_for_local_replicas(epoch).await;
                })
                .await;
                Ok(TopicDeleted { id })
            }
            _ => Err(unexpected_effect()),
        }
    }

    /// Checks the limits for topics, and for partitions on this broker.
    fn check_limits(&self, name: &TopicName, request: &CreateTopic) -> Result<(), MetadataError> {
        let limits = &self.shared.limits();
        let topics = to_u32(self.topology().topics.len());
        if topics >= limits.topics_max {
            let most = limits.topics_max;
            let detail =
                format!("the cluster has {topics} topics of at most {most} (limits.topics_max)");
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        self.check_partition_limit(name, request.partitions)
    }

    /// Checks the limit for partitions on this broker before a topic gets more of them.
    pub(in crate::metadata) fn check_partition_limit(
        &self,
        name: &TopicName,
        added: u32,
    ) -> Result<(), MetadataError> {
        let most = self.shared.limits().partitions_max;
        let topology = self.topology();
        // Only a large cluster has to count the replicas of this broker.
        if added == 0 || topology.partition_count() + to_usize(added) <= to_usize(most) {
            return Ok(());
        }
        let held = to_u32(topology.replicas_of(self.shared.config.id));
        if held.saturating_add(added) <= most {
            return Ok(());
        }
        let detail = format!(
            "topic {name} asks for {}, but this broker already has {held} of at most {most} (limits.partitions_max)",
            counted(added, "partition")
        );
        Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail))
    }

    /// Refuses a change of a topic that gives this broker more replicas than it can keep open.
    pub(in crate::metadata) fn check_open_files(
        &self,
        name: &TopicName,
        before: &Topology,
        after: &Topology,
    ) -> Result<(), MetadataError> {
        let Some(account) = self.shared.registry.open_files() else {
            return Ok(());
        };
        let id = self.shared.config.id;
        let most = account.partitions_max();
        if after.partition_count() as u64 <= most {
            return Ok(());
        }
        let [held, wanted] = [before, after].map(|topology| {
            let topics = topology.topics.values();
            let on_disk = topics.filter(|topic| topic.settings.storage != StorageMode::MEMORY);
            let partitions = on_disk.flat_map(|topic| &topic.partitions);
            partitions
                .filter_map(|partition| partition.replica_on(id))
                .count() as u64
        });
        if wanted <= most.max(held) {
            return Ok(());
        }
        let detail = format!(
            "with topic {name}, broker {id} would have {wanted} partitions, but its limit of {} open files allows {most}: \
             ask for fewer, delete topics, or raise LimitNOFILE or `ulimit -n`",
            account.limit()
        );
        Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail))
    }

    /// Waits until clients can use the new topic. This broker may apply the creation a moment
    /// later, and the topic may already be deleted again.
    async fn wait_for_topic_created(
        &self,
        id: TopicId,
        epoch: u64,
        request: &CreateTopic,
    ) -> TopicCreated {
        self.wait_for_partitions(id, epoch).await;
        let topology = self.topology();
        let brokers = to_u32(topology.brokers().len());
        let asked = || TopicCreated {
            id,
            partitions: request.partitions,
            replicas: match request.replicas {
                0 => REPLICAS_DEFAULT.min(brokers),
                replicas => replicas,
            },
            created: true,
        };
        let topic = topology.topic(id);
        topic.map_or_else(asked, |topic| created(topic, true))
    }

    /// Waits briefly until this broker has applied a change of a topic, its partitions have
    /// leaders, and clients can use them.
    pub(in crate::metadata) async fn wait_for_partitions(&self, id: TopicId, epoch: u64) {
        self.wait_briefly(async {
            self.wait_for_epoch(epoch).await;
            if let Some(topic) = self.topology().topic(id) {
                self.wait_for_leaders(topic).await;
            }
            self.topology_with(|now| now.topic(id).is_none_or(|one| one.growing_from.is_none()))
                .await;
            self.wait_for_local_replicas(epoch).await;
        })
        .await;
    }

    /// Waits at most [`WAIT_TIME_MAX`]. A client that sends too early is told to retry.
    async fn wait_briefly(&self, partitions: impl Future<Output = ()>) {
        if timeout(WAIT_TIME_MAX, partitions).await.is_err() {
            tracing::warn!("partitions not ready in time; clients have to retry");
        }
    }

    /// Waits until this broker has applied the creation of an existing topic.
    async fn wait_for_topic(&self, name: &TopicName) -> Option<Arc<Topic>> {
        let mut topology = self.watch();
        let known = topology.wait_for(|topology| topology.topic_named(name).is_some());
        drop(timeout(WAIT_TIME_MAX, known).await);
        self.topology().topic_named(name).cloned()
    }

    async fn wait_for_epoch(&self, epoch: u64) {
        let mut topology = self.watch();
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(
            topology
                .wait_for(|topology| topology.epoch() >= epoch)
                .await,
        );
    }

    /// Resolves once each partition has a leader that accepts batches.
    async fn wait_for_leaders(&self, topic: &Topic) {
        let leaders = &self.shared.leaders;
        let mut changed = leaders.changed();
        let mut partitions = topic.partitions.iter();
        while !partitions.all(|assignment| leaders.is_served(assignment.group)) {
            drop(changed.changed().await);
            partitions = topic.partitions.iter();
        }
    }

    pub(in crate::metadata) async fn wait_for_local_replicas(&self, epoch: u64) {
        let mut reconciled_epoch = self.shared.reconciled_epoch.clone();
        // The sender is dropped only when the broker stops; then there is nothing left to wait for.
        drop(reconciled_epoch.wait_for(|reached| *reached >= epoch).await);
    }
}

fn created(topic: &Topic, created: bool) -> TopicCreated {
    TopicCreated {
        id: topic.id,
        partitions: topic.partition_count(),
        replicas: to_u32(topic.replica_count()),
        created,
    }
}
