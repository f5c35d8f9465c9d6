//! Checks the rights that depend on the topics of a consumer group.
//!
//! The table of operations checks the topic and the name that a request has. Which topics a group
//! consumes is known to the leaders of their partitions only, so that is checked here.

use std::sync::Arc;

use quorate_protocol::{Access, ErrorCode, GroupOwner, GroupSettings, Permission, SetGroup, Text};

use crate::auth::{AccessDenied, Role};
use crate::consumer_groups::{ConsumerGroups, Viewer};
use crate::metadata::ConsumerGroup;
use crate::session::connection::Session;
use crate::session::requests::running::invalid;
use crate::session::stream::Refusal;

pub(super) fn groups(session: &Session) -> &ConsumerGroups {
    session.service().consumer_groups()
}

fn refuse(session: &Session, permission: Permission, what: &str) -> Refusal {
    session.service().authorizer().count_refusal(permission);
    let detail = format!("{} may not {what}", session.identity().short_name());
    Refusal::new(ErrorCode::AUTHORIZATION_FAILED, detail)
}

pub(super) fn viewer(session: &Session) -> Viewer<'_> {
    Viewer::new(session.identity(), session.service().authorizer().rules())
}

/// A viewer for this group, if the client may see it.
pub(super) async fn viewer_of<'a>(
    session: &'a Session,
    name: &Text<128>,
) -> Result<Viewer<'a>, Refusal> {
    let viewer = viewer(session);
    let group = groups(session).group(name.as_str())?;
    if viewer.sees_all
        || viewer.shares_author(&group)
        || groups(session)
            .consumes_any(&group, |topic| viewer.sees_topic(topic))
            .await?
    {
        return Ok(viewer);
    }
    let what = format!("see the consumer group {name}: it consumes none of its topics");
    Err(refuse(session, Permission::DescribeGroup, &what))
}

/// Lets a client into a group that it joins or creates. The first client that consumes its topics
/// becomes the owner of an unclaimed group.
pub(crate) async fn admit(session: &Session, mut group: Arc<ConsumerGroup>) -> Result<(), Refusal> {
    let client = session.identity();
    if group.owner == GroupOwner::Unclaimed
        && client.role() == Role::Client
        && suits(session, &group, Permission::Subscribe).await?
    {
        let metadata = session.service().metadata();
        let claiming = metadata.set_group_owner(&group, client.as_group_owner());
        // A repeated claim changes nothing, so the client may try again whatever has happened.
        group = claiming.await.map_err(|error| match error.code {
            ErrorCode::AMBIGUOUS_COMMIT => Refusal::new(ErrorCode::LEADER_UNKNOWN, error.detail),
            _ => error.into(),
        })?;
    }
    check_outsider(session, &group).await
}

fn is_outsider(session: &Session, group: &ConsumerGroup) -> bool {
    let rules = session.service().authorizer().rules();
    rules.is_outsider(session.identity(), &group.name, &group.owner)
}

fn refuse_outsider(session: &Session, group: &ConsumerGroup) -> Refusal {
    let authorizer = session.service().authorizer();
    authorizer.count_refusal(Permission::ManageGroup);
    AccessDenied::of_outsider(session.identity(), &group.name, &group.owner).into()
}

/// Whether the client has a permission on a topic of the group, or the group has no topic.
async fn suits(
    session: &Session,
    group: &ConsumerGroup,
    permission: Permission,
) -> Result<bool, Refusal> {
    let topology = session.service().topology();
    let is_own = |topic: &str| session.may(&topology, permission, topic);
    let is_foreign = |topic: &str| !is_own(topic);
    Ok(is_own("*")
        || groups(session).consumes_any(group, is_own).await?
        || !groups(session).consumes_any(group, is_foreign).await?)
}

/// Refuses an outsider that may alter none of the group's topics. Its rights on a topic of its own
/// would otherwise let it add that topic to any group.
async fn check_outsider(session: &Session, group: &ConsumerGroup) -> Result<(), Refusal> {
    if !is_outsider(session, group) || viewer(session).covers_author(Permission::Alter, group) {
        return Ok(());
    }

    let topology = session.service().topology();
    let alters = |topic: &str| session.may(&topology, Permission::Alter, topic);
    let is_allowed = if group.owner == GroupOwner::Unclaimed {
        suits(session, group, Permission::Alter).await?
    } else {
        groups(session).consumes_any(group, alters).await?
    };
    if is_allowed {
        Ok(())
    } else {
        Err(refuse_outsider(session, group))
    }
}

