//! Logs a summary of what a broker has recovered from its data directory.

use std::time::Duration;

use crate::config;
use crate::metadata::Metadata;
use crate::partition::Registry;

pub(crate) fn log_recovery(
    node: &config::NodeConfig,
    metadata: &Metadata,
    registry: &Registry,
    took: Duration,
) {
    let here = node.id;
    let partitions = registry.all();
    let (mut records, mut bytes) = (0_u64, 0_u64);
    for partition in &partitions {
        let status = partition.describe();
        let kept = status.high_watermark.distance_from(status.log_start);
        records = records.saturating_add(kept);
        bytes = bytes.saturating_add(status.bytes.get());
    }
    let topology = metadata.topology();
    let topics = topology.topics().count();
    let wanted: usize = topology
        .topics()
        .flat_map(|topic| &topic.partitions)
        .filter(|assignment| {
            assignment
                .replicas
                .iter()
                .any(|replica| replica.broker == here)
        })
        .count();
    let open = partitions.len();
    let unavailable = wanted.saturating_sub(partitions.len());
    tracing::info!(
        folder = %node.data_dir.display(),
        topics,
        partitions = open,
        unavailable,
        records,
        bytes,
        ?took,
        "recovered"
    );
}
