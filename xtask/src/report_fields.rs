//! The fields of a benchmark report as tables for the site, from the comments of its structs.

use std::collections::BTreeMap;
use std::fs;

use crate::task;
use crate::task::Result;

const SOURCES: [&str; 2] = ["bench/src/schema.rs", "bench/src/costs.rs"];
/// The structs that `Document` in `bench/src/report/run.rs` joins, each with its path in the JSON.
const ROOTS: [(&str, &str); 3] = [("Report", ""), ("Costs", "costs"), ("IdCosts", "ids")];

struct Struct<'a> {
    comment: String,
    fields: Vec<Field<'a>>,
}

struct Field<'a> {
    name: &'a str,
    /// The type without `Option` and `Vec`.
    element: &'a str,
    is_list: bool,
    comment: String,
}

/// A section with a table for each object of the report.
pub(crate) fn markdown() -> Result<String> {
    let mut source = String::new();
    for path in SOURCES {
        source += &fs::read_to_string(task::root().join(path))?;
    }

    tables(&source, &ROOTS)
}

/// A struct that several fields share has one table, under the path of the first of them.
fn tables(source: &str, roots: &[(&str, &str)]) -> Result<String> {
    let mut structs = public_structs(source)?;
    let mut roots = roots.iter().map(|(name, path)| (*name, (*path).to_owned()));
    let mut objects = Vec::new();
    let mut text = String::new();

    for written in 0.. {
        if written == objects.len() {
            objects.extend(roots.next());
        }
        let Some((name, path)) = objects.get(written).cloned() else {
            break;
        };

        let object = structs
            .remove(name)
            .ok_or_else(|| format!("no struct {name}"))?;
        let title = match path.as_str() {
            "" => "The report".to_owned(),
            path => format!("`{path}`"),
        };
        text += &format!("\n### {title}\n\n{}\n\n", object.comment);
        text += "| field | meaning |\n|---|---|\n";

        for field in object.fields {
            let is_listed = objects.iter().any(|(name, _)| *name == field.element);
            if !is_listed && structs.contains_key(field.element) {
                objects.push((field.element, field.path_in(&path)));
            }
            let table = objects.iter().find(|(name, _)| *name == field.element);
            text += &field.row(table.map(|(_, path)| path.as_str()));
        }
    }

    match structs.keys().next() {
        Some(name) => Err(format!("no field of the report leads to the struct {name}").into()),
        None => Ok(text),
    }
}

impl Field<'_> {
    /// The path of this field's objects as `jq` writes it, such as `results.series[]`.
    fn path_in(&self, parent: &str) -> String {
        let dot = if parent.is_empty() { "" } else { "." };
        let each = if self.is_list { "[]" } else { "" };
        format!("{parent}{dot}{}{each}", self.name)
    }

    /// `table` is the path in the heading of the table that describes this field's objects.
    fn row(&self, table: Option<&str>) -> String {
        let name = match table {
            Some(path) => format!("[`{}`](#{})", self.name, path.replace(['.', '[', ']'], "")),
            None => format!("`{}`", self.name),
        };
        format!("| {name} | {} |\n", self.comment.replace('|', "\\|"))
    }
}

/// Reads the public structs of a source that rustfmt has formatted.
fn public_structs(source: &str) -> Result<BTreeMap<&str, Struct<'_>>> {
    let mut structs = BTreeMap::new();
    let mut lines = source.lines();
    while let Some((comment, line)) = next_item(&mut lines) {
        if let Some(name) = line.strip_prefix("pub struct ") {
            let name = name.trim_end_matches(" {");
            if comment.is_empty() {
                return Err(format!("{name} has no comment, or renames its fields").into());
            }

            let fields = fields(&mut lines).map_err(|error| format!("{name}: {error}"))?;
            structs.insert(name, Struct { comment, fields });
        }
    }
    Ok(structs)
}

/// Reads the fields up to the end of a struct.
fn fields<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Result<Vec<Field<'a>>> {
    let mut fields = Vec::new();
    while let Some((comment, line)) = next_item(lines).filter(|(_, line)| *line != "}") {
        let field = line.strip_prefix("pub ").and_then(|it| it.split_once(": "));
        let (name, kind) = field.ok_or_else(|| format!("cannot describe `{line}`"))?;
        if comment.is_empty() {
            return Err(format!("the field {name} has no comment").into());
        }

        let element = kind.rsplit('<').next().unwrap_or(kind);
        fields.push(Field {
            name,
            element: element.trim_end_matches(['>', ',']),
            is_list: kind.contains("Vec<"),
            comment,
        });
    }
    Ok(fields)
}

/// The next line of code, with its doc comment. An attribute that changes the names in the JSON
/// counts as code, so that it causes an error instead of a wrong table.
fn next_item<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<(String, &'a str)> {
    let mut comment = Vec::new();
    for line in lines.map(str::trim) {
        let changes_names = line.contains("rename") || line.contains("flatten");
        if let Some(text) = line.strip_prefix("///") {
            comment.push(text.trim());
        } else if !line.starts_with("#[") || changes_names {
            return Some((comment.join(" "), line));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "\
/// A run.
#[derive(Serialize)]
pub struct Report {
    /// One entry
    /// per second.
    #[serde(default)]
    pub series: Vec<Second>,
    /// The slowest.
    pub worst: Option<Second>,
}

pub(crate) struct Private {
    hidden: u8,
}

/// A second.
pub struct Second {
    /// Either a | b.
    pub sent: u64,
}
";

    fn error(source: &str) -> String {
        tables(source, &[("Report", "")]).unwrap_err().to_string()
    }

    #[test]
    fn each_struct_becomes_one_table_that_its_fields_link_to() {
        let expected = "
### The report

A run.

| field | meaning |
|---|---|
| [`series`](#series) | One entry per second. |
| [`worst`](#series) | The slowest. |

### `series[]`

A second.

| field | meaning |
|---|---|
| `sent` | Either a \\| b. |
";
        assert_eq!(tables(SOURCE, &[("Report", "")]).unwrap(), expected);
    }

    #[test]
    fn field_without_a_comment_is_refused() {
        let source = SOURCE.replace("    /// The slowest.\n", "");
        assert_eq!(error(&source), "Report: the field worst has no comment");
    }

    #[test]
    fn renamed_field_is_refused() {
        let source = SOURCE.replace("default", "rename = \"s\"");
        assert!(error(&source).starts_with("Report: cannot describe `#[serde(rename"));
    }

    #[test]
    fn struct_outside_the_report_is_refused() {
        let source = SOURCE.replace("<Second>", "<u64>");
        assert!(error(&source).ends_with("leads to the struct Second"));
    }

    #[test]
    fn real_report_has_tables_from_both_sources() {
        let text = markdown().unwrap();

        assert!(text.contains("\n### `results.series[]`\n"));
        assert!(text.contains("\n### `results.ack_latency_us`\n"));
        assert!(text.contains("\n### `costs.threads[]`\n"));
    }
}
