//! Determines which broker leads each partition of a consumer group, and which partitions have no
//! reachable leader.
//!
//! Only the log of a partition says whether a group has a position there, so for a partition
//! without a leader this must be concluded from the other partitions of its topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use quorate_protocol::{
    BrokerId, ErrorCode, GroupSurvey, Outcome, PartitionId, SurveyGroup, Term, Text, TopicSurvey,
    rpc,
};

use crate::admin::Admin;
use crate::connection::Link;
use crate::core::ANSWER_WAIT;
use crate::error::{Error, Result};
use crate::runtime::timers::Timers;

/// How long a request waits for elections, unless half of `client.request_timeout_ms` is less.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// The pause before a broker is asked again meanwhile.
const PAUSE: Duration = Duration::from_millis(100);
/// How often a request that changes nothing is sent if leaders change while it runs.
const READS_MAX: usize = 3;
/// Partitions that an error names. It counts the others.
const NAMED_MAX: usize = 20;

/// A result that may omit partitions whose leaders did not answer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Partial<T> {
    /// What was found.
    pub found: T,
    /// What is missing in it; `None` if it is complete.
    pub missing: Option<Error>,
}

impl<T> Partial<T> {
    /// Returns what was found, if that is complete.
    ///
    /// # Errors
    /// Something is missing.
    pub fn complete(self) -> Result<T> {
        self.missing.map_or(Ok(self.found), Err)
    }
}

/// What the brokers have said about one topic.
#[derive(Debug, Default)]
pub(super) struct TopicLeaders {
    pub(super) partitions: u32,
    /// `None`: several brokers claim to be the leader.
    leaders: BTreeMap<PartitionId, Option<(BrokerId, Term)>>,
    /// Whether the request names the topic, or the group has a position in it.
    pub(super) is_concerned: bool,
    predates_group: bool,
}

impl TopicLeaders {
    pub(super) fn leader(&self, partition: PartitionId) -> Option<(BrokerId, Term)> {
        self.leaders.get(&partition).copied().flatten()
    }

    /// Whether the group may have a position in a partition although it has none in those with a
    /// leader. A group gets positions in all partitions that a topic has while it consumes it, so
    /// that needs these to have been added later.
    fn may_be_consumed(&self, partition: PartitionId) -> bool {
        !self.predates_group && self.leaders.range(..=partition).next().is_none()
    }
}

/// The leaders of the partitions that a request about a group may concern.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The brokers that have answered.
    pub(super) links: Vec<Arc<Link>>,
    pub(super) topics: BTreeMap<String, TopicLeaders>,
}

type BrokerSurvey = (Arc<Link>, Vec<TopicSurvey>);

impl Survey {
    fn of<'a>(request: &SurveyGroup, answers: impl Iterator<Item = &'a BrokerSurvey>) -> Self {
        let mut survey = Self::default();
        for (link, topics) in answers {
            survey.links.push(Arc::clone(link));
            survey.add(link.broker, topics, !request.topic.is_empty());
        }
        survey
    }

    fn add(&mut self, broker: BrokerId, topics: &[TopicSurvey], is_named: bool) {
        for topic in topics {
            let known = self.topics.entry(topic.name.to_string()).or_default();
            known.partitions = known.partitions.max(topic.partitions);
            known.is_concerned |= topic.consumed || is_named;
            known.predates_group |= topic.predates_group;
            for (partition, term) in &topic.led {
                let leader = known.leaders.entry(*partition);
                leader
                    .and_modify(|leader| *leader = None)
                    .or_insert(Some((broker, *term)));
            }
        }
    }

    /// The topics that the request concerns for certain.
    pub(super) fn concerned(&self) -> impl Iterator<Item = (&String, &TopicLeaders)> {
        self.topics.iter().filter(|(_, topic)| topic.is_concerned)
    }

    /// The error for the partitions without a leader that the request concerns or may concern.
    pub(super) fn missing(&self) -> Option<Error> {
        self.missing_with(|_, _| false)
    }

    /// Like [`Self::missing`], with those partitions of concerned topics whose leader `has_failed`
    /// to answer for them.
    pub(super) fn missing_with(
        &self,
        has_failed: impl Fn(&str, PartitionId) -> bool,
    ) -> Option<Error> {
        let mut certain = Vec::new();
        let mut possible = Vec::new();
        for (name, topic) in &self.topics {
            for partition in (0..topic.partitions).map(PartitionId::new) {
                let is_leaderless = topic.leader(partition).is_none();
                if topic.is_concerned && (is_leaderless || has_failed(name, partition)) {
                    certain.push((name, partition));
                } else if is_leaderless && topic.may_be_consumed(partition) {
                    possible.push((name, partition));
                }
            }
        }
        let unknown = "so it is unknown whether a group has a position there";
        let message = match (names(&certain), names(&possible)) {
            (None, None) => return None,
            (Some(certain), None) => format!("no leader answered for {certain}"),
            (None, Some(possible)) => format!("no leader answered for {possible}, {unknown}"),
            (Some(certain), Some(possible)) => {
                format!("no leader answered for {certain}; nor for {possible}, {unknown}")
            }
        };
        let error = Error::new(ErrorCode::LEADER_UNKNOWN, message);
        let help = "repeat this once `quorate cluster status` shows no partition without a leader";
        Some(error.with_outcome(Outcome::NotApplied).with_help(help))
    }

    /// Like [`Self::missing`], with the partitions that have another leader in a `later` survey.
    fn missing_until(&self, later: &Self) -> Option<Error> {
        self.missing_with(|topic, partition| {
            let leader = |survey: &Self| survey.topics.get(topic)?.leader(partition);
            leader(self) != leader(later)
        })
    }
}

