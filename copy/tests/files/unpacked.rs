//! The files of a backup without what depends on the compressor, whose versions encode the same
//! bytes differently. Shares no code with the backup's own decoders.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::{Buf, Bytes};
use quorate_protocol::{Codec, decompress};

use crate::sample::contents;

const HASH_LEN: usize = 64;

/// Each file by its name: decompressed, and without hashes and compressed sizes.
pub(crate) fn unpacked(directory: &Path) -> BTreeMap<String, Vec<Bytes>> {
    let files = contents(directory).into_iter();
    files
        .map(|(name, bytes)| (name, unpack(bytes.into())))
        .collect()
}

fn unpack(file: Bytes) -> Vec<Bytes> {
    match &file[..4] {
        b"QRBK" => data_file(file),
        b"QRBM" => merged_file(file),
        [b'{', ..] => document(&file),
        _ => block_of_points(file),
    }
}

fn data_file(mut file: Bytes) -> Vec<Bytes> {
    let fields = file.split_to(48);
    file.advance(HASH_LEN);

    let plain_len = file.get_u64_le().try_into().expect("a small file");
    vec![fields, decompressed(file, plain_len)]
}

fn merged_file(mut file: Bytes) -> Vec<Bytes> {
    let mut parts = vec![file.split_to(16)];
    let entries = file.get_u32_le() as usize;
    let mut index = file.split_to(8 * entries);
    file.advance(HASH_LEN);

    while !index.is_empty() {
        parts.push(index.split_to(4));
        parts.extend(unpack(file.split_to(index.get_u32_le() as usize)));
    }
    parts.push(file);
    parts
}

fn block_of_points(mut block: Bytes) -> Vec<Bytes> {
    let plain_len = block.get_u32_le();
    let mut points = decompressed(block, plain_len);

    let mut parts = Vec::new();
    while !points.is_empty() {
        let len = points.get_u32_le() as usize;
        parts.extend(document(&points.split_to(len)));
    }
    parts
}

/// Decompresses what comes before the final hash.
fn decompressed(mut packed: Bytes, plain_len: u32) -> Bytes {
    packed.truncate(packed.len() - HASH_LEN);
    decompress(packed, Codec::LZ4, plain_len).expect("an LZ4 block")
}

fn document(json: &[u8]) -> Vec<Bytes> {
    let text = str::from_utf8(json).expect("JSON");
    let fields = text.split_inclusive([',', '}']).map(|field| {
        let names = [r#""sha256":"#, r#""new_bytes":"#];
        let name = names.into_iter().find(|name| field.starts_with(name));
        Bytes::from(name.unwrap_or(field).to_owned())
    });
    fields.collect()
}
