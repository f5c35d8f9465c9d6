//! Suggests the nearest valid key for a misspelt one.

use quorate_protocol::edit_distance;

use crate::config::key::KEYS;

/// Maximum edit distance between a misspelt key and its suggestion.
const EDITS_MAX: usize = 3;

/// The existing key most similar to `path`, if there is one. A key of the same name in another
/// section comes first.
pub(crate) fn nearest_key(path: &str) -> Option<String> {
    let name = path.rsplit('.').next().unwrap_or(path);
    if let Some(key) = KEYS.iter().find(|key| key.name == name) {
        return Some(key.path());
    }
    let candidates = KEYS.iter().map(|key| {
        let full = key.path();
        let edits = if path.contains('.') {
            edit_distance(path, &full)
        } else {
            edit_distance(path, key.name)
        };
        (edits, full)
    });
    let (edits, nearest) = candidates.min_by_key(|(edits, _)| *edits)?;
    (edits <= EDITS_MAX).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_key_corrects_typing_errors_and_sections() {
        assert_eq!(
            nearest_key("raft.tick_mss").as_deref(),
            Some("raft.tick_ms")
        );
        assert_eq!(nearest_key("raf.tick_ms").as_deref(), Some("raft.tick_ms"));
        assert_eq!(nearest_key("data_dir").as_deref(), Some("node.data_dir"));
        assert_eq!(
            nearest_key("broker.cluster").as_deref(),
            Some("node.cluster")
        );
        assert_eq!(nearest_key("something.else.entirely"), None);
    }
}
