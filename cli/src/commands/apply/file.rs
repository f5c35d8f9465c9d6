//! Reads and writes the TOML file of `apply` and `cluster export`.

use std::collections::BTreeMap;
use std::path::Path;

use quorate::admin::AccessRule;
use quorate_broker::auth::ACCESS_RULES_MAX;
use quorate_copy::definitions::SettingTexts;
use quorate_protocol::quantity::counted;
use quorate_protocol::{TOPIC_QUOTA_PREFIX, TopicName};
use serde::Deserialize;
use toml::{Spanned, Value};

use crate::commands::acl::{FileRule, WantedRule, rules_as_toml, wanted_rules};
use crate::commands::apply::definition::{Definition, DefinitionKind, readable};
use crate::commands::apply::{group_topics, quotas};
use crate::failure::Failure;
use crate::input::toml_file::{self, TomlFile};

/// A cluster has no more topics or groups. Each table costs a request, so they are counted first.
const TABLES_MAX: usize = 10_000;
/// The most problems that are listed.
const PROBLEMS_MAX: usize = 100;
/// Longer than any valid name. Each problem repeats the name of its table.
const NAME_BYTES_MAX: usize = 512;

type SpannedTable = Spanned<BTreeMap<String, Spanned<Value>>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileTables {
    topic: Option<Vec<SpannedTable>>,
    group: Option<Vec<SpannedTable>>,
    quota: Option<Vec<SpannedTable>>,
    rule: Option<Vec<Spanned<FileRule>>>,
    #[serde(default)]
    allow_no_rules: bool,
    /// After `topic = []`, TOML allows no `[[topic]]` table.
    #[serde(default)]
    allow_empty: bool,
}

/// A file whose names and values are valid.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DefinitionsFile {
    pub(super) definitions: Vec<Definition>,
    /// `None` leaves the access rules as they are.
    pub(super) rules: Option<Vec<WantedRule>>,
}

/// What is wrong in a file, by the offset of its first byte.
type FileProblems = Vec<(usize, String)>;

pub(super) fn read(path: &Path) -> Result<DefinitionsFile, Failure> {
    let TomlFile { name, text } = TomlFile::read(path, "quorate cluster export")?;
    parse(&text).map_err(|problems| {
        let message = format!("{name} is not valid, so nothing was changed:\n{}", problems.trim_end());
        Failure::usage(message).with_help(
            "each [[topic]], [[group]] and [[quota]] has a name and settings; `quorate cluster export` prints an example",
        )
    })
}

fn parse(text: &str) -> Result<DefinitionsFile, String> {
    let tables: FileTables = toml_file::parse(text).map_err(|problem| format!("  {problem}"))?;
    let rules = tables.rule.or_else(|| tables.allow_no_rules.then(Vec::new));
    let lists = [
        (DefinitionKind::Topic, tables.topic),
        (DefinitionKind::Group, tables.group),
        (DefinitionKind::PrincipalQuota, tables.quota),
    ];
    // A failed `cluster export > FILE` leaves such a file, which `--check` must not accept.
    if !tables.allow_empty && rules.is_none() && lists.iter().all(|(_, list)| list.is_none()) {
        return Err("  it is empty; to describe nothing, write `topic = []`".to_owned());
    }

    let line_ends: Vec<_> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line = |offset: usize| line_ends.partition_point(|end| *end < offset) + 1;
    let mut problems = FileProblems::new();
    let mut definitions = Vec::new();
    let mut starts = BTreeMap::new();
    for (kind, list) in lists {
        let list = list.unwrap_or_default();
        if list.len() > TABLES_MAX {
            let tables = counted(list.len(), kind.table());
            return Err(format!(
                "  it has {tables}, and a file may have {TABLES_MAX}"
            ));
        }
        for table in list {
            let start = table.span().start;
            let Some(definition) = parse_table(kind, table, &mut problems) else {
                continue;
            };
            if let Some(other) = starts.insert((kind, definition.name.clone()), start) {
                problems.push((
                    start,
                    format!("{definition} is also in line {}", line(other)),
                ));
            }
            definitions.push(definition);
        }
    }
    let rules = rules.map(|rules| parse_rules(rules, &mut problems));

    if problems.is_empty() {
        return Ok(DefinitionsFile { definitions, rules });
    }

    problems.sort();
    let lines = problems
        .iter()
        .take(PROBLEMS_MAX)
        .map(|(offset, problem)| format!("  line {}: {problem}", line(*offset)));
    Err(lines.collect::<Vec<_>>().join("\n"))
}

