//! The client's view of topics and partition leaders, merged from the answers and updates of all
//! brokers.
//!
//! Invariant: information of a higher term is never replaced by that of a lower one. Within a term,
//! a leader that has acknowledged a batch is not replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::{
    Bounded, BrokerId, MetadataReply, PartitionId, PartitionInfo, Term, Text, TopicId, TopicInfo,
    TopicPatterns, TopologyUpdate, matches_pattern,
};
use tokio::sync::{Notify, watch};

use crate::event::{Event, EventBus};

/// The latest description of each topic that the client uses.
#[derive(Debug)]
pub(crate) struct Topology {
    known: Mutex<TopologyState>,
    /// Counts changes.
    version: watch::Sender<u64>,
    events: EventBus,
    /// Notified when a broker has won an election.
    elections: Notify,
}

#[derive(Debug, Default)]
struct TopologyState {
    epoch: u64,
    version: u64,
    topics: BTreeMap<String, TopicEntry>,
    /// Patterns of subscriptions, and how many use each. Topics that match are learned when they
    /// appear.
    patterns: BTreeMap<String, usize>,
    /// The topics and patterns that were added since [`Topology::take_new_names`].
    new_names: BTreeSet<String>,
    /// The leaders of the terms that were learned since [`Topology::next_elected`].
    elected: BTreeSet<BrokerId>,
}

#[derive(Debug)]
struct TopicEntry {
    info: Arc<TopicInfo>,
    leads: Vec<LeaderState>,
    /// A broker contradicted this description: the next use asks again.
    stale: bool,
    /// The version of the topology in which this description changed. Tasks that wait for this
    /// topic watch it.
    version: watch::Sender<u64>,
}

/// What is known of a partition's leader besides its id.
#[derive(Debug, Default, Clone, Copy)]
struct LeaderState {
    /// Whether it has acknowledged a batch in this term.
    confirmed: bool,
    /// The leader in the last `LeaderChanged` event.
    reported: Option<BrokerId>,
}

/// Identifies a partition in the topology.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PartitionRef<'a> {
    pub(crate) name: &'a str,
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
}

/// What an attempt to reach a partition was based on.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct TriedLeader {
    /// The presumed leader.
    pub(crate) leader: Option<BrokerId>,
    pub(crate) term: Option<Term>,
    /// The version of the topology.
    pub(crate) seen: u64,
}

/// What the topology says after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Redirect {
    /// A leader in another term is known.
    NewTerm,
    /// Another broker was named as the leader, without a new term.
    OtherLeader,
    /// No other leader is known.
    None,
}

impl Topology {
    pub(crate) fn new(events: EventBus) -> Self {
        Self {
            known: Mutex::default(),
            version: watch::Sender::new(0),
            events,
            elections: Notify::new(),
        }
    }

    /// The topic, if its description is known and not stale.
    pub(crate) fn topic(&self, name: &str) -> Option<Arc<TopicInfo>> {
        let known = self.known.lock();
        let entry = known.topics.get(name).filter(|entry| !entry.stale)?;
        Some(Arc::clone(&entry.info))
    }

    /// The last known description of a topic, stale or not.
    pub(crate) fn last_known(&self, name: &str) -> Option<Arc<TopicInfo>> {
        let known = self.known.lock();
        known.topics.get(name).map(|entry| Arc::clone(&entry.info))
    }

    /// The name of a known topic.
    pub(crate) fn name_of(&self, id: TopicId) -> Option<String> {
        let known = self.known.lock();
        let mut topics = known.topics.iter();
        topics.find_map(|(name, entry)| (entry.info.id == id).then(|| name.clone()))
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.known.lock().epoch
    }

    /// Counts changes; see [`Self::mark_stale`].
    pub(crate) fn version(&self) -> u64 {
        *self.version.borrow()
    }

    /// The names of all topics that the client uses, and its patterns.
    pub(crate) fn names(&self) -> Vec<String> {
        let known = self.known.lock();
        let names = known.topics.keys().chain(known.patterns.keys());
        names.cloned().collect()
    }

    /// The part of [`Self::names`] that is new since the last call.
    pub(crate) fn take_new_names(&self) -> Vec<String> {
        let new_names = std::mem::take(&mut self.known.lock().new_names);
        new_names.into_iter().collect()
    }

    /// Learns the topics that match these patterns until the guard is dropped.
    pub(crate) fn follow_patterns(self: &Arc<Self>, patterns: &[String]) -> FollowedPatterns {
        let mut known = self.known.lock();
        for pattern in patterns {
            let users = known.patterns.entry(pattern.clone()).or_default();
            *users += 1;
            if *users == 1 {
                known.new_names.insert(pattern.clone());
            }
        }
        FollowedPatterns {
            topology: Arc::clone(self),
            patterns: patterns.to_vec(),
        }
    }

