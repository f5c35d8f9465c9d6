//! The command that changes access rules, and the encoding of the rules.

use crate::auth::{ACCESS_RULES_MAX, AccessRule, AccessRules, Actions};
use crate::partition::codec::{CodecError, Reader, Writer};

const TEXT_BYTES_MAX: usize = 256;

/// Removes and adds rules in one step. The ids of added rules are chosen when it is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AccessCommand {
    /// The version that the change was made for; 0: any.
    pub(crate) version: u64,
    pub(crate) remove: Vec<u32>,
    pub(crate) add: Vec<AccessRule>,
}

impl AccessCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.u64(self.version);
        writer.count(self.remove.len());
        for id in &self.remove {
            writer.u32(*id);
        }
        encode_list(writer, &self.add);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let version = reader.u64()?;
        let removed = reader.count("removed access rules", ACCESS_RULES_MAX)?;
        let remove = (0..removed).map(|_| reader.u32());
        Ok(Self {
            version,
            remove: remove.collect::<Result<_, _>>()?,
            add: decode_list(reader)?,
        })
    }
}

pub(crate) fn encode_rules(writer: &mut Writer, rules: &AccessRules) {
    writer.u64(rules.version);
    writer.u32(rules.last_id);
    encode_list(writer, &rules.rules);
}

pub(crate) fn decode_rules(reader: &mut Reader<'_>) -> Result<AccessRules, CodecError> {
    let rules = AccessRules {
        version: reader.u64()?,
        last_id: reader.u32()?,
        rules: decode_list(reader)?,
    };
    let mut numbers = rules.rules.iter().map(|rule| rule.id);
    let in_order = numbers.clone().is_sorted_by(|id, next| id < next);
    if rules.version == 0 || !in_order || numbers.next_back() > Some(rules.last_id) {
        return Err(CodecError::Invalid("the access rules are not in order"));
    }
    Ok(rules)
}

fn encode_list(writer: &mut Writer, rules: &[AccessRule]) {
    writer.count(rules.len());
    for rule in rules {
        writer.u32(rule.id);
        writer.u8(u8::from(rule.denies));
        writer.text(&rule.principals);
        writer.u16(rule.actions.get());
        writer.text(&rule.on);
        writer.text(&rule.note);
    }
}

fn decode_list(reader: &mut Reader<'_>) -> Result<Vec<AccessRule>, CodecError> {
    let count = reader.count("access rules", ACCESS_RULES_MAX)?;
    let rules = (0..count).map(|_| {
        Ok(AccessRule {
            id: reader.u32()?,
            denies: reader.flag()?,
            principals: decode_text(reader)?,
            actions: Actions::new(reader.u16()?)
                .ok_or(CodecError::Invalid("an access rule has unknown actions"))?,
            on: decode_text(reader)?,
            note: decode_text(reader)?,
        })
    });
    rules.collect()
}

fn decode_text(reader: &mut Reader<'_>) -> Result<String, CodecError> {
    let text = reader.text("bytes of an access rule", TEXT_BYTES_MAX)?;
    Ok(text.to_owned())
}
