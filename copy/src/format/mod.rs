//! The names and bytes of the files of a backup; `copy/FORMAT.md` describes them.
//!
//! A point of a backup may have 128 MiB. Beyond that, the reasons of parked records are left out
//! first, and then the round fails with the cause (`large_point_loses_its_reasons_first`). A
//! group's position in a copy may have 200,000 ranges. Beyond that, it ends early, and the round is
//! incomplete (`position_that_no_copy_can_carry_is_named`).

pub(crate) mod data_file;
pub(crate) mod document;
#[cfg(all(feature = "age", any(test, fuzzing)))]
pub(crate) mod fuzzing;
pub(crate) mod large_point;
pub(crate) mod merged;
mod sealed_point;

use aws_lc_rs::digest::{SHA256, digest};
use quorate_protocol::TopicId;
use quorate_protocol::internal::hex;

use crate::error::Error;
pub(crate) use crate::store::HEAD;
use crate::store::{Cipher, Protection};

/// The newest format that this release reads.
pub(crate) const VERSION: u32 = 3;
/// The format that version 0.3 reads. A file has it unless it needs a later one.
pub(crate) const FIRST_VERSION: u32 = 1;
/// The format of the files of an encrypted backup.
const ENCRYPTED_VERSION: u32 = 2;
/// The format in which the readable part of a file is the associated data of its encrypted part.
pub(crate) const BOUND_VERSION: u32 = 3;
pub(crate) const PRUNED: &str = "pruned.json";
pub(crate) const MERGED: &str = "merged";
pub(crate) const POINTS: &str = "points";
pub(crate) const TOPICS: &str = "topics";

/// The format of the points and data files that are written with this cipher.
fn version_of(cipher: &Cipher) -> u32 {
    match cipher.protection {
        _ if !cipher.encrypts() => FIRST_VERSION,
        Protection::Bound => BOUND_VERSION,
        Protection::None | Protection::Encrypted => ENCRYPTED_VERSION,
    }
}

/// The associated data of the encrypted part of a file.
const fn associated(version: u32, readable: &[u8]) -> &[u8] {
    if version >= BOUND_VERSION {
        readable
    } else {
        &[]
    }
}

pub(crate) fn point_name(number: u64) -> String {
    format!("{POINTS}/{number:012}.json")
}

pub(crate) fn topic_directory(topic: TopicId) -> String {
    format!("{TOPICS}/{topic}")
}

pub(crate) fn data_name(topic: TopicId, number: u64) -> String {
    format!("{}/{number:012}", topic_directory(topic))
}

/// The SHA-256 of `bytes`, in hexadecimal.
fn sha256(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

/// The first four bytes of the SHA-256 of `bytes`.
fn short_hash(bytes: &[u8]) -> u32 {
    bytes::Buf::get_u32_le(&mut digest(&SHA256, bytes).as_ref())
}

fn newer_format(file: &str, version: u32) -> Error {
    Error::refused(
        format!("{file} has format {version}, and this release reads formats up to {VERSION}"),
        "use the release of quorate that wrote the backup, or a later one",
    )
}
