//! Executes requests about topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::internal::millis;
use quorate_protocol::{
    Access, AlterTopic, Body, Bounded, CopyList, CreateTopic, DedupWindow, DeleteRecords,
    DeleteTopic, DeletedRange, DescribeTopic, ErrorCode, GrownTopics, ListCopies, ListTopicPage,
    MetadataReply, MetadataRequest, OmittedTopic, PartitionId, Permission, RecordsDeleted, Start,
    TaggedReply, Text, TopicAltered, TopicCensus, TopicCreated, TopicDeleted, TopicDescription,
    TopicList, TopicName, TopicOrigin, TopicPatterns, is_pattern, rpc, similar_names,
};

use crate::metadata;
use crate::metadata::{Topic, Topology};
use crate::session::connection::Session;
use crate::session::requests::running::{Running, invalid};
use crate::session::stream::Refusal;

/// The prefix of topic names that are reserved for internal use.
const INTERNAL: &str = "__";
/// Maximum topics in one reply.
const TOPICS_PER_REPLY: usize = 1024;

pub(super) async fn metadata(
    session: &Session,
    wanted: &MetadataRequest,
) -> Result<MetadataReply, Refusal> {
    let service = session.service();
    // Every client may learn the brokers. A request for several topics returns those that it may
    // see.
    let single = match &*wanted.topics {
        [name] => Some(name.as_str()),
        _ => None,
    };
    let single = single.filter(|name| !name.starts_with(INTERNAL) && !is_pattern(name));
    if let Some(name) = single {
        session.check(Access::to(Permission::Describe).on(name))?;
    }
    if wanted.create {
        let names = wanted
            .topics
            .iter()
            .map(Text::as_str)
            .filter(|name| !is_pattern(name));
        let topology = service.topology();
        let allowed = names.filter(|name| session.may(&topology, Permission::Create, name));
        let allowed: Vec<&str> = allowed.collect();
        let principal = session.identity().short_name();
        service.metadata().auto_create(&principal, allowed).await?;
    }
    if let Some(name) = single {
        catch_up_if_incomplete(session, name).await?;
    }
    let topology = service.topology();
    let mut topics: Vec<&Arc<Topic>> = if wanted.topics.is_empty() {
        topology.topics().collect()
    } else {
        // The reply leaves out names without a topic.
        let names = wanted.topics.iter().map(Text::as_str);
        let (patterns, names): (Vec<_>, Vec<_>) = names.partition(|name| is_pattern(name));
        let names = names
            .into_iter()
            .filter_map(|name| TopicName::try_from(name).ok());
        let mut found: Vec<_> = names
            .filter_map(|name| topology.topic_named(&name))
            .collect();
        if let Ok(patterns) = TopicPatterns::new(patterns.into_iter()) {
            found.extend(topology.topics_matching(patterns.as_slice().iter().map(String::as_str)));
        }
        found
    };
    let may_see = session.visibility(topology.access_rules());
    topics.retain(|topic| may_see(topic));
    if topics.len() > TOPICS_PER_REPLY {
        let detail = format!("there are more than {TOPICS_PER_REPLY} topics: request them by name");
        return Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail));
    }
    let infos = topics
        .iter()
        .map(|topic| metadata::describe::topic_info(topic, service.metadata().leaders()));
    Ok(MetadataReply {
        epoch: topology.epoch(),
        brokers: metadata::describe::brokers(&topology),
        topics: Bounded::clipped(infos),
    })
}

/// A client takes the absence of the one topic that it has asked for as final. It also keeps asking
/// a broker that knows no leader, unless the reply is late.
async fn catch_up_if_incomplete(session: &Session, name: &str) -> Result<(), Refusal> {
    let metadata = session.service().metadata();
    let topology = metadata.topology();
    let Some(topic) = topology.topics_matching([name]).pop() else {
        let absent = Refusal::new(
            ErrorCode::UNKNOWN_TOPIC,
            format!("there is no topic {name}"),
        );
        return session.catch_up_before(&absent).await;
    };
    if metadata.is_behind()
        && topic
            .partitions
            .iter()
            .any(|one| metadata.lacks_leader(one))
    {
        // Without a majority, the client still needs the partitions that have a leader.
        let _ = metadata.confirm_current().await;
    }
    Ok(())
}

