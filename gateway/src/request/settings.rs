//! The body of a request that names settings of a topic or of a consumer group.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::request::json::whole;

/// The settings of a topic.
#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct TopicSettingsBody(pub(crate) Settings);

/// The settings of a consumer group.
#[derive(Deserialize)]
#[serde(try_from = "BTreeMap<String, Value>")]
pub(crate) struct GroupSettingsBody {
    pub(crate) settings: Settings,
    pub(crate) topics: Vec<String>,
}

impl TryFrom<BTreeMap<String, Value>> for GroupSettingsBody {
    type Error = String;

    fn try_from(mut members: BTreeMap<String, Value>) -> Result<Self, String> {
        let topics = members
            .remove("topics")
            .map(serde_json::from_value)
            .transpose();
        let topics = topics.map_err(|error| format!("`topics` is not a list of names: {error}"))?;
        Ok(Self {
            settings: members.try_into()?,
            topics: topics.unwrap_or_default(),
        })
    }
}

/// Names and values. A value is a number in the unit of its name, `true` or `false`, or text, which
/// may have a unit.
#[derive(Deserialize)]
#[serde(try_from = "BTreeMap<String, Value>")]
pub(crate) struct Settings(Vec<(String, String)>);

impl TryFrom<BTreeMap<String, Value>> for Settings {
    type Error = String;

    fn try_from(members: BTreeMap<String, Value>) -> Result<Self, String> {
        let settings = members.into_iter().map(|(name, value)| {
            let text = match &value {
                Value::String(text) => Some(text.clone()),
                Value::Bool(flag) => Some(flag.to_string()),
                Value::Number(number) => whole(number).map(|number| number.to_string()),
                // `null` could mean "unchanged" as well as "the default".
                Value::Null | Value::Array(_) | Value::Object(_) => None,
            };
            match text {
                Some(text) => Ok((name, text)),
                None => Err(format!(
                    "`{name}` is {value}: give a whole number from 0, true, false or a string, or leave the setting out"
                )),
            }
        });
        settings.collect::<Result<_, _>>().map(Self)
    }
}

impl IntoIterator for Settings {
    type Item = (String, String);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
