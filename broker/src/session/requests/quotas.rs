//! Requests about quotas.

use quorate_protocol::{ChangeQuota, ListQuotas, QuotaList, QuotaText};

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

pub(super) fn list(session: &Session, wanted: &ListQuotas) -> QuotaList {
    let quotas = session.service().newest_quotas();
    quotas.list(wanted.principals.as_str())
}

/// The limits that a change names, such as `publish=20971520 connections=none`.
pub(super) fn limits(wanted: &ChangeQuota) -> String {
    let limits = [
        ("publish", wanted.publish),
        ("deliver", wanted.deliver),
        ("connections", wanted.connections.map(u64::from)),
    ];
    let named = limits.into_iter().filter_map(|(name, limit)| {
        Some(match limit? {
            0 => format!("{name}=none"),
            limit => format!("{name}={limit}"),
        })
    });
    named.collect::<Vec<_>>().join(" ")
}
