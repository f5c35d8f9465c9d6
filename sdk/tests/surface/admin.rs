//! Administration: topics, brokers, and the state of the cluster.

use std::time::Duration;

use quorate::{
    AckLevel, Admin, Alarm, AlterTopic, AlteredTopic, Broker, BrokerId, BrokerState, BrokerStatus,
    ChangeCluster, Cluster, ClusterChanged, ClusterHealth, ClusterStatus, CreateTopic,
    CreatedTopic, DeleteTopic, Flush, LogIndex, MetadataStatus, Offset, PartitionCounts,
    PartitionDescription, PartitionHealth, PartitionId, Result, Storage, Term, TopicDescription,
    TopicId, TopicSettings, TopicSummary,
};

use crate::{build, has_type, is_comparable, is_copied, is_value, wait};

#[test]
fn admin_has_its_released_methods() {
    type OfBroker = fn(&Admin, BrokerId) -> ChangeCluster;
    is_value::<Admin>();
    has_type::<fn(&Admin, &str) -> CreateTopic>(Admin::create_topic);
    has_type::<fn(&Admin, &str) -> AlterTopic>(Admin::alter_topic);
    has_type::<fn(&Admin, &str) -> DeleteTopic>(Admin::delete_topic);
    has_type::<[OfBroker; 4]>([
        Admin::drain_broker,
        Admin::undrain_broker,
        Admin::remove_broker,
        Admin::replace_broker,
    ]);
    has_type::<fn(&Admin, BrokerId, &str, &str) -> ChangeCluster>(Admin::add_broker);
    has_type::<fn(&Admin, &str, PartitionId, BrokerId) -> ChangeCluster>(Admin::transfer);
    has_type::<fn(&Admin) -> ChangeCluster>(Admin::finalize);
    has_type::<fn(ChangeCluster) -> ChangeCluster>(ChangeCluster::dry_run);
    let _calls = calls;
}

async fn calls(admin: &Admin) -> Result<()> {
    has_type::<Vec<TopicSummary>>(wait(admin.topics()).await?);
    has_type::<TopicDescription>(wait(admin.topic("")).await?);
    has_type::<Cluster>(wait(admin.cluster()).await?);
    has_type::<ClusterStatus>(wait(admin.cluster_status()).await?);
    has_type::<Vec<PartitionHealth>>(wait(admin.cluster_partitions()).await?);
    has_type::<CreatedTopic>(build(admin.create_topic("")).await?);
    has_type::<AlteredTopic>(build(admin.alter_topic("")).await?);
    has_type::<()>(build(admin.delete_topic("").dry_run()).await?);
    let replicas = vec![BrokerId::new(1)];
    let change: ChangeCluster = admin.move_partition("", PartitionId::new(0), replicas);
    has_type::<ClusterChanged>(build(change).await?);
    Ok(())
}

#[test]
fn topic_builders_have_their_released_methods() {
    has_type::<fn(CreateTopic, &str, &str) -> CreateTopic>(CreateTopic::set);
    has_type::<fn(CreateTopic, u32) -> CreateTopic>(CreateTopic::partitions);
    has_type::<fn(CreateTopic, u32) -> CreateTopic>(CreateTopic::replicas);
    has_type::<fn(CreateTopic, u64) -> CreateTopic>(CreateTopic::retention_bytes);
    has_type::<fn(CreateTopic, Duration) -> CreateTopic>(CreateTopic::retention_time);
    has_type::<fn(CreateTopic, Storage) -> CreateTopic>(CreateTopic::storage);
    has_type::<fn(CreateTopic, Flush) -> CreateTopic>(CreateTopic::flush);
    has_type::<fn(CreateTopic, AckLevel) -> CreateTopic>(CreateTopic::ack);
    has_type::<fn(CreateTopic, Duration) -> CreateTopic>(CreateTopic::dedup_window);
    has_type::<fn(CreateTopic, u32) -> CreateTopic>(CreateTopic::dedup_ids_max);
    has_type::<fn(CreateTopic, u32) -> CreateTopic>(CreateTopic::record_bytes_max);
    has_type::<fn(CreateTopic) -> CreateTopic>(CreateTopic::if_not_exists);
    has_type::<fn(CreateTopic) -> CreateTopic>(CreateTopic::dry_run);
    has_type::<fn(&CreateTopic) -> (u32, u32)>(CreateTopic::shape);
    has_type::<fn(&CreateTopic) -> TopicSettings>(CreateTopic::settings);
    has_type::<fn(AlterTopic, &str, &str) -> AlterTopic>(AlterTopic::set);
    has_type::<[fn(AlterTopic, u32) -> AlterTopic; 4]>([
        AlterTopic::partitions,
        AlterTopic::replicas,
        AlterTopic::dedup_ids_max,
        AlterTopic::record_bytes_max,
    ]);
    has_type::<fn(AlterTopic, u64) -> AlterTopic>(AlterTopic::retention_bytes);
    has_type::<fn(AlterTopic, Duration) -> AlterTopic>(AlterTopic::retention_time);
    has_type::<fn(AlterTopic, AckLevel) -> AlterTopic>(AlterTopic::ack);
    has_type::<fn(AlterTopic, Duration) -> AlterTopic>(AlterTopic::dedup_window);
    has_type::<fn(AlterTopic) -> AlterTopic>(AlterTopic::dry_run);
    has_type::<fn(DeleteTopic) -> DeleteTopic>(DeleteTopic::dry_run);
}

