//! The fuzzers get every layout of the wire.

use crate::source;

/// The names of types in a list that begins with `messages {`.
fn listed(path: &str) -> Vec<String> {
    let text = std::fs::read_to_string(source::workspace().join(path)).expect("a source file");
    let (_, list) = text.rsplit_once("messages {").expect("a list of messages");
    let (list, _) = list.split_once("\n}").expect("the end of the list");
    let words = list.split(|letter: char| !letter.is_alphanumeric());
    let types = words.filter(|word| word.starts_with(char::is_uppercase));
    types.map(str::to_owned).collect()
}

#[test]
fn every_message_and_body_is_fuzzed() {
    let fuzzed = listed("tests/fuzz/src/messages.rs");
    let mut missing = listed("protocol/tests/protocol/samples.rs");
    assert!(missing.len() > 100, "{missing:?}");
    missing.retain(|name| !fuzzed.contains(name));
    assert!(
        missing.is_empty(),
        "add to tests/fuzz/src/messages.rs: {missing:?}"
    );
}
