//! Executes the requests that pause or resume a consumer group, or name one of its topics.

use quorate_protocol::{
    AddGroupTopic, GroupStart, GroupTopicAdded, MetadataEpoch, PauseGroup, ResumeGroup, TopicName,
};

use crate::metadata::GroupPause;
use crate::session::requests::group_rights::{
    check_new_position, check_skipping, check_whole_group,
};
use crate::session::requests::running::{Running, invalid};
use crate::session::stream::Refusal;

pub(super) async fn pause(
    running: &Running<'_>,
    wanted: &PauseGroup,
) -> Result<MetadataEpoch, Refusal> {
    if wanted.time_ms == Some(0) {
        return Err(invalid(
            "a pause lasts at least 1 ms: give no time to pause until the group is resumed",
        ));
    }

    let since_us = running.session.now_micros();
    let until_us = wanted
        .time_ms
        .map(|time_ms| since_us.saturating_add(time_ms.saturating_mul(1_000)));
    let group = wanted.name.as_str();
    let stored = store(running, group, Some(GroupPause { since_us, until_us })).await?;
    tracing::info!(session = %running.session.id(), group, time_ms = wanted.time_ms, "consumer group paused");
    Ok(stored)
}

pub(super) async fn resume(
    running: &Running<'_>,
    wanted: &ResumeGroup,
) -> Result<MetadataEpoch, Refusal> {
    let group = wanted.name.as_str();
    let stored = store(running, group, None).await?;
    tracing::info!(session = %running.session.id(), group, "consumer group resumed");
    Ok(stored)
}

async fn store(
    running: &Running<'_>,
    name: &str,
    pause: Option<GroupPause>,
) -> Result<MetadataEpoch, Refusal> {
    let group = running.session.service().consumer_groups().group(name)?;
    check_whole_group(running.session, &group).await?;
    Ok(running.metadata.set_group_pause(name, pause).await?)
}

/// Needs the rights of a reset to the group's `from`.
pub(super) async fn add_topic(
    running: &Running<'_>,
    wanted: &AddGroupTopic,
) -> Result<GroupTopicAdded, Refusal> {
    let session = running.session;
    let topic = TopicName::try_from(wanted.topic.as_str()).map_err(invalid)?;
    let groups = session.service().consumer_groups();
    let group = groups.group(wanted.name.as_str())?;

    running.metadata.check_fence()?;
    check_new_position(session, &group).await?;
    if group.settings.from != GroupStart::Earliest {
        check_skipping(session, &group, topic.as_str())?;
    }

    running.audit_intent().await;
    Ok(groups.add_topic(&group, topic.as_str()).await?)
}