    /// The known topics that match.
    pub(crate) fn matching(&self, patterns: &TopicPatterns) -> Vec<Arc<TopicInfo>> {
        let known = self.known.lock();
        let topics = known.topics.iter();
        let matching = topics.filter(|(name, _)| patterns.match_topic(name));
        matching.map(|(_, entry)| Arc::clone(&entry.info)).collect()
    }

    /// Waits for the brokers that have won elections since the last call. Cancel-safe.
    pub(crate) async fn next_elected(&self) -> BTreeSet<BrokerId> {
        self.elections.notified().await;
        std::mem::take(&mut self.known.lock().elected)
    }

    /// Notifies of each change.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Notifies of the next change of one topic. The channel closes if the topic is removed.
    pub(crate) fn next_change_of(&self, name: &str) -> watch::Receiver<u64> {
        match self.known.lock().topics.get(name) {
            Some(entry) => entry.version.subscribe(),
            None => self.version.subscribe(),
        }
    }

    /// Marks a topic as stale, so that its next use asks a broker. Ignored if the description is
    /// newer than version `seen`.
    pub(crate) fn mark_stale(&self, name: &str, seen: u64) {
        if let Some(entry) = self.known.lock().topics.get_mut(name)
            && *entry.version.borrow() <= seen
        {
            entry.stale = true;
        }
    }

    /// Removes a topic that does not exist any more, or whose name belongs to a new one.
    pub(crate) fn forget(&self, name: &str) {
        self.change(|known, changes| known.remove(name, changes));
    }

    /// Merges the answer of a broker.
    pub(crate) fn learn(&self, reply: &MetadataReply) {
        self.change(|known, changes| {
            known.epoch = known.epoch.max(reply.epoch);
            for topic in &reply.topics {
                known.put(topic, changes);
            }
        });
    }

    /// Merges an update that a broker sent by itself. If an update is missing, every topic becomes
    /// stale.
    pub(crate) fn update(&self, update: &TopologyUpdate) {
        self.change(|known, changes| {
            if update.epoch > known.epoch.saturating_add(1) {
                known
                    .topics
                    .values_mut()
                    .for_each(|entry| entry.stale = true);
            }
            if update.epoch >= known.epoch {
                known.epoch = update.epoch;
                known.remove_deleted(&update.deleted, changes);
            }
            for topic in &update.topics {
                let name = topic.name.as_str();
                let mut patterns = known.patterns.keys();
                if known.topics.contains_key(name)
                    || patterns.any(|pattern| matches_pattern(pattern, name))
                {
                    known.put(topic, changes);
                }
            }
        });
    }

    /// Notes the leader that a broker has named without its term.
    fn hint(&self, partition_ref: PartitionRef<'_>, leader: BrokerId) {
        self.lead(partition_ref, |info| {
            (info.leader != Some(leader)).then_some((leader, info.term, false))
        });
    }

    /// The broker to try as the leader of a partition.
    pub(crate) fn attempt(&self, partition_ref: PartitionRef<'_>) -> TriedLeader {
        let known = self.leader(partition_ref);
        TriedLeader {
            leader: known.map(|(leader, _)| leader),
            term: known.map(|(_, term)| term),
            seen: self.version(),
        }
    }

    /// Checks for another leader after an attempt failed. `named` is the leader that the refusal
    /// named.
    pub(crate) fn redirect(
        &self,
        partition_ref: PartitionRef<'_>,
        tried: &TriedLeader,
        named: Option<BrokerId>,
    ) -> Redirect {
        let mut known = self.leader(partition_ref);
        if known.is_some() && known.map(|(_, term)| term) != tried.term {
            return Redirect::NewTerm;
        }
        if known.map(|(leader, _)| leader) == tried.leader
            && let Some(named) = named
        {
            self.hint(partition_ref, named);
            known = self.leader(partition_ref);
        }
        match known {
            Some((leader, _)) if Some(leader) != tried.leader => Redirect::OtherLeader,
            _ => Redirect::None,
        }
    }

    /// Notes that a broker has acknowledged a batch as leader in this term.
    pub(crate) fn confirm(&self, partition_ref: PartitionRef<'_>, leader: BrokerId, term: Term) {
        self.lead(partition_ref, |info| {
            (term >= info.term).then_some((leader, term, true))
        });
    }