/// Returns `None` if the table has no usable name.
fn parse_table(
    mut kind: DefinitionKind,
    table: SpannedTable,
    problems: &mut FileProblems,
) -> Option<Definition> {
    let start = table.span().start;
    let mut table = table.into_inner();
    let Some(Value::String(name)) = table.remove("name").map(Spanned::into_inner) else {
        problems.push((
            start,
            format!("a {} needs a `name` in quotes", kind.table()),
        ));
        return None;
    };
    if name.len() > NAME_BYTES_MAX {
        problems.push((
            start,
            format!("the `name` of a {} is too long", kind.table()),
        ));
        return None;
    }

    if kind.is_quota() && name.starts_with(TOPIC_QUOTA_PREFIX) {
        kind = DefinitionKind::TopicQuota;
    }
    let mut definition = Definition {
        kind,
        name,
        settings: SettingTexts::new(),
    };

    for (setting, value) in table {
        let offset = value.span().start;
        let value = value.into_inner();
        let text = match &value {
            Value::String(text) => text.trim().to_owned(),
            other => other.to_string(),
        };

        let canonical = if kind == DefinitionKind::Group && setting == group_topics::SETTING {
            group_topics::parse(&value)
        } else {
            kind.canonical(&setting, &text)
        };
        match canonical {
            Ok(value) => drop(definition.settings.insert(setting, value)),
            Err(_) if problems.len() >= PROBLEMS_MAX => {}
            Err(problem) => problems.push((offset, format!("{definition}: {setting}: {problem}"))),
        }
    }

    let checked = if kind.is_quota() {
        quotas::check(&definition)
    } else {
        // Groups are named by the rules of topics.
        let name = TopicName::try_from(definition.name.as_str());
        name.map(drop)
            .map_err(|error| error.to_string().replacen("topic", kind.table(), 1))
    };
    if let Err(problem) = checked {
        problems.push((start, format!("{definition}: {problem}")));
    }
    Some(definition)
}

fn parse_rules(rules: Vec<Spanned<FileRule>>, problems: &mut FileProblems) -> Vec<WantedRule> {
    let mut wanted = Vec::new();
    for rule in rules {
        let start = rule.span().start;
        match wanted_rules([rule.into_inner()]) {
            Ok(rules) => wanted.extend(rules),
            Err(problem) => problems.push((start, problem)),
        }
        if wanted.len() > ACCESS_RULES_MAX {
            let problem = format!("a cluster has at most {ACCESS_RULES_MAX} rules");
            problems.push((start, problem));
            break;
        }
    }
    wanted
}

/// The text of a file, without its last newline.
pub(crate) fn text_of(
    definitions: &[Definition],
    rules: Option<&[AccessRule]>,
) -> Result<String, Failure> {
    let mut tables: Vec<_> = definitions.iter().map(table_of).collect();
    match rules {
        // After a table, that line would be one of its settings.
        Some([]) => tables.insert(0, rules_as_toml(&[])?),
        Some(rules) => tables.push(rules_as_toml(rules)?),
        None if tables.is_empty() => tables.push("allow_empty = true".to_owned()),
        None => {}
    }
    Ok(tables.join("\n\n"))
}

