//! The fuzzers get every layout of the wire, and their targets pass on the committed inputs.
//!
//! The targets of the gateway and of backups are replayed in their own crates.
#![expect(
    clippy::indexing_slicing,
    reason = "the targets index only what they have checked"
)]

#[path = "../fuzz/src/batches.rs"]
mod batches;
#[path = "../fuzz/src/checksums.rs"]
mod checksums;
#[path = "../fuzz/src/log.rs"]
mod log;
#[expect(clippy::too_many_lines, reason = "one function lists all messages")]
#[path = "../fuzz/src/messages.rs"]
mod messages;
#[path = "../fuzz/src/peers.rs"]
mod peers;
#[path = "../fuzz/src/state.rs"]
mod state;
#[path = "../fuzz/src/tunnel.rs"]
mod tunnel;

use quorate_tests::replay_corpus;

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

#[test]
fn fuzz_corpora_of_the_wire_pass() {
    replay_corpus("batches", batches::run);
    replay_corpus("messages", messages::run);
    replay_corpus("peers", peers::run);
    replay_corpus("tunnel", tunnel::run);
}

#[test]
fn fuzz_corpora_of_the_disk_pass() {
    replay_corpus("log", log::run);
    replay_corpus("state", state::run);
}
