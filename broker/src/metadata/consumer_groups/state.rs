//! The consumer groups of the cluster: names, ids and settings. Their positions are in the logs of
//! the partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{
    ConsumerGroupId, ErrorCode, GroupId, GroupOwner, GroupSetting, GroupSettings, Text,
};

use crate::metadata::consumer_groups::owner::{decode_owner, encode_owner};
use crate::metadata::consumer_groups::pause::GroupPause;
use crate::metadata::error::MetadataError;
use crate::metadata::state::shared_map::SharedMap;
use crate::partition::codec::{CodecError, Reader, Writer};

const CREATE: u8 = 1;
const DELETE: u8 = 2;
const ALTER: u8 = 3;
/// A prefix, followed by a principal, before `CREATE` or `ALTER`. Needs feature level 3.
const AUTHOR: u8 = 4;
const USE: u8 = 5;
const PAUSE: u8 = 6;
const RESUME: u8 = 7;
/// `CREATE`, followed by an owner other than `Shared`. Needs feature level 10.
const CREATE_OWNED: u8 = 8;
const SET_OWNER: u8 = 9;
/// Maximum number of consumer groups of a cluster.
pub(crate) const CONSUMER_GROUPS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 128;
const AUTHOR_BYTES_MAX: usize = 160;
const SETTINGS_MAX: usize = 16;

/// All consumer groups by name.
pub(crate) type ConsumerGroups = BTreeMap<String, Arc<ConsumerGroup>>;
/// When each group was last used, in microseconds since the Unix epoch.
pub(crate) type LastUses = BTreeMap<ConsumerGroupId, u64>;
/// The consumer groups by name, as the topology holds them.
type SharedGroups = SharedMap<String, Arc<ConsumerGroup>>;

/// A consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// The group's id. It is never reused.
    pub id: ConsumerGroupId,
    /// The group's name.
    pub name: String,
    /// When the group was created, in microseconds since the Unix epoch.
    pub created_us: u64,
    /// The settings that all consumers of the group share.
    pub settings: GroupSettings,
    /// Partitions whose Raft group has this id or a higher one were created after the consumer
    /// group. None below feature level 3; a group from before that level counts as created when it
    /// was reached.
    pub later_partitions: Option<GroupId>,
    /// The principals that have chosen its settings.
    pub authors: GroupAuthors,
    /// The clients that need no further right to join and change it.
    pub owner: GroupOwner,
}

/// The principals that have chosen the settings of a consumer group. None of them is known for what
/// happened below feature level 3.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupAuthors {
    /// The principal that created the group.
    pub group: Option<String>,
    /// The principal that last set `release`.
    pub release: Option<String>,
    /// The principal that last set `dead_letter`.
    pub dead_letter: Option<String>,
}

impl GroupAuthors {
    pub(crate) fn of_new_group(author: Option<String>) -> Self {
        Self {
            release: author.clone(),
            dead_letter: author.clone(),
            group: author,
        }
    }

    /// The authors after a principal has made these changes.
    pub(crate) fn changed(&self, changes: &[GroupSetting], author: Option<&String>) -> Self {
        let mut authors = self.clone();
        for change in changes.iter().filter(|_| author.is_some()) {
            match change.name.as_str() {
                "release" => authors.release = author.cloned(),
                "dead_letter" => authors.dead_letter = author.cloned(),
                _ => {}
            }
        }
        authors
    }
}

/// A change of the consumer groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum GroupCommand {
    /// Creates a group. Does nothing if there is one of this name.
    Create {
        name: String,
        created_us: u64,
        settings: GroupSettings,
        author: Option<String>,
        owner: GroupOwner,
    },
    /// Replaces the owner of a group, unless that is no longer `from`. Needs feature level 10.
    SetOwner {
        name: String,
        from: GroupOwner,
        to: GroupOwner,
    },
    /// Deletes a group.
    Delete { name: String },
    /// Stores when groups were last used. Needs feature level 5.
    Use(LastUses),
    /// Pauses a group, or replaces the end of its pause. Needs feature level 7.
    Pause { name: String, pause: GroupPause },
    /// Ends the pause of a group. Needs feature level 7.
    Resume { name: String },
    /// Changes the settings that are named, and no others.
    Alter {
        name: String,
        changes: Vec<GroupSetting>,
        author: Option<String>,
    },
}

