//! The schemas of the settings of topics and consumer groups.
//!
//! The gateway passes settings to the client by name. The client's table of options is private, so
//! the names of group settings come from the reference page that is generated from that table.

use std::borrow::Cow;
use std::fs;

use quorate::GroupSettings;
use quorate_protocol::{SettingKind, TopicSetting};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use crate::request::settings::{GroupSettingsBody, TopicSettingsBody};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../docs/reference/client-options.md"
);

/// One property for each `group` option for which `schema`, given the option's name and
/// default, returns one.
fn group_properties(schema: fn(&str, &str) -> Option<Value>) -> Map<String, Value> {
    let page = fs::read_to_string(PAGE).unwrap();
    let prefix = "| `group.";
    let property = |row: &str| {
        let (name, rest) = row.strip_prefix(prefix)?.split_once("` |")?;
        let (default, description) = rest.split_once('|')?;
        let mut schema = schema(name, default.trim_matches([' ', '`']))?;
        schema["description"] = description.trim_matches([' ', '|']).into();
        Some((name.to_owned(), schema))
    };
    let properties: Map<_, _> = page.lines().filter_map(property).collect();
    assert!(!properties.is_empty(), "{PAGE} has no `group` options");
    properties
}

/// Generators drop a format that stands beside a list of types.
fn number_or_text() -> Value {
    json!({"oneOf": [{"type": "integer", "format": "int64"}, {"type": "string"}]})
}

impl JsonSchema for TopicSettingsBody {
    fn schema_name() -> Cow<'static, str> {
        "TopicSettingsBody".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let property = |setting: &TopicSetting| {
            let mut schema = match setting.kind {
                SettingKind::Count | SettingKind::Size | SettingKind::Duration => number_or_text(),
                SettingKind::Level => {
                    json!({"type": "string", "enum": ["quorum", "leader", "none"]})
                }
                SettingKind::Flag => json!({"type": "boolean"}),
                SettingKind::Storage | SettingKind::Flush => json!({"type": "string"}),
            };
            schema["description"] = setting.about.into();
            (setting.name.to_owned(), schema)
        };
        let properties: Map<_, _> = TopicSetting::ALL.iter().map(property).collect();
        json_schema!({"type": "object", "properties": properties})
    }
}

impl JsonSchema for GroupSettingsBody {
    fn schema_name() -> Cow<'static, str> {
        "GroupSettingsBody".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let mut properties = group_properties(|name, default| {
            GroupSettings::has(name).then(|| match name {
                "order" => json!({"type": "string", "enum": ["partition", "key", "none"]}),
                _ if default.parse::<bool>().is_ok() => json!({"type": ["boolean", "string"]}),
                _ if default.starts_with(char::is_numeric) => number_or_text(),
                _ => json!({"type": "string"}),
            })
        });
        let topics = json!({
            "type": "array",
            "items": {"type": "string"},
            "description": "Topics to add to those that the group consumes, even without members.",
        });
        properties.insert("topics".to_owned(), topics);
        json_schema!({
            "type": "object",
            "description": "`order` and `from` only for a new group.",
            "properties": properties,
        })
    }
}
