//! The fuzz targets pass on the committed inputs.
//!
//! The targets of the gateway, of spools and of backups are replayed in their own crates.

#[path = "src/batches.rs"]
mod batches;
#[path = "src/changes.rs"]
mod changes;
#[path = "src/checksums.rs"]
mod checksums;
#[path = "src/journal.rs"]
mod journal;
#[path = "src/log.rs"]
mod log;
#[expect(clippy::too_many_lines, reason = "one function lists all messages")]
#[path = "src/messages.rs"]
mod messages;
#[path = "src/peers.rs"]
mod peers;
#[path = "src/state.rs"]
mod state;
#[path = "src/tunnel.rs"]
mod tunnel;

use quorate_tests::replay_corpus;

#[test]
fn fuzz_corpora_of_the_wire_pass() {
    replay_corpus("batches", batches::run);
    replay_corpus("messages", messages::run);
    replay_corpus("peers", peers::run);
    replay_corpus("tunnel", tunnel::run);
}

#[test]
fn fuzz_corpora_of_the_disk_pass() {
    replay_corpus("journal", journal::run);
    replay_corpus("log", log::run);
    replay_corpus("state", state::run);
}
