//! The fuzz target `backup`: the decoders of all files of a backup.
//!
//! The input is a stored file, whose checksums are corrected so that changes reach the code after
//! the checks. No change passes decryption, so an input that begins with `SEAL` has the two parts
//! of a point in plain text, separated by a line break, and is encrypted here.

use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use quorate_protocol::TopicId;
use serde_json::Value;

use crate::error::Result;
use crate::format::data_file::{DataFile, FileBody};
use crate::format::document::{Head, Pruned, decode_point, encode_point};
use crate::format::sealed_point::SealedPoint;
use crate::format::{BOUND_VERSION, merged, sha256};
use crate::store::{Cipher, Protection, Store};

/// The keys of the golden backups.
const PUBLIC: &str = "age10cp8kh6cskd0cgmq2rjludpf6u7pfxprrqw5vtpnv0a73lcf7yaqa2pqkx";
const PRIVATE: &str = "AGE-SECRET-KEY-15FTLFVHEJ2LZCPE0UCSETRPW255PV4ZA3ZQ7JKSZA9LZ8Y2PWSCS2RXG6N";
const HASH_LEN: usize = 64;
/// The name of a file has twelve digits for each number.
const NUMBER_MAX: u64 = 999_999_999_999;

struct Ciphers {
    /// Decodes plain and encrypted files, and writes plain ones.
    reading: Cipher,
    skipping: Cipher,
    encrypting: Cipher,
}

static CIPHERS: LazyLock<Ciphers> = LazyLock::new(|| {
    let store = Store::directory("").with_identities(vec![must(PRIVATE.parse())]);
    let mut encrypting = must(store.clone().with_recipients(vec![must(PUBLIC.parse())]));
    encrypting.cipher_mut().protection = Protection::Bound;
    Ciphers {
        reading: store.cipher().clone(),
        skipping: store.without_decryption().cipher().clone(),
        encrypting: encrypting.cipher().clone(),
    }
});

/// Decodes one file, and returns whether it is valid. What was decoded must be equal after it is
/// encoded, with and without encryption, and decoded again.
///
/// # Panics
/// The input has found a bug.
pub fn backup(input: &[u8]) -> bool {
    let decoded = match input.split_first_chunk() {
        Some((b"QRBK", _)) => data_file(with_hash(input)),
        Some((b"QRBM", _)) => merged_file(input),
        Some((b"SEAL", parts)) => sealed_point(parts),
        _ => document(input),
    };
    decoded.is_some()
}

#[track_caller]
fn must<T>(result: Result<T>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => unreachable!("valid values can be encoded and decoded: {error}"),
    }
}

/// Replaces the end with the checksum of the bytes before it.
fn with_hash(bytes: &[u8]) -> Bytes {
    let (content, _) = bytes.split_at(bytes.len().saturating_sub(HASH_LEN));
    [content, sha256(content).as_bytes()].concat().into()
}

fn data_file(bytes: Bytes) -> Option<()> {
    let mut header = bytes.get(8..32)?;
    let topic = TopicId::new(header.get_u128_le());
    let number = header.get_u64_le();
    let decode = |bytes, cipher| DataFile::decode(topic, number, bytes, cipher);
    let readable = decode(bytes.clone(), &CIPHERS.skipping).ok()?;
    let file = decode(bytes, &CIPHERS.reading).ok()?;
    assert_eq!(readable.spans, file.spans);
    for cipher in [&CIPHERS.reading, &CIPHERS.encrypting] {
        let mut body = FileBody::default();
        for (partition, batch) in &file.batches {
            body.push(*partition, batch);
        }
        let (bytes, _) = must(body.seal(&file.header, cipher));
        let again = must(decode(bytes, cipher));
        assert_eq!(again.header, file.header);
        assert_eq!(again.batches, file.batches);
    }
    Some(())
}

fn merged_file(input: &[u8]) -> Option<()> {
    let mut index = input.get(8..)?;
    let first = index.try_get_u64_le().ok()?;
    let mut end = first;
    for _ in 0..index.try_get_u32_le().ok()? {
        end = end.checked_add(index.try_get_u32_le().ok()?.into())?;
        index.try_get_u32_le().ok()?;
    }
    if first == end || end > NUMBER_MAX {
        return None;
    }
    let (index, rest) = input.split_at_checked(input.len() - index.len() + HASH_LEN)?;
    let decode = |bytes| merged::decode("merged", &(first..end), bytes);
    let entries = decode([&with_hash(index), rest].concat().into()).ok()?;
    assert_eq!(must(decode(merged::encode(&entries))), entries);
    for (numbers, entry) in entries {
        let entry = with_hash(&entry);
        if entry.starts_with(b"QRBK") {
            data_file(entry)?;
        } else {
            let points = merged::decode_points("merged", &numbers, entry).ok()?;
            // The others take the same path, and a block can expand to thousands.
            document(points.last()?)?;
        }
    }
    Some(())
}

fn sealed_point(parts: &[u8]) -> Option<()> {
    let (readable, hidden) = str::from_utf8(parts).ok()?.split_once("}\n")?;
    // The length 0 stands for a text that is not compressed.
    let block = [&[0; 4], hidden.as_bytes()].concat();
    let sealed = SealedPoint::of(&must(CIPHERS.encrypting.seal(block, readable.as_bytes())));
    let content = readable.to_owned() + &sealed.last_field();
    point(&envelope(&BOUND_VERSION.to_string(), &content), &content)
}

fn envelope(format: &str, content: &str) -> Vec<u8> {
    let hash = sha256(content.as_bytes());
    format!(r#"{{"format":{format},"sha256":"{hash}","content":{content}}}"#).into_bytes()
}

fn document(input: &[u8]) -> Option<()> {
    drop(Head::decode(input));
    let text = str::from_utf8(input).ok()?.strip_prefix(r#"{"format":"#)?;
    let (format, rest) = text.split_once(',')?;
    let content = rest.split_once(r#""content":"#)?.1.strip_suffix('}')?;
    let bytes = envelope(format, content);
    if let Ok(head) = Head::decode(&bytes) {
        let again = must(Head::decode(&must(head.encode())));
        // Recipients raise the format.
        let format = again.format;
        assert_eq!(again, Head { format, ..head });
        return Some(());
    }
    if let Ok(pruned) = Pruned::decode(&bytes) {
        let again = must(Pruned::decode(&must(pruned.encode())));
        assert_eq!(again.oldest_point, pruned.oldest_point);
        return Some(());
    }
    point(&bytes, content)
}

fn point(bytes: &[u8], content: &str) -> Option<()> {
    let fields: Value = serde_json::from_str(content).ok()?;
    let number = fields.get("number")?.as_u64()?;
    decode_point(number, bytes, &CIPHERS.skipping).ok()?;
    let decoded = decode_point(number, bytes, &CIPHERS.reading).ok()?;
    let (point, notes) = &decoded;
    for cipher in [&CIPHERS.reading, &CIPHERS.encrypting] {
        let bytes = must(encode_point(point, notes, cipher));
        assert_eq!(must(decode_point(number, &bytes, cipher)), decoded);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    #[test]
    fn fuzz_corpus_of_backup_passes() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz/corpus/backup");
        let inputs: Vec<_> = fs::read_dir(corpus).unwrap().collect();
        assert!(!inputs.is_empty());
        for input in inputs {
            let input = input.unwrap();
            let is_valid = !input.file_name().to_string_lossy().starts_with("invalid-");
            let bytes = fs::read(input.path()).unwrap();
            assert_eq!(super::backup(&bytes), is_valid, "{input:?}");
        }
    }
}