#[test]
fn topics_have_their_released_fields() {
    is_value::<CreatedTopic>();
    is_value::<AlteredTopic>();
    is_value::<TopicSummary>();
    is_copied::<TopicSettings>();
    is_value::<TopicDescription>();
    is_value::<PartitionDescription>();
    is_copied::<Storage>();
    is_copied::<Flush>();
    has_type::<[Storage; 3]>([Storage::File, Storage::Memory, Storage::default()]);
    has_type::<[Flush; 3]>([
        Flush::Batch,
        Flush::Interval(Duration::ZERO),
        Flush::default(),
    ]);
    let _fields = (
        read_altered,
        read_created,
        read_topic,
        read_settings,
        read_partition,
    );
}

fn read_altered(altered: AlteredTopic) {
    has_type::<String>(altered.topic);
    has_type::<bool>(altered.changed);
    has_type::<[u32; 2]>([altered.partitions, altered.replicas]);
    has_type::<TopicSettings>(altered.settings);
    has_type::<Vec<String>>(altered.effects);
}

fn read_created(created: CreatedTopic) {
    has_type::<String>(created.topic);
    has_type::<TopicId>(created.id);
    has_type::<[u32; 2]>([created.partitions, created.replicas]);
    has_type::<bool>(created.created);
}

fn read_topic(topic: TopicDescription) {
    has_type::<Vec<PartitionDescription>>(topic.partitions);
    let summary: TopicSummary = topic.summary;
    has_type::<String>(summary.name);
    has_type::<TopicId>(summary.id);
    has_type::<[u32; 2]>([summary.partitions, summary.replicas]);
    has_type::<TopicSettings>(summary.settings);
    has_type::<[u64; 3]>([summary.records, summary.bytes, summary.subscribers]);
}

fn read_settings(settings: TopicSettings) {
    has_type::<u64>(settings.retention_bytes);
    has_type::<Storage>(settings.storage);
    has_type::<Flush>(settings.flush);
    has_type::<AckLevel>(settings.ack);
    has_type::<[u32; 2]>([settings.dedup_ids_max, settings.record_bytes_max]);
    has_type::<[Duration; 3]>([
        settings.retention_time,
        settings.dedup_window,
        settings.segment_age,
    ]);
}

fn read_partition(partition: PartitionDescription) {
    has_type::<PartitionId>(partition.partition);
    has_type::<[Option<BrokerId>; 2]>([partition.leader, partition.preferred]);
    has_type::<Term>(partition.term);
    has_type::<[Vec<BrokerId>; 2]>([partition.replicas, partition.in_sync]);
    has_type::<[Offset; 2]>([partition.start_offset, partition.high_watermark]);
    has_type::<u64>(partition.bytes);
}

#[test]
fn cluster_status_has_its_released_fields() {
    is_value::<Cluster>();
    is_comparable::<Broker>();
    is_comparable::<ClusterStatus>();
    is_comparable::<BrokerStatus>();
    is_copied::<MetadataStatus>();
    is_copied::<PartitionCounts>();
    is_comparable::<Alarm>();
    is_comparable::<PartitionHealth>();
    is_comparable::<ClusterChanged>();
    is_copied::<ClusterHealth>();
    is_copied::<BrokerState>();
    has_type::<[ClusterHealth; 3]>([
        ClusterHealth::Ok,
        ClusterHealth::Degraded,
        ClusterHealth::Down,
    ]);
    has_type::<[BrokerState; 5]>([
        BrokerState::Up,
        BrokerState::Suspect,
        BrokerState::Down,
        BrokerState::Draining,
        BrokerState::CatchingUp,
    ]);
    let _fields = (read_cluster, read_status, read_broker, read_health);
}

fn read_cluster(cluster: Cluster, changed: ClusterChanged) {
    has_type::<[String; 2]>([cluster.name, cluster.principal]);
    has_type::<BrokerId>(cluster.broker);
    for broker in cluster.brokers {
        let broker: Broker = broker;
        has_type::<BrokerId>(broker.id);
        has_type::<[String; 2]>([broker.name, broker.client_address]);
    }
    has_type::<(bool, String)>((changed.changed, changed.detail));
}

fn read_status(status: ClusterStatus) {
    has_type::<String>(status.cluster);
    has_type::<u16>(status.feature_level);
    has_type::<ClusterHealth>(status.health);
    has_type::<Vec<BrokerStatus>>(status.brokers);
    let metadata: MetadataStatus = status.metadata;
    has_type::<Option<BrokerId>>(metadata.leader);
    has_type::<(Term, LogIndex)>((metadata.term, metadata.applied));
    let counts: PartitionCounts = status.partitions;
    has_type::<[u32; 3]>([counts.total, counts.leaderless, counts.under_replicated]);
    for alarm in status.alarms {
        let alarm: Alarm = alarm;
        has_type::<Option<BrokerId>>(alarm.broker);
        has_type::<[String; 2]>([alarm.code, alarm.text]);
    }
}

fn read_broker(broker: BrokerStatus) {
    has_type::<BrokerId>(broker.id);
    has_type::<BrokerState>(broker.state);
    has_type::<[String; 4]>([
        broker.name,
        broker.client_address,
        broker.peer_address,
        broker.version,
    ]);
    has_type::<[u32; 2]>([broker.leaders, broker.replicas]);
    has_type::<i64>(broker.clock_offset_us);
    has_type::<[Duration; 2]>([broker.clock_error, broker.uptime]);
    has_type::<[u64; 2]>([broker.disk_free_bytes, broker.cert_not_after_s]);
}

fn read_health(health: PartitionHealth) {
    has_type::<String>(health.topic);
    has_type::<PartitionId>(health.partition);
    has_type::<Option<BrokerId>>(health.leader);
    has_type::<Term>(health.term);
    has_type::<[Vec<BrokerId>; 2]>([health.replicas, health.in_sync]);
    has_type::<Vec<(BrokerId, u64)>>(health.lags);
    has_type::<Offset>(health.high_watermark);
}
