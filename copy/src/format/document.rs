//! The JSON files of a backup, each with a version and a checksum.

use bytes::Bytes;
use quorate_protocol::ClusterId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::format::sealed_point::{SealedPoint, split};
use crate::format::{
    BOUND_VERSION, ENCRYPTED_VERSION, FIRST_VERSION, HEAD, PRUNED, VERSION, associated,
    newer_format, point_name, sha256, version_of,
};
use crate::point::{Notes, Point, as_text};
use crate::store::{Cipher, Protection};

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
    /// Both ends of each public key for which the backup is encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) recipients: Vec<String>,
    /// The format that a reader of the backup must know. It stands in the envelope.
    #[serde(skip)]
    pub(crate) format: u32,
}

/// The content of `pruned.json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Pruned {
    /// Points before this one have expired, whatever `backup.json` says.
    pub(crate) oldest_point: u64,
}

impl Pruned {
    pub(crate) fn encode(&self) -> Result<Bytes> {
        encode_as(FIRST_VERSION, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        parse(PRUNED, open(PRUNED, bytes)?.1)
    }
}

#[derive(Serialize)]
struct StoredPoint<'a> {
    #[serde(flatten)]
    point: &'a Point,
    #[serde(flatten)]
    notes: &'a Notes,
}

impl Head {
    /// Whether both are states of the backup of one cluster for the same keys.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        (self.cluster_id, &self.recipients) == (other.cluster_id, &other.recipients)
    }

    pub(crate) const fn protection(&self) -> Protection {
        match self.format {
            _ if self.recipients.is_empty() => Protection::None,
            BOUND_VERSION.. => Protection::Bound,
            _ => Protection::Encrypted,
        }
    }

    pub(crate) fn encode(&self) -> Result<Bytes> {
        if self.recipients.is_empty() {
            encode_as(self.format, self)
        } else {
            encode_as(self.format.max(ENCRYPTED_VERSION), self)
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        let (format, content) = open(HEAD, bytes)?;
        Ok(Self {
            format,
            ..parse(HEAD, content)?
        })
    }
}

#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    format: u32,
    sha256: String,
    #[serde(borrow)]
    content: &'a RawValue,
}

pub(crate) fn encode_point(point: &Point, notes: &Notes, cipher: &Cipher) -> Result<Bytes> {
    let version = version_of(cipher);
    if !cipher.encrypts() {
        return encode_as(version, &StoredPoint { point, notes });
    }
    let (point, hidden) = split(point)?;
    let stored = StoredPoint {
        point: &point,
        notes,
    };
    let mut readable = serde_json::to_string(&stored).map_err(unencodable)?;
    assert_eq!(readable.pop(), Some('}'), "a point is an object");
    let block = cipher.seal(hidden, associated(version, readable.as_bytes()))?;
    let content = RawValue::from_string(readable + &SealedPoint::of(&block).last_field());
    encode_as(version, &content.map_err(unencodable)?)
}

pub(crate) fn decode_point(number: u64, bytes: &[u8], cipher: &Cipher) -> Result<(Point, Notes)> {
    let name = point_name(number);
    let (format, content) = open(&name, bytes)?;
    let mut point: Point = parse(&name, content)?;
    if point.number != number {
        let problem = format!("holds point {}", point.number);
        return Err(Error::damaged(&name, problem));
    }
    if format < ENCRYPTED_VERSION {
        cipher.check_plain(&name)?;
    } else {
        let sealed: SealedPoint = parse(&name, content)?;
        let readable = content.strip_suffix(&sealed.last_field());
        let readable = readable.ok_or_else(|| {
            Error::damaged(&name, "is damaged: it does not end with its encrypted part")
        })?;
        if !cipher.skips() {
            sealed.add_to(
                &mut point,
                &name,
                cipher,
                associated(format, readable.as_bytes()),
            )?;
        }
    }
    Ok((point, parse(&name, content)?))
}

fn unencodable(error: serde_json::Error) -> Error {
    Error::store("encode a file of the backup", error)
}

fn encode_as(format: u32, content: &impl Serialize) -> Result<Bytes> {
    let content = serde_json::value::to_raw_value(content).map_err(unencodable)?;
    let envelope = Envelope {
        format,
        sha256: sha256(content.get().as_bytes()),
        content: &content,
    };
    Ok(serde_json::to_vec(&envelope).map_err(unencodable)?.into())
}

/// The format and the content of a file whose checksum is right.
fn open<'a>(name: &str, bytes: &'a [u8]) -> Result<(u32, &'a str)> {
    let envelope: Envelope<'_> = parse_bytes(name, bytes)?;
    if envelope.format > VERSION {
        return Err(newer_format(name, envelope.format));
    }
    let content = envelope.content.get();
    if envelope.format == 0 || envelope.sha256 != sha256(content.as_bytes()) {
        return Err(Error::damaged(name, "is damaged: its checksum is wrong"));
    }
    Ok((envelope.format, content))
}

fn parse<T: DeserializeOwned>(name: &str, content: &str) -> Result<T> {
    parse_bytes(name, content.as_bytes())
}

fn parse_bytes<'a, T: Deserialize<'a>>(name: &str, bytes: &'a [u8]) -> Result<T> {
    serde_json::from_slice(bytes)
        .map_err(|error| Error::damaged(name, format!("is damaged: {error}")))
}
