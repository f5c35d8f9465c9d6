//! The quotas on what topics store, and which of them applies to a topic.

use std::collections::BTreeMap;

use quorate_protocol::quantity::counted;
use quorate_protocol::{REDRIVE_TOPIC_PREFIX, TOPIC_QUOTA_PREFIX, TopicLimits};

/// The limits of a pattern, with the topics and partitions that count against them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TopicQuota {
    pub(crate) limits: TopicLimits,
    pub(crate) topics: u32,
    pub(crate) partitions: u32,
}

/// All topic quotas of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TopicQuotaTable {
    /// Incremented on each change of the limits.
    pub(crate) version: u64,
    pub(crate) by_pattern: BTreeMap<String, TopicQuota>,
    /// Whether topics are counted as their bytes are, by [`owner`]. All replicas of the metadata
    /// must count alike, so this follows from the feature level.
    pub(crate) counts_by_owner: bool,
}

/// The name of a topic quota in commands, errors and metrics.
pub(crate) fn topic_quota_name(pattern: &str) -> String {
    format!("{TOPIC_QUOTA_PREFIX}{pattern}")
}

/// The entry with the name of a topic, or else with its longest prefix before a `*`.
fn longest_match<'a, T>(
    by_pattern: &'a BTreeMap<String, T>,
    topic: &str,
) -> Option<(&'a String, &'a T)> {
    if by_pattern.is_empty() {
        return None;
    }
    let mut pattern = topic.to_owned();
    by_pattern.get_key_value(topic).or_else(|| {
        loop {
            pattern.push('*');
            if let Some(found) = by_pattern.get_key_value(&pattern) {
                return Some(found);
            }
            pattern.pop();
            pattern.pop()?;
        }
    })
}

/// The entry that the bytes of a topic count towards. For a redrive topic it is that of its
/// dead-letter topic, unless an entry was made for redrive topics.
#[must_use]
pub fn owner<'a, T>(
    by_pattern: &'a BTreeMap<String, T>,
    topic: &str,
) -> Option<(&'a String, &'a T)> {
    let by_name = longest_match(by_pattern, topic);
    if by_name.is_some_and(|(pattern, _)| pattern.starts_with(REDRIVE_TOPIC_PREFIX)) {
        return by_name;
    }
    let dead_letters = topic.strip_prefix(REDRIVE_TOPIC_PREFIX);
    dead_letters
        .and_then(|name| longest_match(by_pattern, name))
        .or(by_name)
}

impl TopicQuotaTable {
    /// The quota that a topic and its partitions count towards, with its pattern.
    pub(crate) fn of(&self, topic: &str) -> Option<(&String, &TopicQuota)> {
        if self.counts_by_owner {
            owner(&self.by_pattern, topic)
        } else {
            longest_match(&self.by_pattern, topic)
        }
    }

    /// The patterns of the quotas that can apply to `topics`, which is a name or a prefix with `*`.
    pub(crate) fn patterns_for<'a>(&'a self, topics: &'a str) -> impl Iterator<Item = &'a String> {
        let within = topics.strip_suffix('*').into_iter().flat_map(|prefix| {
            let later = self.by_pattern.range(prefix.to_owned()..);
            later.take_while(move |(pattern, _)| pattern.starts_with(prefix))
        });
        let all = self.of(topics).into_iter().chain(within);
        all.map(|(pattern, _)| pattern)
    }

    fn of_mut(&mut self, topic: &str) -> Option<&mut TopicQuota> {
        let pattern = self.of(topic)?.0.clone();
        self.by_pattern.get_mut(&pattern)
    }

    /// Counts a topic against its quota, if it has one.
    pub(crate) fn add(&mut self, topic: &str, partitions: u32) {
        if let Some(quota) = self.of_mut(topic) {
            quota.topics += 1;
            quota.partitions += partitions;
        }
    }

    /// Reverses [`Self::add`].
    pub(crate) fn subtract(&mut self, topic: &str, partitions: u32) {
        if let Some(quota) = self.of_mut(topic) {
            assert!(
                quota.topics > 0 && quota.partitions >= partitions,
                "topic {topic} was counted against its quota"
            );
            quota.topics -= 1;
            quota.partitions -= partitions;
        }
    }

    /// Says why the quota of a topic does not allow so many more topics and partitions.
    pub(crate) fn check_growth(
        &self,
        topic: &str,
        topics: u32,
        partitions: u32,
    ) -> Result<(), String> {
        let Some((pattern, quota)) = self.of(topic) else {
            return Ok(());
        };
        let counts = [
            ("topic", quota.limits.topics, quota.topics, topics),
            (
                "partition",
                quota.limits.partitions,
                quota.partitions,
                partitions,
            ),
        ];
        for (noun, limit, used, added) in counts {
            if limit > 0 && added > 0 && used.saturating_add(added) > limit {
                return Err(format!(
                    "quota `{}` allows {} and has {used}, and {topic} needs {added} more: delete a topic, or ask an \
                     administrator to raise the quota",
                    topic_quota_name(pattern),
                    counted(limit, noun)
                ));
            }
        }
        Ok(())
    }

    /// The fewest replicas that a topic may be given; 0 if there is no such limit.
    pub(crate) fn min_replicas(&self, topic: &str) -> u32 {
        self.of(topic)
            .map_or(0, |(_, quota)| quota.limits.min_replicas)
    }

    /// Says why the quota of a topic does not allow so few replicas.
    pub(crate) fn check_replicas(&self, topic: &str, replicas: u32) -> Result<(), String> {
        match self.of(topic) {
            Some((pattern, quota)) if replicas < quota.limits.min_replicas => Err(format!(
                "quota `{}` requires at least {} replicas, and {topic} would have {replicas}: give it more, each on a broker of \
                 its own, or ask an administrator to change the quota",
                topic_quota_name(pattern),
                quota.limits.min_replicas
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> TopicQuotaTable {
        let patterns = ["*", "a", "a*", "a.*", "a.b.*", "b.*"];
        TopicQuotaTable {
            version: 1,
            counts_by_owner: true,
            by_pattern: patterns
                .map(|pattern| (pattern.to_owned(), TopicQuota::default()))
                .into(),
        }
    }

    #[test]
    fn topic_has_the_quota_with_the_longest_pattern() {
        let table = table();
        let found = ["a", "ab", "a.", "a.b", "a.b.c", "c"].map(|topic| table.of(topic).unwrap().0);
        assert_eq!(found, ["a", "a*", "a.*", "a.*", "a.b.*", "*"]);
        assert_eq!(TopicQuotaTable::default().of("a"), None);
    }

    #[test]
    fn prefix_has_the_quotas_of_its_topics_only() {
        let table = table();
        let of = |topics| {
            let mut patterns: Vec<_> = table.patterns_for(topics).cloned().collect();
            patterns.dedup();
            patterns
        };
        assert_eq!(of("a.*"), ["a.*", "a.b.*"]);
        assert_eq!(of("b.x*"), ["b.*"]);
        assert_eq!(of("a"), ["a"]);
        assert_eq!(of("c.*"), ["*"]);
    }
}
