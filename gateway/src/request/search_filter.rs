//! The conditions of a search, which are compared with the bytes of a record.

use bytes::Bytes;
use memchr::memmem::{self, Finder};
use quorate::{BatchFilter, MessageId, Record};

use crate::problem::Problem;
use crate::request::parameters::bytes_parameter;
use crate::request::read_range::ReadRange;

/// To ignore case, a batch is copied in parts of this size, which fit into the CPU's cache.
const WINDOW_BYTES: usize = 16 << 10;
/// The bit in which the two cases of an ASCII letter differ.
const CASE_BIT: u8 = 0x20;

/// At least one of a key and a substring. A record must match all that are given.
#[derive(Clone, Debug)]
pub(crate) struct SearchFilter {
    key: Option<Bytes>,
    substring: Option<Substring>,
}

impl SearchFilter {
    /// `None` if the query is not a search.
    pub(crate) fn of(range: &ReadRange) -> Result<Option<Self>, Problem> {
        let key = bytes_parameter("key", range.key.as_deref(), range.key_base64.as_deref())?;
        let contained = bytes_parameter(
            "contains",
            range.contains.as_deref(),
            range.contains_base64.as_deref(),
        )?;
        let ignores_case = range.ignore_case == Some(true);
        let substring = match contained {
            Some(bytes) if bytes.is_empty() => {
                return Err(Problem::invalid(
                    "`contains` is empty: give the text to find, or leave it out",
                ));
            }
            Some(bytes) => Some(Substring::new(bytes.into(), ignores_case)),
            None if ignores_case => {
                return Err(Problem::invalid(
                    "`ignore_case` applies only to `contains`: give that too",
                ));
            }
            None => None,
        };
        Ok((key.is_some() || substring.is_some()).then_some(Self { key, substring }))
    }

    pub(crate) fn matches(&mut self, record: &Record) -> bool {
        let has_key = self.key.is_none() || self.key == record.key;
        let substring = self.substring.as_mut();
        has_key && substring.is_none_or(|substring| substring.is_in_record(record))
    }
}

impl BatchFilter for SearchFilter {
    fn may_match(&self, records: &[u8]) -> bool {
        let has_key = |key: &Bytes| memmem::find(records, key).is_some();
        let has_substring = |substring: &Substring| substring.may_be_in(records);
        self.key.as_ref().is_none_or(has_key) && self.substring.as_ref().is_none_or(has_substring)
    }
}

#[derive(Clone, Debug)]
struct Substring {
    finder: Box<Finder<'static>>,
    /// The substring as a message id. Parts of ids would match short numbers by chance.
    id: Option<MessageId>,
    /// If case is ignored: a reused buffer for one field in lower case.
    lowered: Option<Vec<u8>>,
}

impl Substring {
    fn new(mut bytes: Vec<u8>, ignores_case: bool) -> Self {
        if ignores_case {
            bytes.make_ascii_lowercase();
        }
        let text = std::str::from_utf8(&bytes).ok();
        Self {
            finder: Box::new(Finder::new(&bytes).into_owned()),
            id: text.and_then(|text| text.parse().ok()),
            lowered: ignores_case.then(Vec::new),
        }
    }

    fn may_be_in(&self, records: &[u8]) -> bool {
        if self.id.is_some() {
            return true;
        }
        if self.lowered.is_none() {
            return self.finder.find(records).is_some();
        }
        let mut needle = self.finder.needle().to_vec();
        set_case_bits(&mut needle);
        let finder = Finder::new(&needle);
        let mut window = Vec::new();
        records.chunks(WINDOW_BYTES).any(|part| {
            // A match may begin in the parts before.
            window.drain(..window.len().saturating_sub(needle.len()));
            window.extend_from_slice(part);
            set_case_bits(&mut window);
            finder.find(&window).is_some()
        })
    }

    fn is_in_record(&mut self, record: &Record) -> bool {
        self.is_in(record.value_bytes())
            || record.key.as_ref().is_some_and(|key| self.is_in(key))
            || (self.id.is_some() && self.id == record.id)
            || record.headers.iter().any(|(name, value)| {
                self.is_in(name.as_bytes()) || value.is_some_and(|value| self.is_in(value))
            })
    }

    fn is_in(&mut self, field: &[u8]) -> bool {
        let Some(lowered) = &mut self.lowered else {
            return self.finder.find(field).is_some();
        };
        lowered.clear();
        lowered.extend(field.iter().map(u8::to_ascii_lowercase));
        self.finder.find(lowered).is_some()
    }
}

/// Makes both cases of a letter equal, and some other pairs of bytes too. It works on words,
/// because a build that is optimised for size vectorises no loop.
fn set_case_bits(bytes: &mut [u8]) {
    let (words, rest) = bytes.as_chunks_mut();
    for word in words {
        *word = (u128::from_ne_bytes(*word) | u128::from_ne_bytes([CASE_BIT; 16])).to_ne_bytes();
    }
    for byte in rest {
        *byte |= CASE_BIT;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn substring_is_found_across_the_end_of_a_window() {
        let substring = Substring::new(b"Order_7".to_vec(), true);
        for before in WINDOW_BYTES - 20..WINDOW_BYTES + 20 {
            let with = |text: &[u8]| [&vec![0; before], text].concat();
            assert!(substring.may_be_in(&with(b"oRDER_7")), "{before}");
            assert!(!substring.may_be_in(&with(b"oRDER_8")), "{before}");
        }
    }
}