pub(super) async fn create(
    running: &Running<'_>,
    wanted: &CreateTopic,
) -> Result<TopicCreated, Refusal> {
    let (session, request) = (running.session, running.number);
    let created = running.metadata.create_topic(wanted).await?;
    if created.created && !wanted.dry_run {
        let topic = wanted.name.as_str();
        let id = created.id;
        let partitions = created.partitions;
        tracing::info!(session = %session.id(), request, topic, %id, partitions, "topic created");
    }
    Ok(created)
}

pub(super) async fn create_with_publisher(
    running: &Running<'_>,
    wanted: &CreateTopic,
) -> Result<TopicCreated, Refusal> {
    let mut wanted = wanted.clone();
    wanted.settings.store_publisher = true;
    create(running, &wanted).await
}

pub(super) async fn alter(
    running: &Running<'_>,
    wanted: &AlterTopic,
) -> Result<TopicAltered, Refusal> {
    let (session, request) = (running.session, running.number);
    let name = wanted.name.as_str();
    let altered = running.metadata.alter_topic(wanted).await;
    let altered = altered.map_err(|error| match error.code {
        ErrorCode::UNKNOWN_TOPIC => unknown_topic(session, name),
        _ => error.into(),
    })?;
    if altered.changed && !wanted.dry_run {
        let changes = wanted.changes.iter();
        let changes: Vec<_> = changes
            .map(|(key, value)| format!("{}={}", key.as_str(), value.as_str()))
            .collect();
        let changes = changes.join(" ");
        tracing::info!(session = %session.id(), request, topic = name, changes, "topic changed");
    }
    running.note_settings([&altered.settings]);
    Ok(altered)
}

pub(super) async fn delete(
    running: &Running<'_>,
    wanted: &DeleteTopic,
) -> Result<TopicDeleted, Refusal> {
    let (session, request) = (running.session, running.number);
    let deleted = running.metadata.delete_topic(wanted).await;
    let deleted = deleted.map_err(|error| match error.code {
        ErrorCode::UNKNOWN_TOPIC => unknown_topic(session, wanted.name.as_str()),
        _ => error.into(),
    })?;
    if !wanted.dry_run {
        let topic = wanted.name.as_str();
        let id = deleted.id;
        tracing::info!(session = %session.id(), request, topic, %id, "topic deleted");
    }
    Ok(deleted)
}

pub(super) async fn delete_records(
    running: &Running<'_>,
    wanted: &DeleteRecords,
) -> Result<RecordsDeleted, Refusal> {
    let session = running.session;
    let request = running.number;
    let name = wanted.name.as_str();
    let topology = session.service().topology();
    let valid = TopicName::try_from(name).map_err(invalid)?;
    let topic = topology.topic_named(&valid);
    let topic = topic.ok_or_else(|| unknown_topic(session, name))?;
    let before = Start::try_from(wanted.before).map_err(invalid)?;
    let mut ranges = Vec::new();
    for (number, _) in (0u32..).zip(&topic.partitions) {
        let id = PartitionId::new(number);
        let is_wanted = wanted.partition.is_none_or(|wanted| wanted == id);
        let held = session.service().partition(topic.id, id);
        let Some(partition) = held.filter(|held| is_wanted && held.is_ready_leader()) else {
            continue;
        };
        let deleted = partition.delete_records(before, wanted.dry_run).await;
        let (from, to) = deleted.map_err(|error| {
            let detail = format!("{}: {}", partition.spec().label(), error.detail);
            Refusal::new(error.code, detail)
        })?;
        if from < to && !wanted.dry_run {
            let partition = partition.spec().label();
            tracing::info!(session = %session.id(), request, partition, %from, %to, "records deleted");
        }
        ranges.push(DeletedRange {
            partition: id,
            from,
            to,
        });
    }
    let ranges = Bounded::clipped(ranges);
    Ok(RecordsDeleted { ranges })
}

