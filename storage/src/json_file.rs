//! Small JSON files that carry a format number and a checksum of their fields.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde_json::{Map, Value};

use crate::file::{Access, Storage};
use crate::layout::{Crc, in_memory};

/// Format of every such file.
pub(crate) const FORMAT: u64 = 1;
const CHECKSUM: &str = "crc32c";
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The text of a file: the fields, and their checksum as one more field.
pub(crate) fn text(value: Value) -> Vec<u8> {
    let Value::Object(mut fields) = value else {
        unreachable!("the content of a file is an object");
    };
    let crc = checksum(&fields);
    fields.insert(CHECKSUM.into(), crc.into());
    let mut bytes = format!("{:#}", Value::Object(fields)).into_bytes();
    bytes.push(b'\n');
    bytes
}

pub(crate) fn fields(bytes: &[u8]) -> Result<Map<String, Value>, &'static str> {
    let value: Value = serde_json::from_slice(bytes).map_err(|_| "it is not valid JSON")?;
    let Value::Object(mut fields) = value else {
        return Err("it is not a JSON object");
    };
    if number(&fields, "format") != Some(FORMAT) {
        return Err("this release does not support its format");
    }
    let stored = fields.remove(CHECKSUM).and_then(|crc| crc.as_u64());
    if stored != Some(u64::from(checksum(&fields))) {
        return Err("it fails its checksum");
    }
    Ok(fields)
}

/// CRC32C of the lines `name=value`, ordered by name. White space in the file does not matter.
fn checksum(fields: &Map<String, Value>) -> u32 {
    let ordered: BTreeMap<&String, &Value> = fields.iter().collect();
    let mut crc = Crc::new();
    for (name, value) in ordered {
        crc.update(format!("{name}={value}\n").as_bytes());
    }
    crc.value()
}

pub(crate) fn number(fields: &Map<String, Value>, name: &str) -> Option<u64> {
    fields.get(name).and_then(Value::as_u64)
}

pub(crate) fn read_small(storage: &dyn Storage, path: &Path) -> io::Result<Vec<u8>> {
    let file = storage.open(path, Access::Read)?;
    let mut bytes = vec![0; in_memory(file.len()?.min(FILE_BYTES_MAX))];
    let count = file.read_at(&mut bytes, 0)?;
    bytes.truncate(count);
    Ok(bytes)
}
