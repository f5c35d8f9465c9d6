//! Values as JSON, with the feature `json`.

use quorate_protocol::ErrorCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};
use crate::message::Message;
use crate::record::Record;

impl Message {
    /// A message with this value as JSON, and the header `content-type: application/json`.
    /// Needs the feature `json`.
    ///
    /// # Errors
    /// The value cannot be serialized as JSON, such as a map whose keys are not text.
    pub fn json(value: &impl Serialize) -> Result<Self> {
        let text = serde_json::to_vec(value)
            .map_err(|error| Error::invalid(format!("the value has no form in JSON: {error}")))?;
        Ok(Self::new(text).header("content-type", "application/json"))
    }
}

impl Record {
    /// Reads the value as JSON, whatever its headers say. Needs the feature `json`.
    ///
    /// # Errors
    /// The value is not JSON, or does not match `T`. The error names the record.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(self.value_bytes()).map_err(|error| {
            let message = format!("the value is not the expected JSON: {error}");
            let place = format_args!("{}/{} offset {}", self.topic, self.partition, self.offset);
            Error::new(ErrorCode::INVALID_ARGUMENT, message)
                .at(place)
                .in_topic(&self.topic)
        })
    }
}