    /// The known leader of a partition and its term, stale or not.
    pub(crate) fn leader(&self, partition_ref: PartitionRef<'_>) -> Option<(BrokerId, Term)> {
        let known = self.known.lock();
        let entry = known.topics.get(partition_ref.name)?;
        let info = partition(&entry.info, partition_ref.partition)?;
        let same = entry.info.id == partition_ref.topic;
        info.leader
            .filter(|_| same)
            .map(|leader| (leader, info.term))
    }

    /// Waits until a broker other than `leader` is known to lead. Cancel-safe.
    pub(crate) async fn other_leader(
        &self,
        partition_ref: PartitionRef<'_>,
        leader: Option<BrokerId>,
    ) -> BrokerId {
        self.until(partition_ref, |now, _| Some(now) != leader)
            .await
    }

    /// Waits until a leader of another term is known. Cancel-safe.
    pub(crate) async fn new_term(&self, partition_ref: PartitionRef<'_>, known: Option<Term>) {
        self.until(partition_ref, |_, term| Some(term) != known)
            .await;
    }

    /// Waits until a topic has more than `count` partitions, and returns their number. Cancel-safe.
    pub(crate) async fn more_partitions(&self, name: &str, topic: TopicId, count: usize) -> usize {
        self.wait_for(name, || {
            let known = self.last_known(name).filter(|info| info.id == topic)?;
            Some(known.partitions.len()).filter(|now| *now > count)
        })
        .await
    }

    async fn until(
        &self,
        partition_ref: PartitionRef<'_>,
        holds: impl Fn(BrokerId, Term) -> bool + Send,
    ) -> BrokerId {
        self.wait_for(partition_ref.name, move || {
            let (leader, term) = self.leader(partition_ref)?;
            holds(leader, term).then_some(leader)
        })
        .await
    }

    /// Calls `find` after each change of a topic, until it returns a value.
    async fn wait_for<T>(&self, name: &str, find: impl Fn() -> Option<T> + Send) -> T {
        loop {
            let mut change = self.next_change_of(name);
            if let Some(found) = find() {
                return found;
            }
            // The removal of the topic is a change too.
            let _ = change.changed().await;
        }
    }

