//! Links in pages lead to files and headings that exist, and examples agree with their sources.

use std::path::Path;

use serde_json::{Map, Value};

use crate::source;

/// The targets of all links in a page.
fn links(text: &str) -> Vec<&str> {
    let rest = text.split("](").skip(1);
    rest.filter_map(|rest| rest.split(')').next()).collect()
}

/// The name that a link has for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().chars();
    let kept = kept.filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| {
        if c == ' ' {
            '-'
        } else {
            c.to_ascii_lowercase()
        }
    })
    .collect()
}

fn is_broken(page: &Path, link: &str) -> bool {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        file => page.parent().expect("a directory").join(file),
    };
    if heading.is_empty() || target.extension().is_none_or(|kind| kind != "md") {
        return !target.exists();
    }
    let text = std::fs::read_to_string(target).unwrap_or_default();
    let mut headings = text.lines().filter(|line| line.starts_with('#'));
    !headings.any(|line| anchor(line) == heading)
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut broken = Vec::new();
    for page in source::everywhere("md") {
        let path = source::workspace().join(&page.path);
        for link in links(&page.text) {
            // Rust's documentation resolves its own links.
            let elsewhere =
                link.contains("://") || link.starts_with("mailto:") || link.contains("::");
            if !elsewhere && is_broken(&path, link) {
                broken.push(format!("{}: {link}", page.path));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn heading_and_link_have_the_same_form() {
    assert_eq!(
        anchor("## Three machines, one cluster"),
        "three-machines-one-cluster"
    );
    assert_eq!(links("a [b](c.md#d) and [e](f)"), ["c.md#d", "f"]);
}

#[test]
fn index_lists_every_page() {
    let pages = source::everywhere("md");
    let index = pages.iter().find(|page| page.path == "docs/README.md");
    let listed = links(&index.expect("the index").text);
    let below = pages
        .iter()
        .filter_map(|page| page.path.strip_prefix("docs/"));
    let missing: Vec<_> = below
        .filter(|page| *page != "README.md" && !listed.contains(page))
        .collect();
    assert!(missing.is_empty(), "docs/README.md lacks {missing:?}");
}

/// The text without the indentation of its lines.
fn unindented(text: &str) -> String {
    text.lines()
        .map(str::trim_start)
        .collect::<Vec<_>>()
        .join("\n")
}

/// A code block after `<!-- Quoted from PATH -->` is a part of that file.
#[test]
fn quoted_code_is_in_its_file() {
    let mut quotes = 0;
    for page in source::everywhere("md") {
        for marked in page.text.split("\n<!-- Quoted from ").skip(1) {
            let (path, rest) = marked.split_once(" -->").expect("the end of the comment");
            let block = rest.split("```").nth(1).expect("a code block");
            let (_language, code) = block.split_once('\n').expect("a line of code");
            let file = std::fs::read_to_string(source::workspace().join(path)).expect(path);
            assert!(
                unindented(&file).contains(&unindented(code)),
                "{} quotes what {path} does not have:\n{code}",
                page.path
            );
            quotes += 1;
        }
    }
    assert!(quotes > 0, "no page marks a quotation");
}

/// An example after `<!-- Schema: NAME -->` has all required fields of that schema and no unknown
/// ones, and the last column of a table with the title "schema" has only schemas that exist.
#[test]
fn json_of_commands_agrees_with_the_openapi_document() {
    let read = |path| std::fs::read_to_string(source::workspace().join(path)).expect(path);
    let page = read("docs/reference/json-output.md");
    let document: Value = serde_json::from_str(&read("gateway/openapi.json")).unwrap();
    let schemas = &document["components"]["schemas"];

    let tables = page.split(" schema |\n|---|---|---|\n").skip(1);
    let rows = tables.flat_map(|rest| rest.lines().take_while(|line| line.starts_with('|')));
    let names: Vec<_> = rows
        .filter_map(|row| row.strip_suffix("` |")?.rsplit('`').next())
        .collect();
    assert!(!names.is_empty(), "no table has a schema");
    for name in names {
        assert!(schemas[name].is_object(), "there is no schema {name}");
    }

    let examples: Vec<_> = page.split("\n<!-- Schema: ").skip(1).collect();
    assert!(!examples.is_empty(), "no example is marked");
    for marked in examples {
        let (name, rest) = marked.split_once(" -->\n```json").expect("a JSON block");
        let (example, _) = rest.split_once("```").expect("the end of the block");
        let example: Map<String, Value> = serde_json::from_str(example).expect(name);

        for field in example.keys() {
            let known = schemas[name]["properties"].get(field);
            assert!(known.is_some(), "{name} has no field {field}");
        }
        for field in schemas[name]["required"].as_array().expect(name) {
            let field = field.as_str().expect("a name");
            assert!(example.contains_key(field), "{name} needs {field}");
        }
    }
}
