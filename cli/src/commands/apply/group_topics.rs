//! The `topics` of a group in a file. Their canonical text is the sorted names, with commas.

use std::collections::BTreeSet;

use quorate_copy::definitions::SettingTexts;
use quorate_protocol::TopicName;
use toml::Value;

pub(super) const SETTING: &str = "topics";

pub(super) fn parse(value: &Value) -> Result<String, String> {
    let expected = r#"write a list of names, such as ["orders"]"#;
    let mut names = BTreeSet::new();
    for item in value.as_array().ok_or(expected)? {
        let name = item.as_str().ok_or(expected)?;
        TopicName::try_from(name).map_err(|error| error.to_string())?;
        names.insert(name);
    }
    Ok(Vec::from_iter(names).join(","))
}

pub(super) fn names(settings: &SettingTexts) -> BTreeSet<&str> {
    let text = settings.get(SETTING).into_iter();
    text.flat_map(|text| text.split_terminator(',')).collect()
}

/// Adds topics to those of the settings. An empty list is left out.
pub(super) fn add<'a>(settings: &mut SettingTexts, topics: impl IntoIterator<Item = &'a str>) {
    let mut all = names(settings);
    for topic in topics {
        all.insert(topic);
    }

    let text = Vec::from_iter(all).join(",");
    if text.is_empty() {
        settings.remove(SETTING);
    } else {
        settings.insert(SETTING.to_owned(), text);
    }
}