fn names(partitions: &[(&String, PartitionId)]) -> Option<String> {
    let named: Vec<_> = partitions
        .iter()
        .take(NAMED_MAX)
        .map(|(topic, at)| format!("{topic}/{at}"))
        .collect();
    match partitions.len() - named.len() {
        0 => (!named.is_empty()).then(|| named.join(", ")),
        more => Some(format!("{} and {more} more", named.join(", "))),
    }
}

impl Admin {
    /// The request for a survey. An empty name stands for all groups.
    ///
    /// # Errors
    /// There is no such topic.
    pub(super) async fn survey_of(
        &self,
        name: Text<128>,
        topic: Option<&str>,
        for_change: bool,
    ) -> Result<SurveyGroup> {
        if let Some(topic) = topic {
            self.handle.core.topic_now(topic, false).await?;
        }
        Ok(SurveyGroup {
            name,
            topic: Text::clipped(topic.unwrap_or_default()),
            after: Text::default(),
            for_change,
        })
    }

    /// Asks all brokers until no partition is missing, or the time for elections is over.
    pub(super) async fn survey(&self, request: &SurveyGroup) -> Result<Survey> {
        let core = &self.handle.core;
        core.refresh_brokers().await?;
        let brokers = core.pool.brokers();
        join_all(brokers.iter().map(|broker| core.pool.look_up(broker.id))).await;
        let silence = core.silence_timer();
        let limit = core.options.client.request_timeout;
        let ask = |broker, pause| async move {
            core.executor.sleep(pause).await;
            let answer = async {
                let link = core.pool.connection_to(broker).await?;
                self.survey_broker(link, request).await
            };
            (broker, answer.await)
        };
        let mut silent: BTreeSet<_> = brokers.iter().map(|broker| broker.id).collect();
        let mut asking = FuturesUnordered::new();
        for broker in &silent {
            asking.push(ask(*broker, Duration::ZERO));
        }
        let mut answers = BTreeMap::new();
        let mut failure = None;
        loop {
            let survey = Survey::of(request, answers.values());
            let patience = match (answers.is_empty(), survey.missing()) {
                (true, _) => limit,
                (false, Some(_)) => ELECTION_WAIT.min(limit / 2),
                (false, None) if silent.is_empty() => return Ok(survey),
                // A broker that is down leads nothing.
                (false, None) => ANSWER_WAIT,
            };
            let next = silence.within(&core.executor, patience, asking.next());
            let Some(Some((broker, answer))) = next.await else {
                if !answers.is_empty() {
                    return Ok(survey);
                }
                let message = format!("no broker answered within {limit:?}");
                return Err(Error::new(ErrorCode::TIMEOUT, message).because(failure));
            };
            silent.remove(&broker);
            asking.push(ask(broker, PAUSE));
            match answer {
                Ok(answer) => drop(answers.insert(broker, answer)),
                Err(error) if is_final(&error) => return Err(error),
                Err(error) => {
                    answers.remove(&broker);
                    failure = Some(error);
                }
            }
        }
    }