/// Refuses a change of a whole group, unless the client may consume all its topics. An outsider
/// also needs `alter` on them.
pub(super) async fn check_whole_group(
    session: &Session,
    group: &ConsumerGroup,
) -> Result<(), Refusal> {
    check_all_topics(session, group).await?;
    check_outsider(session, group).await?;

    let topology = session.service().topology();
    let is_foreign = |topic: &str| !session.may(&topology, Permission::Alter, topic);
    if is_outsider(session, group) && groups(session).consumes_any(group, is_foreign).await? {
        return Err(refuse_outsider(session, group));
    }
    Ok(())
}

async fn check_all_topics(session: &Session, group: &ConsumerGroup) -> Result<(), Refusal> {
    let topology = session.service().topology();
    let manage = Permission::ManageGroup;
    session.check(Access::to(manage).in_group(&group.name))?;
    let is_own = |topic: &str| session.may(&topology, manage, topic);
    if is_own("*") {
        return Ok(());
    }
    let reason = if groups(session)
        .consumes_any(group, |topic| !is_own(topic))
        .await?
    {
        "it consumes a topic that this client may not consume; name one topic to reset or redrive it, or use another group"
    } else if viewer(session).shares_author(group)
        || groups(session).consumes_any(group, is_own).await?
    {
        return Ok(());
    } else {
        "it was made for other topics"
    };
    let what = format!("change the consumer group {}: {reason}", group.name);
    Err(refuse(session, manage, &what))
}

/// A reset gives a group positions in a topic. In another team's group, these would lock that team
/// out of changing it.
pub(super) async fn check_new_position(
    session: &Session,
    group: &ConsumerGroup,
) -> Result<(), Refusal> {
    check_outsider(session, group).await?;

    let viewer = viewer(session);
    let creator = group.authors.group.as_deref();
    let is_of_a_team = creator.is_some_and(|name| name.starts_with("client/"));
    if !is_of_a_team
        || viewer.shares_author(group)
        || groups(session)
            .consumes_any(group, |topic| viewer.sees_topic(topic))
            .await?
    {
        return Ok(());
    }
    let what = format!(
        "change the consumer group {}: it was made for other topics",
        group.name
    );
    Err(refuse(session, Permission::ManageGroup, &what))
}

/// Checks the rights that depend on the topics and the settings of the group.
pub(super) async fn check_set(session: &Session, wanted: &SetGroup) -> Result<(), Refusal> {
    let topology = session.service().topology();
    let known = topology.consumer_group(wanted.name.as_str());
    match known {
        // The client is about to become its owner.
        Some(group) if wanted.create && group.owner == GroupOwner::Unclaimed => {
            check_all_topics(session, group).await?;
        }
        Some(group) => check_whole_group(session, group).await?,
        None => {}
    }
    check_settings(session, known, wanted).await
}

/// Skipping records in a group with `release` deletes them.
pub(super) fn check_skipping(
    session: &Session,
    group: &ConsumerGroup,
    topic: &str,
) -> Result<(), Refusal> {
    let topology = session.service().topology();
    let names = topology.topics().map(|topic| topic.name.as_str());
    let mut concerned = names.filter(|name| {
        (topic.is_empty() || *name == topic)
            && groups(session).releases(group, name, session.identity().trust_domain())
    });
    let checked =
        concerned.try_for_each(|name| session.check(Access::to(Permission::Delete).on(name)));
    checked.map_err(|refusal| refusal.needed_by("release"))
}

/// Refuses `release` and `dead_letter` unless the client is authorized for their effects in all
/// topics that the group consumes.
async fn check_settings(
    session: &Session,
    group: Option<&Arc<ConsumerGroup>>,
    wanted: &SetGroup,
) -> Result<(), Refusal> {
    let mut settings = GroupSettings::default();
    settings.apply(&wanted.settings).map_err(invalid)?;
    if !settings.dead_letter.is_empty() {
        let publish = Access::to(Permission::Publish).on(settings.dead_letter.as_str());
        session
            .check(publish)
            .map_err(|refusal| refusal.needed_by("dead_letter"))?;
    }
    if !settings.release {
        return Ok(());
    }
    session
        .check(Access::to(Permission::Delete))
        .map_err(|refusal| refusal.needed_by("release"))?;
    let topology = session.service().topology();
    let is_kept = |topic: &str| !session.may(&topology, Permission::Delete, topic);
    if let Some(group) = group
        && groups(session).consumes_any(group, is_kept).await?
    {
        let what = format!(
            "delete records of all topics that group {} consumes",
            group.name
        );
        return Err(refuse(session, Permission::Delete, &what).needed_by("release"));
    }
    Ok(())
}
