//! Section `read`: a page of a topic's history.

use crate::config::option_key::OptionKey;
use crate::position::{End, Start};
use crate::text::parse;

#[derive(Debug, Clone)]
pub(crate) struct ReadOptions {
    pub(crate) partition: Option<u32>,
    pub(crate) from: Start,
    pub(crate) until: End,
    pub(crate) limit: u32,
    pub(crate) cursor: Option<String>,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self {
            partition: None,
            from: Start::Earliest,
            until: End::Tail,
            limit: 1000,
            cursor: None,
        }
    }
}

impl ReadOptions {
    pub(super) const KEYS: &[OptionKey] = &[
        OptionKey::new(
            "partition",
            "",
            "only this partition; empty = all, one after the other",
        ),
        OptionKey::new("from", "earliest", "the first record, as `subscribe.from`"),
        OptionKey::new("until", "tail", "the end, as `subscribe.until`"),
        OptionKey::new("limit", "1000", "the most records of a page"),
        OptionKey::new("cursor", "", "where an earlier page ended"),
    ];

    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<bool, String> {
        match key {
            "partition" if text.is_empty() => self.partition = None,
            "partition" => self.partition = Some(parse::count(text)?),
            "from" => self.from = text.parse()?,
            "until" => self.until = text.parse()?,
            "limit" => self.limit = parse::count(text)?,
            "cursor" => self.cursor = Some(text.to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }
}