/// The topics that the client may see: all, or a page.
pub(super) async fn list(running: &Running<'_>, page: Option<&ListTopicPage>) -> TopicList {
    let session = running.session;
    let service = session.service();
    let topology = service.topology();
    let leaders = service.metadata().leaders();
    let may_see = session.visibility(topology.access_rules());
    let (after, count) = page.map_or(("", usize::MAX), |page| {
        (page.after.as_str(), ListTopicPage::TOPICS)
    });
    let later = topology
        .topics()
        .filter(|topic| topic.name.as_str() > after);
    let seen: Vec<_> = later.filter(|topic| may_see(topic)).take(count).collect();
    refresh(session, seen.iter().copied()).await;
    running.note_settings(seen.iter().map(|topic| &topic.settings));
    metadata::describe::topic_list(seen.into_iter(), leaders)
}

/// Tells a client that may copy the cluster which topics its list lacks. `before` is the topology
/// from before the request, so that a topic that was created meanwhile does not count. The
/// census of a page covers the names up to those of the next page.
pub(super) fn add_census(
    session: &Session,
    before: &Topology,
    page: Option<&ListTopicPage>,
    reply: &mut TaggedReply,
) {
    let needed = rpc::LIST_DEFINED_GROUPS.spec.permission;
    let rules = before.access_rules();
    if rules.check(session.identity(), needed, None).is_err() {
        return;
    }
    let Ok(list) = TopicList::from_bytes(reply.reply.body.as_bytes()) else {
        unreachable!("the reply to LIST_TOPICS is a list of topics");
    };
    let listed: BTreeSet<_> = list.topics.iter().map(|topic| topic.id).collect();
    let now = session.service().topology();
    let after = page.map_or("", |page| page.after.as_str());
    let last = page.and_then(|_| list.topics.get(ListTopicPage::TOPICS - 1));
    let omitted = before
        .topics()
        .skip_while(|topic| topic.name.as_str() <= after)
        .take_while(|topic| last.is_none_or(|last| topic.name.as_str() < last.name.as_str()))
        .filter(|topic| !listed.contains(&topic.id) && now.topic(topic.id).is_some());
    let omitted: Vec<_> = omitted
        .map(|topic| OmittedTopic::new(topic.id, topic.name.to_text(), topic.partition_count()))
        .collect();
    let census = TopicCensus {
        now_us: session.now_micros(),
        feature_level: session.service().metadata().feature_level(),
        omitted_partitions: omitted
            .iter()
            .map(|topic| u64::from(topic.partitions))
            .sum(),
        omitted: Bounded::clipped(omitted),
    };
    reply.add(&census);
}

pub(super) fn list_copies(session: &Session, wanted: &ListCopies) -> CopyList {
    let service = session.service();
    let topology = service.topology();
    let is_shown = session.visibility(topology.access_rules());
    service
        .metadata()
        .list_copies(wanted.after.as_str(), is_shown)
}

pub(super) fn list_grown(session: &Session, wanted: &ListTopicPage) -> GrownTopics {
    let service = session.service();
    let topology = service.topology();
    let is_shown = session.visibility(topology.access_rules());
    service
        .metadata()
        .list_grown(wanted.after.as_str(), is_shown)
}