impl GroupCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        if let Self::Create { author, .. } | Self::Alter { author, .. } = self
            && let Some(author) = author
        {
            writer.u8(AUTHOR);
            writer.text(author);
        }
        match self {
            Self::Create {
                name,
                created_us,
                settings,
                owner,
                ..
            } => {
                let is_owned = *owner != GroupOwner::Shared;
                writer.u8(if is_owned { CREATE_OWNED } else { CREATE });
                writer.text(name);
                writer.u64(*created_us);
                encode_settings(writer, &settings.to_texts());
                if is_owned {
                    encode_owner(writer, owner);
                }
            }
            Self::SetOwner { name, from, to } => {
                writer.u8(SET_OWNER);
                writer.text(name);
                encode_owner(writer, from);
                encode_owner(writer, to);
            }
            Self::Delete { name } => {
                writer.u8(DELETE);
                writer.text(name);
            }
            Self::Pause { name, pause } => {
                writer.u8(PAUSE);
                writer.text(name);
                pause.encode(writer);
            }
            Self::Resume { name } => {
                writer.u8(RESUME);
                writer.text(name);
            }
            Self::Use(uses) => {
                writer.u8(USE);
                encode_uses(writer, uses);
            }
            Self::Alter { name, changes, .. } => {
                writer.u8(ALTER);
                writer.text(name);
                encode_settings(writer, changes);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let (author, tag) = match reader.u8()? {
            AUTHOR => {
                let author = decode_author(reader)?.ok_or(CodecError::Invalid(
                    "the author of a consumer group is empty",
                ))?;
                (Some(author), reader.u8()?)
            }
            tag => (None, tag),
        };
        Ok(match tag {
            CREATE | CREATE_OWNED => Self::Create {
                name: decode_name(reader)?,
                created_us: reader.u64()?,
                settings: decode_settings(reader)?,
                author,
                owner: decode_first_owner(reader, tag)?,
            },
            SET_OWNER if author.is_none() => Self::SetOwner {
                name: decode_name(reader)?,
                from: decode_owner(reader)?,
                to: decode_owner(reader)?,
            },
            DELETE if author.is_none() => Self::Delete {
                name: decode_name(reader)?,
            },
            USE if author.is_none() => Self::Use(decode_uses(reader)?),
            PAUSE if author.is_none() => Self::Pause {
                name: decode_name(reader)?,
                pause: GroupPause::decode(reader)?,
            },
            RESUME if author.is_none() => Self::Resume {
                name: decode_name(reader)?,
            },
            ALTER => Self::Alter {
                name: decode_name(reader)?,
                changes: decode_texts(reader)?,
                author,
            },
            _ => return Err(CodecError::Invalid("unknown change of consumer groups")),
        })
    }
}

/// The error for a consumer group that does not exist.
pub(crate) fn unknown_group(name: &str) -> MetadataError {
    let detail = format!("there is no consumer group {name}");
    MetadataError::new(ErrorCode::UNKNOWN_GROUP, detail)
}

pub(crate) fn encode_groups(writer: &mut Writer, last: u32, groups: &SharedGroups) {
    writer.u32(last);
    writer.count(groups.len());
    for group in groups.values() {
        writer.text(&group.name);
        writer.u32(group.id.get());
        writer.u64(group.created_us);
        encode_settings(writer, &group.settings.to_texts());
    }
}

pub(crate) fn decode_groups(reader: &mut Reader<'_>) -> Result<(u32, ConsumerGroups), CodecError> {
    let last = reader.u32()?;
    let mut groups = ConsumerGroups::new();
    for _ in 0..reader.count("consumer groups", CONSUMER_GROUPS_MAX)? {
        let group = ConsumerGroup {
            name: decode_name(reader)?,
            id: ConsumerGroupId::new(reader.u32()?),
            created_us: reader.u64()?,
            settings: decode_settings(reader)?,
            later_partitions: None,
            authors: GroupAuthors::default(),
            owner: GroupOwner::Shared,
        };
        let before = groups.last_key_value();
        if before.is_some_and(|(before, _)| *before >= group.name) {
            return Err(CodecError::Invalid("the consumer groups are not in order"));
        }
        groups.insert(group.name.clone(), Arc::new(group));
    }
    Ok((last, groups))
}

