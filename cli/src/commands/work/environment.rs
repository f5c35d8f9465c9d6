//! The environment variables that describe a message to its command.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate::GroupRecord;
use quorate_json::HeadersView;
use tokio::process::Command;

/// The longest value of a variable. Linux refuses to start a program with a variable of 128 KiB.
const VALUE_BYTES_MAX: usize = 100_000;

/// Sets the variables of this record, and removes inherited ones that it lacks.
pub(super) fn describe(record: &GroupRecord, command: &mut Command) {
    let (text, binary) = record.key.as_deref().map_or((None, None), text_or_base64);
    // JSON escapes NUL, and serializing strings cannot fail.
    let headers = serde_json::to_string(&HeadersView(&record.headers)).ok();
    let mut omitted = Vec::new();
    for (name, value) in [
        ("QUORATE_KEY", text),
        ("QUORATE_KEY_BASE64", binary),
        ("QUORATE_HEADERS", headers),
    ] {
        command.env_remove(name);
        match value {
            Some(value) if value.len() > VALUE_BYTES_MAX => omitted.push(name),
            Some(value) => {
                command.env(name, value);
            }
            None => {}
        }
    }
    let omitted = omitted.join(" ");
    if !omitted.is_empty() {
        let topic = &record.topic;
        let partition = record.partition;
        let offset = record.offset;
        tracing::warn!(%topic, %partition, %offset, omitted, "key or headers are too long for the environment of the command");
    }
    command
        .env("QUORATE_OMITTED", omitted)
        .env("QUORATE_TOPIC", &*record.topic)
        .env("QUORATE_TOPIC_ID", record.place().topic_id.to_string())
        .env("QUORATE_PARTITION", record.partition.to_string())
        .env("QUORATE_OFFSET", record.offset.to_string())
        .env("QUORATE_ATTEMPT", record.attempt().to_string())
        .env("QUORATE_RESULT_ID", record.result_id(0).to_string())
        .env("QUORATE_DERIVED_ID", record.derived_id(0).to_string());
}

/// A variable cannot contain NUL.
fn text_or_base64(key: &[u8]) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(key) {
        Ok(text) if !text.contains('\0') => (Some(text.to_owned()), None),
        _ => (None, Some(STANDARD.encode(key))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_with_nul_or_other_bytes_is_in_base64() {
        assert_eq!(text_or_base64(b""), (Some(String::new()), None));
        assert_eq!(text_or_base64(b"a\0"), (None, Some("YQA=".to_owned())));
        assert_eq!(text_or_base64(b"\xff"), (None, Some("/w==".to_owned())));
    }
}
