//! The command that changes quotas: its encoding and its effect.

use quorate_protocol::{ErrorCode, QUOTAS_MAX};

use crate::metadata::error::MetadataError;
use crate::partition::codec::{CodecError, Reader, Writer};
use crate::quotas::{Quota, QuotaTable};

const NAME_BYTES_MAX: usize = 160;

/// Creates, changes or removes a quota. A limit of `None` stays as it is, so concurrent changes of
/// different limits all take effect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct QuotaCommand {
    pub(crate) principals: String,
    pub(crate) publish: Option<u64>,
    pub(crate) deliver: Option<u64>,
    pub(crate) connections: Option<u32>,
    pub(crate) remove: bool,
}

impl QuotaCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.text(&self.principals);
        for rate in [self.publish, self.deliver] {
            writer.u8(u8::from(rate.is_some()));
            writer.u64(rate.unwrap_or_default());
        }
        writer.u8(u8::from(self.connections.is_some()));
        writer.u32(self.connections.unwrap_or_default());
        writer.u8(u8::from(self.remove));
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            principals: decode_name(reader)?,
            publish: reader.flag()?.then_some(reader.u64()?),
            deliver: reader.flag()?.then_some(reader.u64()?),
            connections: reader.flag()?.then_some(reader.u32()?),
            remove: reader.flag()?,
        })
    }

    /// The quota with the limits of this command, and the others as in the table.
    pub(crate) fn quota_in(&self, table: &QuotaTable) -> Quota {
        let before = table.named(&self.principals).cloned().unwrap_or_default();
        Quota {
            principals: self.principals.clone(),
            publish: self.publish.unwrap_or(before.publish),
            deliver: self.deliver.unwrap_or(before.deliver),
            connections: self.connections.unwrap_or(before.connections),
        }
    }

    /// The table after this command.
    pub(crate) fn applied_to(&self, table: &QuotaTable) -> Result<QuotaTable, MetadataError> {
        let mut list = table.list.clone();
        match (table.position(&self.principals), self.remove) {
            (Ok(at), true) => drop(list.remove(at)),
            (Err(_), true) => {
                return Err(MetadataError::invalid(format!(
                    "there is no quota `{}`: `quorate quota list` shows their names",
                    self.principals
                )));
            }
            (Ok(at), false) => drop(list.splice(at..=at, [self.quota_in(table)])),
            (Err(_), false) if list.len() >= QUOTAS_MAX => {
                let detail = format!(
                    "a cluster has at most {QUOTAS_MAX} quotas: remove some, or let principals share one"
                );
                return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
            }
            (Err(at), false) => list.insert(at, self.quota_in(table)),
        }
        let version = table.version + 1;
        Ok(QuotaTable { version, list })
    }
}

pub(crate) fn encode_quotas(writer: &mut Writer, table: &QuotaTable) {
    writer.u64(table.version);
    writer.count(table.list.len());
    for quota in &table.list {
        writer.text(&quota.principals);
        writer.u64(quota.publish);
        writer.u64(quota.deliver);
        writer.u32(quota.connections);
    }
}

pub(crate) fn decode_quotas(reader: &mut Reader<'_>) -> Result<QuotaTable, CodecError> {
    let version = reader.u64()?;
    let mut list = Vec::new();
    for _ in 0..reader.count("quotas", QUOTAS_MAX)? {
        list.push(Quota {
            principals: decode_name(reader)?,
            publish: reader.u64()?,
            deliver: reader.u64()?,
            connections: reader.u32()?,
        });
    }
    if version == 0 || !list.is_sorted_by(|quota, next| quota.principals < next.principals) {
        return Err(CodecError::Invalid("the quotas are not in order"));
    }
    Ok(QuotaTable { version, list })
}

fn decode_name(reader: &mut Reader<'_>) -> Result<String, CodecError> {
    let name = reader.text("bytes of a quota's name", NAME_BYTES_MAX)?;
    Ok(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str, publish: Option<u64>, deliver: Option<u64>) -> QuotaCommand {
        QuotaCommand {
            principals: name.to_owned(),
            publish,
            deliver,
            ..QuotaCommand::default()
        }
    }

    #[test]
    fn second_set_keeps_the_limits_that_it_does_not_name() {
        let mut table = QuotaTable::default();
        let mut limits = |command: QuotaCommand| {
            table = command.applied_to(&table).unwrap();
            (table.list[0].publish, table.list[0].deliver)
        };
        assert_eq!(limits(set("*", Some(5_000), None)), (5_000, 0));
        assert_eq!(limits(set("*", None, Some(7_000))), (5_000, 7_000));
        assert_eq!(limits(set("*", Some(0), None)), (0, 7_000));
    }

    #[test]
    fn quota_beyond_the_maximum_is_refused() {
        let mut table = QuotaTable::default();
        for number in 0..QUOTAS_MAX {
            let command = set(&format!("client/{number}"), None, None);
            table = command.applied_to(&table).unwrap();
        }
        let refused = set("*", None, None).applied_to(&table).unwrap_err();
        assert_eq!(refused.code, ErrorCode::QUOTA_EXCEEDED);
        assert!(
            set("client/7", Some(5_000), None)
                .applied_to(&table)
                .is_ok()
        );
    }
}