/// Encodes the fields of feature level 3 of all groups, in the order of their names.
pub(crate) fn encode_later_fields(writer: &mut Writer, groups: &SharedGroups) {
    for group in groups.values() {
        writer.u32(group.later_partitions.unwrap_or_default().get());
        let authors = &group.authors;
        for author in [&authors.group, &authors.release, &authors.dead_letter] {
            writer.text(author.as_deref().unwrap_or_default());
        }
    }
}

pub(crate) fn decode_later_fields(
    reader: &mut Reader<'_>,
    groups: &mut ConsumerGroups,
) -> Result<(), CodecError> {
    for group in groups.values_mut() {
        let group = Arc::make_mut(group);
        group.later_partitions = Some(GroupId::new(reader.u32()?));
        group.authors = GroupAuthors {
            group: decode_author(reader)?,
            release: decode_author(reader)?,
            dead_letter: decode_author(reader)?,
        };
    }
    Ok(())
}

pub(crate) fn encode_uses(writer: &mut Writer, uses: &LastUses) {
    writer.count(uses.len());
    for (group, used_us) in uses {
        writer.u32(group.get());
        writer.u64(*used_us);
    }
}

pub(crate) fn decode_uses(reader: &mut Reader<'_>) -> Result<LastUses, CodecError> {
    let mut uses = LastUses::new();
    for _ in 0..reader.count("uses of consumer groups", CONSUMER_GROUPS_MAX)? {
        let group = ConsumerGroupId::new(reader.u32()?);
        if uses
            .last_key_value()
            .is_some_and(|(last, _)| *last >= group)
        {
            return Err(CodecError::Invalid(
                "the uses of consumer groups are not in order",
            ));
        }
        uses.insert(group, reader.u64()?);
    }
    Ok(uses)
}

fn decode_first_owner(reader: &mut Reader<'_>, tag: u8) -> Result<GroupOwner, CodecError> {
    if tag == CREATE {
        return Ok(GroupOwner::Shared);
    }
    match decode_owner(reader)? {
        GroupOwner::Shared => Err(CodecError::Invalid("a new group lacks its owner")),
        owner => Ok(owner),
    }
}

fn decode_author(reader: &mut Reader<'_>) -> Result<Option<String>, CodecError> {
    let author = reader.text("bytes of a group's author", AUTHOR_BYTES_MAX)?;
    Ok((!author.is_empty()).then(|| author.to_owned()))
}

fn decode_name(reader: &mut Reader<'_>) -> Result<String, CodecError> {
    Ok(reader
        .text("bytes of a group's name", NAME_BYTES_MAX)?
        .to_owned())
}

/// Settings are stored as strings, so that a later version can add some.
fn encode_settings(writer: &mut Writer, texts: &[GroupSetting]) {
    writer.count(texts.len());
    for GroupSetting { name, value } in texts {
        writer.text(name.as_str());
        writer.text(value.as_str());
    }
}

fn decode_texts(reader: &mut Reader<'_>) -> Result<Vec<GroupSetting>, CodecError> {
    let mut texts = Vec::new();
    for _ in 0..reader.count("settings of a consumer group", SETTINGS_MAX)? {
        texts.push(GroupSetting {
            name: Text::clipped(reader.text("bytes of a setting's name", 32)?),
            value: Text::clipped(reader.text("bytes of a setting's value", 160)?),
        });
    }
    Ok(texts)
}

fn decode_settings(reader: &mut Reader<'_>) -> Result<GroupSettings, CodecError> {
    let mut settings = GroupSettings::default();
    let set = settings.apply(&decode_texts(reader)?);
    set.map_err(|_| CodecError::Invalid("a setting of a consumer group is not known"))?;
    Ok(settings)
}