pub(super) async fn describe(
    running: &Running<'_>,
    wanted: &DescribeTopic,
) -> Result<TopicDescription, Refusal> {
    let session = running.session;
    let service = session.service();
    let name = TopicName::try_from(wanted.name.as_str()).map_err(invalid)?;
    let topology = service.topology();
    let Some(topic) = topology.topic_named(&name) else {
        return Err(unknown_topic(session, name.as_str()));
    };
    let leaders = service.metadata().leaders();
    refresh(session, [topic]).await;
    running.note_settings([&topic.settings]);
    Ok(metadata::describe::topic_description(topic, leaders))
}

/// Adds to the description of a topic what a client would otherwise ask for with LIST_COPIES and
/// DESCRIBE_DEDUP_WINDOW.
pub(super) fn add_details(session: &Session, wanted: &DescribeTopic, reply: &mut TaggedReply) {
    let service = session.service();
    let topology = service.topology();
    let name = TopicName::try_from(wanted.name.as_str()).ok();
    // The topic may have been deleted since it was described.
    let Some(topic) = name.and_then(|name| topology.topic_named(&name)) else {
        return;
    };
    let metadata = service.metadata();
    let listed = metadata.list_copies("", |other| other.id == topic.id);
    if !listed.copies.is_empty() {
        reply.add(&metadata.copy_marks(&listed.copies));
    }
    reply.add(&TopicOrigin::new(listed.copies.into_iter().next()));
    let (window, led) = led_dedup_window(session, topic);
    if led == topic.partitions.len() {
        reply.add(&window);
    }
}

pub(super) fn add_marks(session: &Session, reply: &mut TaggedReply) {
    // The page in the reply, because a copy may have been created or deleted since.
    let listed = CopyList::from_bytes(reply.reply.body.as_bytes()).ok();
    let metadata = session.service().metadata();
    if let Some(listed) = listed {
        reply.add(&metadata.copy_marks(&listed.copies));
    }
}

pub(super) fn dedup_window(
    session: &Session,
    wanted: &DescribeTopic,
) -> Result<DedupWindow, Refusal> {
    let name = TopicName::try_from(wanted.name.as_str()).map_err(invalid)?;
    let topology = session.service().topology();
    let topic = topology.topic_named(&name);
    let topic = topic.ok_or_else(|| unknown_topic(session, name.as_str()))?;
    Ok(led_dedup_window(session, topic).0)
}

/// The window of the partitions that this broker leads, and their number.
fn led_dedup_window(session: &Session, topic: &Topic) -> (DedupWindow, usize) {
    let service = session.service();
    let held = (0..)
        .zip(&topic.partitions)
        .filter_map(|(number, _)| service.partition(topic.id, PartitionId::new(number)));
    let led: Vec<_> = held
        .filter(|partition| partition.is_ready_leader())
        .collect();
    let shortest = led
        .iter()
        .filter_map(|partition| partition.short_dedup_window(session.now_micros()))
        .min();
    let short_ms = shortest.map(millis);
    (DedupWindow { short_ms }, led.len())
}

/// Fetches the newest offsets of these topics from their leaders.
pub(super) async fn refresh<'a>(
    session: &Session,
    topics: impl IntoIterator<Item = &'a Arc<Topic>>,
) {
    let partitions = topics.into_iter().flat_map(|topic| &topic.partitions);
    let groups: Vec<_> = partitions.map(|partition| partition.group).collect();
    session.service().metadata().leaders().refresh(groups).await;
}

/// The refusal for a topic that does not exist, with the most similar names.
fn unknown_topic(session: &Session, name: &str) -> Refusal {
    let topology = session.service().topology();
    let may_see = session.visibility(topology.access_rules());
    let known = topology
        .topics()
        .filter(|topic| may_see(topic))
        .map(|topic| topic.name.as_str());
    let similar = similar_names(name, known);
    let detail = if similar.is_empty() {
        format!("there is no topic {name}")
    } else {
        format!("there is no topic {name}; similar: {}", similar.join(", "))
    };
    Refusal::new(ErrorCode::UNKNOWN_TOPIC, detail)
}
