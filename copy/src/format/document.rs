//! The JSON files of a backup, each with a version and a checksum.

use bytes::Bytes;
use quorate_protocol::ClusterId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::format::{VERSION, newer_format, sha256};
use crate::point::as_text;

/// The content of `backup.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) cluster: String,
    #[serde(with = "as_text")]
    pub(crate) cluster_id: ClusterId,
    /// Points before this one have expired.
    pub(crate) oldest_point: u64,
    /// This point exists. A writer that was killed may have written one more.
    pub(crate) newest_point: u64,
}

#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    format: u32,
    sha256: String,
    #[serde(borrow)]
    content: &'a RawValue,
}

pub(crate) fn encode(content: &impl Serialize) -> Result<Bytes> {
    let failed = |error| Error::store("encode a file of the backup", error);
    let content = serde_json::value::to_raw_value(content).map_err(failed)?;
    let envelope = Envelope {
        format: VERSION,
        sha256: sha256(content.get().as_bytes()),
        content: &content,
    };
    Ok(serde_json::to_vec(&envelope).map_err(failed)?.into())
}

pub(crate) fn decode<T: DeserializeOwned>(name: &str, bytes: &[u8]) -> Result<T> {
    let invalid = |error| Error::damaged(name, format!("is damaged: {error}"));
    let envelope: Envelope<'_> = serde_json::from_slice(bytes).map_err(invalid)?;
    if envelope.format > VERSION {
        return Err(newer_format(name, envelope.format));
    }
    let content = envelope.content.get();
    if envelope.format == 0 || envelope.sha256 != sha256(content.as_bytes()) {
        return Err(Error::damaged(name, "is damaged: its checksum is wrong"));
    }
    serde_json::from_str(content).map_err(invalid)
}
