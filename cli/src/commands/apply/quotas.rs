//! Reads, checks and changes quotas as definitions.

use std::str::FromStr;

use quorate::admin::Admin;
use quorate_broker::metadata::{check_quota, check_topic_quota};
use quorate_protocol::{ChangeQuota, ChangeTopicQuota, TOPIC_QUOTA_PREFIX, Text};

use crate::commands::apply::definition::{Definition, DefinitionKind, NO_LIMIT};
use crate::commands::quota::{
    CountLimit, LimitOptions, RateLimit, SizeLimit, set_of_principals, set_of_topics,
};

/// The quotas that this client may see.
pub(crate) async fn present(admin: &Admin) -> quorate::Result<Vec<Definition>> {
    let report = admin.quota_limits().await?;
    let of_principals = report.quotas.into_iter().map(|quota| {
        let limits = [
            ("publish", quota.publish),
            ("deliver", quota.deliver),
            ("connections", quota.connections.map(u64::from)),
        ];
        definition(DefinitionKind::PrincipalQuota, quota.principals, &limits)
    });
    let of_topics = report.topic_quotas.into_iter().map(|quota| {
        let limits = [
            ("bytes", quota.bytes),
            ("topics", quota.topics.map(u64::from)),
            ("partitions", quota.partitions.map(u64::from)),
            ("min_replicas", quota.min_replicas.map(u64::from)),
        ];
        let name = format!("{TOPIC_QUOTA_PREFIX}{}", quota.pattern);
        definition(DefinitionKind::TopicQuota, name, &limits)
    });
    Ok(of_principals.chain(of_topics).collect())
}

fn definition(kind: DefinitionKind, name: String, limits: &[(&str, Option<u64>)]) -> Definition {
    let settings = limits.iter().map(|(name, limit)| {
        let text = limit.map_or_else(|| NO_LIMIT.to_owned(), |limit| limit.to_string());
        ((*name).to_owned(), text)
    });
    Definition {
        kind,
        name,
        settings: settings.collect(),
    }
}

/// `None` if the definition omits the limit, and `Some(None)` if it lifts it.
pub(super) fn limit<N: FromStr>(quota: &Definition, name: &str) -> Option<Option<N>> {
    let text = quota.settings.get(name)?;
    let number = text.parse().ok();
    assert!(
        number.is_some() || text == NO_LIMIT,
        "limits are checked when they are read"
    );
    Some(number)
}

/// Runs the checks of a broker, which has no dry run for quotas.
pub(super) fn check(quota: &Definition) -> Result<(), String> {
    let too_long = |error| format!("name: {error}");
    let Some(pattern) = quota.name.strip_prefix(TOPIC_QUOTA_PREFIX) else {
        return check_quota(&ChangeQuota {
            principals: Text::try_from(quota.name.as_str()).map_err(too_long)?,
            publish: limit(quota, "publish").flatten(),
            deliver: limit(quota, "deliver").flatten(),
            connections: limit(quota, "connections").flatten(),
            remove: false,
        });
    };
    let change = ChangeTopicQuota {
        pattern: Text::try_from(pattern).map_err(too_long)?,
        bytes: limit(quota, "bytes").flatten(),
        topics: limit(quota, "topics").flatten(),
        partitions: limit(quota, "partitions").flatten(),
        min_replicas: limit(quota, "min_replicas").flatten(),
        ..ChangeTopicQuota::default()
    };
    check_topic_quota(&change)
}

/// Creates the quota, or changes the limits that the definition names.
pub(super) async fn set(admin: &Admin, quota: &Definition) -> quorate::Result<()> {
    let size = |name| limit(quota, name).map(SizeLimit);
    let rate = |name| limit(quota, name).map(RateLimit);
    let count = |name| limit(quota, name).map(CountLimit);
    let limits = LimitOptions {
        publish: rate("publish"),
        deliver: rate("deliver"),
        connections: count("connections"),
        bytes: size("bytes"),
        topics: count("topics"),
        partitions: count("partitions"),
        min_replicas: count("min_replicas"),
    };
    match quota.name.strip_prefix(TOPIC_QUOTA_PREFIX) {
        Some(pattern) => set_of_topics(admin, pattern, &limits).await.map(drop),
        None => set_of_principals(admin, &quota.name, &limits)
            .await
            .map(drop),
    }
}
