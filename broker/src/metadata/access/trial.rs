//! Access trials: the earlier rules are restored after a timeout, unless an administrator keeps the
//! new ones.

use std::sync::Arc;

use crate::auth::AccessRules;
use crate::metadata::access::state::{AccessCommand, decode_rules, encode_rules};
use crate::partition::codec::{CodecError, Reader, Writer};

/// The rules before the trial, and when they are restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AccessTrial {
    /// Microseconds since the Unix epoch.
    pub(crate) until_us: u64,
    pub(crate) before: Arc<AccessRules>,
}

/// Begins or ends a trial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TrialCommand {
    Begin {
        change: AccessCommand,
        until_us: u64,
    },
    End {
        /// The rules on trial; 0: any.
        version: u64,
        keep: bool,
    },
}

const BEGIN: u8 = 1;
const END: u8 = 2;

impl TrialCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Begin { change, until_us } => {
                writer.u8(BEGIN);
                change.encode(writer);
                writer.u64(*until_us);
            }
            Self::End { version, keep } => {
                writer.u8(END);
                writer.u64(*version);
                writer.u8(u8::from(*keep));
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match reader.u8()? {
            BEGIN => Self::Begin {
                change: AccessCommand::decode(reader)?,
                until_us: reader.u64()?,
            },
            END => Self::End {
                version: reader.u64()?,
                keep: reader.flag()?,
            },
            _ => return Err(CodecError::Invalid("unknown change of a trial")),
        })
    }
}

impl AccessTrial {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.u64(self.until_us);
        // The version 0 of the default rules means none in a checkpoint, so it has a field of its
        // own.
        writer.u8(u8::from(self.before.version > 0));
        if self.before.version > 0 {
            encode_rules(writer, &self.before);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let until_us = reader.u64()?;
        let before = if reader.flag()? {
            decode_rules(reader)?
        } else {
            AccessRules::default()
        };
        Ok(Self {
            until_us,
            before: Arc::new(before),
        })
    }
}