fn table_of(definition: &Definition) -> String {
    let mut lines = vec![
        format!("[[{}]]", definition.kind.table()),
        format!("name = {}", Value::from(definition.name.as_str())),
    ];
    for (name, value) in definition.ordered() {
        lines.push(format!(
            "{name} = {}",
            readable(definition.kind, name, value)
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "[[topic]]\nname = \"a.b\"\npartitions = 2\nretention_time_ms = \"1d\"\n";

    fn read_bytes(bytes: &[u8]) -> Result<DefinitionsFile, Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read(file.path())
    }

    #[test]
    fn file_is_read_as_people_save_it() {
        let windows = format!("\u{feff}# Größe\r\n{}", PLAIN.replace('\n', "\r\n"));
        let variants: [Vec<u8>; 9] = [
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            windows.into(),
            PLAIN.trim_end().into(),
            PLAIN.replace('\n', " \t\n\n\t").into(),
            PLAIN.replace('2', "' 2 ' # two").into(),
            PLAIN.replace("1d", "24 h").into(),
            PLAIN.replace("\"1d\"", "86_400_000").into(),
            "topic = [{ retention_time_ms = '1d', partitions = 2, name = 'a.b' }]".into(),
        ];
        for bytes in variants {
            let file = read_bytes(&bytes).unwrap();
            assert_eq!(file.rules, None);
            assert_eq!(text_of(&file.definitions, None).unwrap(), PLAIN.trim_end());
        }
        let latin_1 = read_bytes(b"# Gr\xf6\xdfe\ntopic = []").unwrap_err();
        assert_eq!(latin_1.help(), Some("save it as UTF-8 text"));
    }

    #[test]
    fn wrong_file_is_refused_with_the_cause() {
        for (text, problem) in [
            ("# nothing\n", "it is empty"),
            (
                "[[topics]]\nname = 'a'",
                "line 1: unknown key, expected one of `topic`",
            ),
            ("[[topic]]\nname = “a”", "line 2"),
            (
                "[[topic]]\npartitions = 1",
                "line 1: a topic needs a `name`",
            ),
            ("[[group]]\nname = 'a b'", "the group name"),
            ("topic = [{ name = 'a', partitions = 1.5 }]", "whole number"),
            ("topic = [{ name = 'a', replicas = 0 }]", "at least 1"),
            ("topic = [{ name = 'a', retention_bytes = -1 }]", "a size"),
            (
                "topic = [{ name = 'a', retention_bytes = '1,5GB' }]",
                "a size",
            ),
            ("topic = [{ name = 'a', rule = [] }]", "no such setting"),
            ("group = [{ name = 'a', from = '-1h' }]", "a time such as"),
            ("group = [{ name = 'a', topics = 'b' }]", "a list of names"),
            ("group = [{ name = 'a', topics = ['b,c'] }]", "topic name"),
            ("quota = [{ name = '*', publish = 20 }]", "name a unit"),
            ("quota = [{ name = 'topic:*', bytes = 20 }]", "name a unit"),
            ("quota = [{ name = 'topic:*', topics = 0 }]", "cannot be 0"),
            (
                "quota = [{ name = 'orders', topics = 1 }]",
                "begins with `topic:`",
            ),
            (
                "\n[[rule]]\nto = ['see']\non = ['a']",
                "line 2: a rule has either",
            ),
        ] {
            let refused = parse(text).unwrap_err();
            assert!(refused.contains(problem), "{text}: {refused}");
        }
    }

    #[test]
    fn error_quotes_no_part_of_another_file() {
        for text in [
            "secret",
            "secret==",
            "secret = 1",
            "'secret, expected secret' = 1",
            "TOKEN='secret",
            "topic = 'secret'",
            "[secret]\n[secret]",
            "[[rule]]\nto = 'secret'",
        ] {
            let refused = parse(text).unwrap_err();
            assert!(refused.starts_with("  line "), "{text}: {refused}");
            assert!(!refused.contains("secret"), "{text}: {refused}");
        }
    }

    #[test]
    fn tables_are_counted_before_they_are_checked() {
        let refused = parse(&"[[topic]]\n".repeat(TABLES_MAX + 1)).unwrap_err();
        assert!(refused.contains("it has 10001 topics"), "{refused}");

        let refused = parse(&"[[topic]]\n".repeat(TABLES_MAX)).unwrap_err();
        assert_eq!(refused.lines().count(), PROBLEMS_MAX);
    }

    #[test]
    fn all_problems_are_named_with_their_lines() {
        assert_eq!(
            parse(&format!("{PLAIN}replica = 3\n{PLAIN}")).unwrap_err(),
            "  line 5: topic a.b: replica: there is no such setting; did you mean `replicas`?\n  \
             line 6: topic a.b is also in line 1"
        );
    }

    #[test]
    fn empty_lists_are_written_so_that_they_can_be_read() {
        let mut file = parse(PLAIN).unwrap();
        file.rules = Some(Vec::new());
        assert_eq!(
            parse(&text_of(&file.definitions, Some(&[])).unwrap()).unwrap(),
            file
        );
        let nothing = parse(&text_of(&[], None).unwrap()).unwrap();
        assert_eq!((nothing.definitions, nothing.rules), (Vec::new(), None));
    }
}
