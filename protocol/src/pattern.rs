//! Names of topics in which `*` stands for any characters.

use crate::name::{NameError, TopicName};

/// One in this many choices of a member with `group.priority` prefers a topic other than its first.
const PRIORITY_ROUND: u64 = 16;

/// Names and patterns of topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicPatterns(Vec<String>);

impl TopicPatterns {
    /// Checks the patterns.
    ///
    /// # Errors
    /// A pattern cannot match any topic.
    pub fn new<'a>(patterns: impl Iterator<Item = &'a str>) -> Result<Self, String> {
        let patterns: Vec<String> = patterns.map(str::to_owned).collect();
        if patterns.is_empty() {
            return Err("name at least one topic".to_owned());
        }
        for pattern in &patterns {
            // `*` may stand for a letter, so the rest follows the rules of names.
            if let Err(mut error) = TopicName::try_from(pattern.replace('*', "x")) {
                if let NameError::Character { name, .. } | NameError::Reserved { name } = &mut error
                {
                    name.clone_from(pattern);
                }
                return Err(error.to_string());
            }
        }
        Ok(Self(patterns))
    }

    /// Whether one of them matches the name of a topic.
    pub fn match_topic(&self, topic: &str) -> bool {
        self.0.iter().any(|pattern| matches_pattern(pattern, topic))
    }

    /// The index of the first one that matches the name of a topic.
    pub fn position(&self, topic: &str) -> Option<usize> {
        let mut patterns = self.0.iter();
        patterns.position(|pattern| matches_pattern(pattern, topic))
    }

    /// How a member with `group.priority` ranks the topics at this [position](Self::position), from
    /// 0 for those that it takes first. `turn` counts its choices. Every sixteenth choice prefers a
    /// later position, so that no topic starves.
    pub fn rank(&self, position: usize, turn: u64) -> usize {
        let count = self.0.len().max(1);
        let round = usize::try_from(turn / PRIORITY_ROUND).unwrap_or_default();
        let later = round.checked_rem(count - 1).map(|later| later + 1);
        let preferred = later.filter(|_| turn % PRIORITY_ROUND == PRIORITY_ROUND - 1);
        if preferred == Some(position) {
            0
        } else {
            position + usize::from(preferred.is_some())
        }
    }

    /// The texts.
    pub fn as_slice(&self) -> &[String] {
        &self.0
    }
}

/// Whether a text is a pattern and not a name.
pub fn is_pattern(text: &str) -> bool {
    text.contains('*')
}

/// Whether a name or pattern matches the name of a topic.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let Some(mut name) = name.strip_prefix(first) else {
        return false;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    // The earliest match of each part leaves the most for the parts after it.
    for part in middle.split('*') {
        match name.split_once(part) {
            Some((_, after)) => name = after,
            None => return false,
        }
    }
    name.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_repeats_the_pattern_as_it_was_written() {
        for pattern in [" x*", "__*"] {
            let refusal = TopicPatterns::new([pattern].into_iter()).unwrap_err();
            assert!(refusal.contains(&format!("`{pattern}`")), "{refusal}");
        }
    }

    #[test]
    fn star_stands_for_any_characters() {
        for (pattern, name) in [
            ("orders", "orders"),
            ("*", "orders"),
            ("orders.*", "orders.eu"),
            ("*.eu", "orders.eu"),
            ("o*.e*", "orders.eu"),
            ("a*b*c", "a.b.b.c"),
            ("a**c", "ac"),
        ] {
            assert!(matches_pattern(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("orders", "orders.eu"),
            ("orders.*", "orders"),
            ("a*a", "a"),
            ("a*b*c", "a.c.b"),
        ] {
            assert!(!matches_pattern(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn later_topics_share_each_sixteenth_turn() {
        let topics = TopicPatterns::new(["urgent", "mail.*", "*"].into_iter()).unwrap();
        assert_eq!(topics.position("mail.eu"), Some(1));
        let mut chosen = [0; 3];
        for turn in 0..64 {
            chosen[(0..3).min_by_key(|at| topics.rank(*at, turn)).unwrap()] += 1;
        }
        assert_eq!(chosen, [60, 2, 2]);
        let only = TopicPatterns::new(["jobs"].into_iter()).unwrap();
        assert_eq!(only.rank(0, 15), 0);
    }

    #[test]
    fn pattern_that_no_topic_can_match_is_refused() {
        let refused = |pattern| TopicPatterns::new([pattern].into_iter()).unwrap_err();
        assert!(refused("a b").contains("contains ' '"));
        assert!(refused("").contains("empty"));
        assert!(TopicPatterns::new([].into_iter()).is_err());
    }
}
