//! Converts the broker's configuration to that of the gateway.

use quorate_broker::config::{Config, TlsMaterial};
use quorate_gateway::Limits;

use crate::failure::Failure;

/// The configuration of the gateway and the content of its files; `None` if there is none.
pub(super) fn gateway(
    config: &Config,
) -> Result<Option<(quorate_gateway::Config, TlsMaterial)>, Failure> {
    let Some(gateway) = &config.gateway else {
        return Ok(None);
    };
    let material = gateway
        .read(&config.tls)
        .map_err(|error| Failure::identity(error.to_string()))?;
    let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    let settings = quorate_gateway::Config {
        listen: gateway.listen,
        certificate: material.certificate.clone(),
        key: material.key.clone(),
        client_ca: material.client_ca.clone(),
        cluster: config.node.cluster.clone(),
        tokens_file: gateway.tokens_file.clone(),
        login_dir: gateway.login_dir.clone(),
        cors_origins: gateway.cors_origins.clone(),
        topics_in_memory: gateway.topics_in_memory,
        limits: Limits {
            connections_max: gateway.connections_max,
            requests_per_second_max: gateway.requests_per_second_max,
            body_bytes_max: size(gateway.body_bytes_max.get()),
            subscribers_per_topic_max: gateway.subscribers_per_topic_max,
            subscriber_queue_messages_max: gateway.subscriber_queue_messages_max,
            subscriber_queue_bytes_max: size(gateway.subscriber_queue_bytes_max.get()),
        },
    };
    Ok(Some((settings, material)))
}