    /// What is missing in the answers that the brokers of a survey have given since: they are valid
    /// for the partitions that have kept their leader.
    pub(super) async fn missing_since(
        &self,
        request: &SurveyGroup,
        survey: &Survey,
    ) -> Option<Error> {
        let mut asking = Vec::new();
        for link in &survey.links {
            asking.push(self.survey_broker(Arc::clone(link), request));
        }
        // The partitions of a broker that fails are reported as missing.
        let answers = join_all(asking).await;
        survey.missing_until(&Survey::of(request, answers.iter().flatten()))
    }

    /// Lets `read` ask the brokers of a survey, and repeats that if a leader changes meanwhile.
    pub(super) async fn read_surveyed<T, Reading: Future<Output = Result<T>>>(
        &self,
        request: &SurveyGroup,
        read: impl Fn(Arc<Survey>) -> Reading,
    ) -> Result<Partial<T>> {
        let mut reads = 0;
        loop {
            reads += 1;
            let survey = Arc::new(self.survey(request).await?);
            let is_last = reads == READS_MAX || survey.missing().is_some();
            let found = match read(Arc::clone(&survey)).await {
                Ok(found) => found,
                Err(error) if is_last || is_final(&error) => return Err(error),
                Err(_) => continue,
            };
            let missing = self.missing_since(request, &survey).await;
            if is_last || missing.is_none() {
                return Ok(Partial { found, missing });
            }
        }
    }

    pub(super) async fn survey_broker(
        &self,
        link: Arc<Link>,
        request: &SurveyGroup,
    ) -> Result<BrokerSurvey> {
        let mut request = request.clone();
        let mut topics = Vec::new();
        loop {
            let page: GroupSurvey = self.ask_link(&link, rpc::SURVEY_GROUP, &request).await?;
            match page.topics.last().filter(|_| page.more) {
                Some(last) => request.after = last.name.clone(),
                None => {
                    topics.extend(page.topics.into_vec());
                    return Ok((link, topics));
                }
            }
            topics.extend(page.topics.into_vec());
        }
    }
}

/// Whether other brokers and later attempts would fail in the same way.
fn is_final(error: &Error) -> bool {
    [
        ErrorCode::UNKNOWN_GROUP,
        ErrorCode::AUTHORIZATION_FAILED,
        ErrorCode::INVALID_ARGUMENT,
        ErrorCode::UNSUPPORTED_VERSION,
        ErrorCode::CLOSED,
    ]
    .contains(&error.code())
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Bounded;

    use super::*;

    fn topic(partitions: u32, led: &[u32], consumed: bool) -> TopicSurvey {
        TopicSurvey {
            name: Text::clipped("t"),
            partitions,
            led: Bounded::clipped(led.iter().map(|at| (PartitionId::new(*at), Term::new(1)))),
            consumed,
            predates_group: false,
        }
    }

    fn survey(brokers: &[TopicSurvey]) -> Survey {
        let mut survey = Survey::default();
        for (broker, topic) in (1..).zip(brokers) {
            survey.add(BrokerId::new(broker), std::slice::from_ref(topic), false);
        }
        survey
    }

    fn missing(brokers: &[TopicSurvey]) -> String {
        let missing = survey(brokers).missing();
        missing.map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn partition_with_no_or_two_leaders_is_missing() {
        assert_eq!(missing(&[topic(2, &[0], true), topic(2, &[1], false)]), "");
        let brokers = [topic(3, &[0, 1], true), topic(3, &[1], true)];
        assert_eq!(missing(&brokers), "no leader answered for t/1, t/2");
        assert!(missing(&[topic(22, &[0], true)]).ends_with("t/20 and 1 more"));
    }

    #[test]
    fn other_topic_is_left_out_only_if_known_to_be_unconsumed() {
        assert_eq!(missing(&[topic(2, &[0], false)]), "");
        assert!(missing(&[topic(1, &[], false)]).contains("t/0, so it is unknown"));
        let mut maybe_grown = [topic(2, &[1], false)];
        assert!(missing(&maybe_grown).contains("t/0, so it is unknown"));
        maybe_grown[0].predates_group = true;
        assert_eq!(missing(&maybe_grown), "");
    }

    #[test]
    fn partition_whose_leader_has_changed_is_missing() {
        let before = survey(&[topic(2, &[0, 1], true)]);
        assert!(before.missing_until(&before).is_none());
        let after = survey(&[topic(2, &[0], true), topic(2, &[1], true)]);
        let missing = before.missing_until(&after).unwrap();
        assert_eq!(missing.to_string(), "no leader answered for t/1");
    }
}
