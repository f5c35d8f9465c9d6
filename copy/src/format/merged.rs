//! A merged file: small files with consecutive numbers, byte for byte. Merging therefore needs no
//! key.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use quorate_protocol::{Codec, compress, decompress};

use crate::error::{Error, Result};
use crate::format::{VERSION, newer_format, sha256};

const MAGIC: &[u8] = b"QRBM";
/// The format that has introduced merged files.
pub(crate) const MERGED_VERSION: u32 = 2;
const HASH_LEN: usize = 64;
/// The magic, the format, the first number and the number of entries.
const HEADER_LEN: usize = 20;

/// One data file, or one block of points. Each has its own checksum, so damage stays within it.
pub(crate) type Entry = (Range<u64>, Bytes);

/// The bytes of a file with these entries, whose numbers are consecutive.
pub(crate) fn encode(entries: &[Entry]) -> Bytes {
    let first = entries.first().map_or(0, |(numbers, _)| numbers.start);
    let mut file = MAGIC.to_vec();
    file.put_u32_le(MERGED_VERSION);
    file.put_u64_le(first);
    file.put_u32_le(narrow(entries.len() as u64));
    let mut next = first;
    for (numbers, bytes) in entries {
        assert_eq!(numbers.start, next, "entries are consecutive");
        next = numbers.end;
        file.put_u32_le(narrow(numbers.end - numbers.start));
        file.put_u32_le(narrow(bytes.len() as u64));
    }
    append_hash(&mut file);
    for (_, bytes) in entries {
        file.put_slice(bytes);
    }
    file.into()
}

/// The entries of the file `name`, which says that it has `numbers`.
pub(crate) fn decode(name: &str, numbers: &Range<u64>, mut bytes: Bytes) -> Result<Vec<Entry>> {
    let damaged = |why: &str| Error::damaged(name, format!("is damaged: {why}"));
    let count = bytes.get(HEADER_LEN - 4..HEADER_LEN);
    let index_len = count.map(|mut count| HEADER_LEN + 8 * count.get_u32_le() as usize + HASH_LEN);
    let mut index = index_len
        .filter(|len| *len <= bytes.len())
        .and_then(|len| without_hash(bytes.split_to(len)))
        .filter(|index| index.starts_with(MAGIC))
        .ok_or_else(|| damaged("its checksum is wrong"))?;
    index.advance(MAGIC.len());
    let version = index.get_u32_le();
    if version > VERSION {
        return Err(newer_format(name, version));
    }
    let first = index.get_u64_le();
    let (mut next, mut entries) = (first, Vec::new());
    for _ in 0..index.get_u32_le() {
        let (count, len) = (index.get_u32_le(), index.get_u32_le() as usize);
        if count == 0 || len > bytes.len() {
            return Err(damaged("it ends early"));
        }
        let end = next.saturating_add(count.into());
        entries.push((next..end, bytes.split_to(len)));
        next = end;
    }
    if (first..next) == *numbers && bytes.is_empty() {
        Ok(entries)
    } else {
        Err(damaged("it has other files than its name says"))
    }
}

/// Compresses the files of consecutive points, which differ little, into one entry.
pub(crate) fn encode_points(files: &[Bytes]) -> Bytes {
    let mut plain = Vec::new();
    for file in files {
        plain.put_u32_le(narrow(file.len() as u64));
        plain.put_slice(file);
    }
    let mut block = narrow(plain.len() as u64).to_le_bytes().to_vec();
    block.put_slice(&compress(&plain));
    append_hash(&mut block);
    block.into()
}

/// The files of the points `numbers`, from their entry in the file `name`.
pub(crate) fn decode_points(name: &str, numbers: &Range<u64>, block: Bytes) -> Result<Vec<Bytes>> {
    let files = without_hash(block).and_then(|mut block| {
        let plain_len = block.try_get_u32_le().ok()?;
        let mut plain = decompress(block, Codec::LZ4, plain_len).ok()?;
        let files = numbers.clone().map(|_| {
            let len = plain.try_get_u32_le().ok()? as usize;
            (len <= plain.len()).then(|| plain.split_to(len))
        });
        files.collect()
    });
    files.ok_or_else(|| {
        let (first, last) = (numbers.start, numbers.end - 1);
        Error::damaged(name, format!("is damaged in the points {first} to {last}"))
    })
}

fn append_hash(bytes: &mut Vec<u8>) {
    let hash = sha256(bytes);
    bytes.put_slice(hash.as_bytes());
}

fn without_hash(mut bytes: Bytes) -> Option<Bytes> {
    let hash = bytes.split_off(bytes.len().checked_sub(HASH_LEN)?);
    (hash == sha256(&bytes).as_bytes()).then_some(bytes)
}

fn narrow(count: u64) -> u32 {
    u32::try_from(count).unwrap_or_else(|_| unreachable!("no file of a backup has 4 GiB"))
}
