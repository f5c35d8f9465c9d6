//! Links in pages lead to files and headings that exist.

use std::path::Path;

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
