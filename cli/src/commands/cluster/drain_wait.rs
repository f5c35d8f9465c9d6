//! Waits until drained brokers lead nothing, and says what they keep otherwise.

use std::time::Duration;

use quorate::admin::{Admin, BrokerState, ClusterStatus, PartitionHealth};
use quorate::{BrokerId, ErrorCode};

use crate::failure::{Exit, Failure};
use crate::output::encoding::counted;
use crate::process::clock;

/// Time between two status requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait ends after this time without a transfer. A broker tries all its partitions every few
/// seconds.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);
/// Partitions that an error names.
const NAMED_MAX: usize = 5;

/// Returns when these brokers lead neither a partition nor the metadata. `subject` names them in an
/// error.
pub(super) async fn until_nothing_is_led(
    admin: &Admin,
    drained: &[BrokerId],
    subject: &str,
) -> Result<(), Failure> {
    let unknown = |error: quorate::Error| {
        let message = format!("{subject} is drained, but may still have leaderships");
        Failure::new(error.code(), Exit::Partly, message)
            .with_cause(error.to_string())
            .with_help("see the column LEADS of `quorate cluster status`")
    };
    let Some(kept) = remaining(admin, drained).await.map_err(unknown)? else {
        return Ok(());
    };
    let message = format!("{subject} is drained, but still leads {kept}");
    Err(
        Failure::new(ErrorCode::PRECONDITION_FAILED, Exit::Partly, message)
            .with_cause("no other replica is in sync and on a broker that may lead")
            .with_help(
                "start or undrain the brokers of the other replicas, or use `quorate cluster move`; then repeat this command",
            ),
    )
}

/// Waits as long as a transfer can be expected. Describes the leaderships that are left.
async fn remaining(admin: &Admin, drained: &[BrokerId]) -> quorate::Result<Option<String>> {
    let is_drained = |leader: Option<BrokerId>| leader.is_some_and(|id| drained.contains(&id));
    let mut fewest = (usize::MAX, clock::now());
    loop {
        let status = admin.cluster_status().await?;
        let mut led = admin.cluster_partitions().await?;
        // A partition without a leader may still elect a drained broker.
        let is_electing = led.iter().any(|partition| {
            partition.leader.is_none()
                && partition.replicas.iter().any(|id| drained.contains(id))
                && has_successor(partition, drained, &status)
        });
        led.retain(|partition| is_drained(partition.leader));
        let leads_metadata = is_drained(status.metadata.leader);
        let count = led.len() + usize::from(leads_metadata);
        if count < fewest.0 {
            fewest = (count, clock::now());
        }
        let can_move = |partition| has_successor(partition, drained, &status);
        let may_improve = is_electing || leads_metadata || led.iter().any(can_move);
        if !may_improve || clock::since(fewest.1) > STALL_TIME_MAX {
            return Ok(describe(&led, leads_metadata));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a broker that is not drained or down has a replica.
fn has_successor(
    partition: &PartitionHealth,
    drained: &[BrokerId],
    status: &ClusterStatus,
) -> bool {
    status.brokers.iter().any(|broker| {
        partition.replicas.contains(&broker.id)
            && !drained.contains(&broker.id)
            && !matches!(broker.state, BrokerState::Down | BrokerState::Draining)
    })
}

fn describe(led: &[PartitionHealth], leads_metadata: bool) -> Option<String> {
    let named = led.iter().take(NAMED_MAX);
    let named: Vec<_> = named
        .map(|one| format!("{}/{}", one.topic, one.partition))
        .collect();
    let more = if led.len() > NAMED_MAX { ", ..." } else { "" };
    let partitions = format!(
        "{} ({}{more})",
        counted(led.len(), "partition"),
        named.join(", ")
    );
    match (led.is_empty(), leads_metadata) {
        (true, false) => None,
        (true, true) => Some("the metadata".to_owned()),
        (false, false) => Some(partitions),
        (false, true) => Some(format!("the metadata and {partitions}")),
    }
}
