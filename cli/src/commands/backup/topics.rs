//! The option `--topics`.

use quorate_protocol::TopicPatterns;

use crate::failure::Failure;

/// The value of `--topics`; `None` if it was not given.
pub(crate) fn patterns(topics: &[String]) -> Result<Option<TopicPatterns>, Failure> {
    let patterns =
        (!topics.is_empty()).then(|| TopicPatterns::new(topics.iter().map(String::as_str)));
    patterns.transpose().map_err(|why| {
        Failure::usage(format!("--topics: {why}"))
            .with_help("write names or patterns, such as orders,'logs.*'")
    })
}