    fn lead(
        &self,
        partition_ref: PartitionRef<'_>,
        decide: impl FnOnce(&PartitionInfo) -> Option<(BrokerId, Term, bool)>,
    ) {
        self.change(|known, changes| {
            let version = known.version + 1;
            let entry = known.topics.get_mut(partition_ref.name);
            let Some(entry) = entry.filter(|entry| entry.info.id == partition_ref.topic) else {
                return;
            };
            let decided = partition(&entry.info, partition_ref.partition).and_then(decide);
            let Some((leader, term, confirmed)) = decided else {
                return;
            };
            let mut partitions = entry.info.partitions.to_vec();
            let at = place(partition_ref.partition);
            let (Some(info), Some(lead)) = (partitions.get_mut(at), entry.leads.get_mut(at)) else {
                return;
            };
            lead.confirmed = confirmed;
            let differs = (info.leader, info.term) != (Some(leader), term);
            info.leader = Some(leader);
            info.term = term;
            if confirmed {
                changes.led(&entry.info.name, info, lead);
            }
            if differs {
                entry.info = Arc::new(TopicInfo {
                    partitions: Bounded::clipped(partitions),
                    ..TopicInfo::clone(&entry.info)
                });
                entry.version.send_replace(version);
                changes.changed = true;
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut TopologyState, &mut TopologyChanges)) {
        let mut changes = TopologyChanges::default();
        let version = {
            let mut known = self.known.lock();
            change(&mut known, &mut changes);
            known.elected.extend(&changes.elected);
            known.version += u64::from(changes.changed);
            known.version
        };
        if changes.changed {
            self.version
                .send_modify(|known| *known = version.max(*known));
        }
        if !changes.elected.is_empty() {
            self.elections.notify_one();
        }
        for event in changes.leaders {
            self.events.publish(event);
        }
    }
}

/// Patterns that a subscription follows, until it is dropped.
#[derive(Debug)]
pub(crate) struct FollowedPatterns {
    topology: Arc<Topology>,
    patterns: Vec<String>,
}

impl Drop for FollowedPatterns {
    fn drop(&mut self) {
        let mut known = self.topology.known.lock();
        for pattern in &self.patterns {
            if let Some(users) = known.patterns.get_mut(pattern) {
                *users -= 1;
            }
        }
        let TopologyState {
            patterns,
            topics,
            new_names,
            ..
        } = &mut *known;
        for (unused, _) in patterns.extract_if(.., |_, users| *users == 0) {
            if !topics.contains_key(&unused) {
                new_names.remove(&unused);
            }
        }
    }
}

impl TopologyState {
    fn remove(&mut self, name: &str, changes: &mut TopologyChanges) {
        changes.changed |= self.topics.remove(name).is_some();
        if !self.patterns.contains_key(name) {
            self.new_names.remove(name);
        }
    }

    fn remove_deleted(&mut self, deleted: &[TopicId], changes: &mut TopologyChanges) {
        if deleted.is_empty() {
            return;
        }
        let gone = self
            .topics
            .iter()
            .filter(|(_, entry)| deleted.contains(&entry.info.id));
        let gone: Vec<_> = gone.map(|(name, _)| name.clone()).collect();
        gone.iter().for_each(|name| self.remove(name, changes));
    }

    /// Merges a topic's description from some broker.
    fn put(&mut self, topic: &TopicInfo, changes: &mut TopologyChanges) {
        let name = topic.name.as_str();
        let before = self.topics.remove(name);
        if before.is_none() {
            self.new_names.insert(name.to_owned());
        }
        let before = match before {
            // An older description of another topic with the same name has nothing new.
            Some(known) if known.info.id != topic.id && known.info.epoch > topic.epoch => {
                self.topics.insert(name.to_owned(), known);
                return;
            }
            Some(known) if known.info.id != topic.id => {
                changes.changed = true;
                None
            }
            before => before,
        };
        let stale = before.as_ref().is_some_and(|known| known.stale);
        let (info, leads) = merge(before.as_ref(), topic, changes);
        let differs = before.as_ref().is_none_or(|known| *known.info != info);
        changes.changed |= differs || stale;
        let version = before.map_or_else(watch::Sender::default, |known| known.version);
        if differs || stale {
            version.send_replace(self.version + 1);
        }
        let entry = TopicEntry {
            info: Arc::new(info),
            leads,
            stale: false,
            version,
        };
        self.topics.insert(name.to_owned(), entry);
    }
}

/// Merges two descriptions: the newer one of the topic, and for each partition the leader that is
/// known best.
fn merge(
    before: Option<&TopicEntry>,
    topic: &TopicInfo,
    changes: &mut TopologyChanges,
) -> (TopicInfo, Vec<LeaderState>) {
    let shape = match before {
        Some(known) if known.info.epoch > topic.epoch => &known.info,
        _ => topic,
    };
    let mut leads = Vec::with_capacity(shape.partitions.len());
    let mut partitions = shape.partitions.to_vec();
    for info in &mut partitions {
        let at = place(info.partition);
        let known = before.and_then(|known| {
            let info = partition(&known.info, info.partition)?;
            Some((info, *known.leads.get(at)?))
        });
        let said = partition(topic, info.partition);
        let mut lead = known.map(|(_, lead)| lead).unwrap_or_default();
        let said = said.filter(|said| {
            let newer = |(known, lead): (&PartitionInfo, LeaderState)| {
                said.term > known.term || said.term == known.term && !lead.confirmed
            };
            said.leader.is_some() && known.is_none_or(newer)
        });
        match (said, known) {
            (Some(said), _) => {
                if known.is_none_or(|(known, _)| said.term > known.term) {
                    changes.elected.extend(said.leader);
                }
                lead.confirmed = false;
                info.leader = said.leader;
                info.term = said.term;
                changes.led(&shape.name, info, &mut lead);
            }
            (None, Some((known, _))) => {
                info.leader = known.leader;
                info.term = known.term;
            }
            (None, None) => {}
        }
        leads.push(lead);
    }
    let info = TopicInfo {
        partitions: Bounded::clipped(partitions),
        ..TopicInfo::clone(shape)
    };
    (info, leads)
}

/// What a change of the topology causes.
#[derive(Debug, Default)]
struct TopologyChanges {
    changed: bool,
    leaders: Vec<Event>,
    elected: BTreeSet<BrokerId>,
}

impl TopologyChanges {
    /// Adds a `LeaderChanged` event if the leader is not the one of the last event.
    fn led(&mut self, name: &Text<128>, info: &PartitionInfo, lead: &mut LeaderState) {
        let Some(broker) = info.leader.filter(|_| info.term > Term::ZERO) else {
            return;
        };
        let before = lead.reported.replace(broker);
        if before.is_some_and(|before| before != broker) {
            self.leaders.push(Event::LeaderChanged {
                topic: Arc::from(name.as_str()),
                partition: info.partition,
                broker,
                term: info.term,
            });
        }
    }
}

fn place(partition: PartitionId) -> usize {
    usize::try_from(partition.get()).unwrap_or(usize::MAX)
}

/// One partition of a topic.
pub(crate) fn partition(topic: &TopicInfo, partition: PartitionId) -> Option<&PartitionInfo> {
    let found = topic.partitions.get(place(partition));
    found.filter(|info| info.partition == partition)
}

#[cfg(test)]
mod tests;
