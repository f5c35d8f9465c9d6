//! Requests about quotas.

use quorate_protocol::{
    Bounded, ChangeQuota, ChangeTopicQuota, ListQuotas, QuotaList, QuotaText, TaggedReply,
    TopicQuotaInfo, TopicQuotaList,
};

use crate::audit::AuditedAction;
use crate::auth::Role;
use crate::quotas::topic_quota_name;
use crate::session::connection::Session;
use crate::session::requests::running::Running;
use crate::session::stream::Refusal;

pub(super) async fn change(
    running: &Running<'_>,
    wanted: &ChangeQuota,
) -> Result<QuotaText, Refusal> {
    let quota = running.metadata.change_quota(wanted).await?;
    let (session, request) = (running.session, running.number);
    // The requester's next batch is subject to the change.
    session.service().newest_quotas();
    let id = session.id();
    let by = session.identity();
    let removed = wanted.remove;
    let name = quota.principals.as_str();
    let limits = limits(wanted);
    tracing::info!(session = %id, request, %by, quota = name, limits, removed, "quota changed");
    Ok(quota)
}

pub(super) async fn change_of_topics(
    running: &Running<'_>,
    wanted: &ChangeTopicQuota,
) -> Result<TopicQuotaInfo, Refusal> {
    let info = running.metadata.change_topic_quota(wanted).await?;
    let (session, request) = (running.session, running.number);
    let (quota, limits) = (
        topic_quota_name(wanted.pattern.as_str()),
        topic_limits(wanted),
    );
    let (by, removed) = (session.identity(), wanted.remove);
    tracing::info!(session = %session.id(), request, %by, quota, limits, removed, "quota changed");
    Ok(info)
}

/// A client without the right to monitor gets only the quota that applies to it.
pub(super) fn list(session: &Session, wanted: &ListQuotas) -> QuotaList {
    let (service, principal) = (session.service(), session.identity());
    let (topology, wanted) = (service.topology(), wanted.principals.as_str());
    if topology.access_rules().monitors(principal) {
        return service.newest_quotas().list(wanted);
    }
    let is_limited = matches!(principal.role(), Role::Client | Role::Admin);
    match topology.quotas().of(&principal.short_name()) {
        Some(own) if is_limited && ["", own.principals.as_str()].contains(&wanted) => {
            service.newest_quotas().list(&own.principals)
        }
        _ => QuotaList {
            quotas: Bounded::empty(),
        },
    }
}

pub(super) fn add_topic_quotas(session: &Session, wanted: &ListQuotas, reply: &mut TaggedReply) {
    if wanted.principals.as_str().is_empty() {
        let list = TopicQuotaList {
            quotas: Bounded::clipped(
                session
                    .service()
                    .metadata()
                    .topic_quotas_for(session.identity()),
            ),
        };
        reply.add(&list);
    }
}

/// Completes the entry of the history and the audit log.
pub(super) fn describe_topic_quota(wanted: &ChangeTopicQuota, action: &mut AuditedAction) {
    if wanted.remove {
        "quota.remove".clone_into(&mut action.name);
    }
    action.on = topic_quota_name(wanted.pattern.as_str());
    action.detail = topic_limits(wanted);
}

/// The limits that a change names, such as `publish=20971520 connections=none`.
pub(super) fn limits(wanted: &ChangeQuota) -> String {
    named_limits(&[
        ("publish", wanted.publish),
        ("deliver", wanted.deliver),
        ("connections", wanted.connections.map(u64::from)),
    ])
}

fn topic_limits(wanted: &ChangeTopicQuota) -> String {
    named_limits(&[
        ("bytes", wanted.bytes),
        ("topics", wanted.topics.map(u64::from)),
        ("partitions", wanted.partitions.map(u64::from)),
        ("min_replicas", wanted.min_replicas.map(u64::from)),
    ])
}

fn named_limits(limits: &[(&str, Option<u64>)]) -> String {
    let named = limits.iter().filter_map(|(name, limit)| {
        Some(match (*limit)? {
            0 => format!("{name}=none"),
            limit => format!("{name}={limit}"),
        })
    });
    named.collect::<Vec<_>>().join(" ")
}
