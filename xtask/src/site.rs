//! `cargo xtask docs`: the manual as a site.
//!
//! mdBook gets a copy of the pages in the layout of the repository, so that their relative links
//! hold. The sidebar comes from the index. A source file or directory that a page links to becomes
//! a page too, because a browser would download most of them instead of showing them.
//!
//! Two pages end with a reference that the repository does not keep, because it would repeat the
//! source: the help of every command, and the fields of a benchmark report.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::task::Result;
use crate::{report_fields, task};

/// The programs that build the site.
pub(crate) const TOOLS: [&str; 2] = ["mdbook", "mdbook-mermaid"];
/// The list of all pages.
const INDEX: &str = "docs/README.md";
const COMMANDS: &str = "docs/reference/commands.md";
const BENCH_REPORT: &str = "docs/reference/bench-report.md";
const IMAGES: [&str; 3] = [".png", ".svg", ".webp"];

/// Builds the site, and returns its directory.
pub(crate) fn build() -> Result<PathBuf> {
    if let Some(tool) = TOOLS.iter().find(|tool| !task::is_installed(tool)) {
        return Err(format!(
            "{tool} is missing. `PATH=$(.ci/tools):$PATH` installs it with micromamba; \
             or run `cargo install --locked mdbook mdbook-mermaid`"
        )
        .into());
    }

    let arguments = "run --locked --bin quorate -- manual";
    build_with(&task::output(&mut task::command("cargo", arguments))?)
}

/// Builds the site with this text at the end of the page on commands.
fn build_with(command_help: &str) -> Result<PathBuf> {
    let book = task::target_dir().join("site-source");
    if book.exists() {
        fs::remove_dir_all(&book)?;
    }

    let pages = book.join("src");
    let reached = copy_linked(task::root(), &pages)?;
    append(&pages.join(COMMANDS), command_help)?;
    append(&pages.join(BENCH_REPORT), &report_fields::markdown()?)?;

    let index = fs::read_to_string(task::root().join(INDEX))?;
    write(
        &pages.join("SUMMARY.md"),
        summary(task::root(), &index, &reached)?,
    )?;

    // This command unpacks Mermaid beside a book.toml, which it also edits.
    write(&book.join("book.toml"), "")?;
    task::run(
        task::command("mdbook-mermaid", "install")
            .arg(&book)
            .env("RUST_LOG", "warn"),
    )?;
    fs::rename(book.join("mermaid.min.js"), pages.join("mermaid.min.js"))?;

    let theme = task::root().join("xtask/site");
    let mut settings = fs::read_to_string(theme.join("book.toml"))?;
    for path in reached.iter().filter(|path| !is_searched(path)) {
        let page = page_of(task::root(), path);
        settings += &format!("\"{page}\" = {{ enable = false }}\n");
    }
    write(&book.join("book.toml"), settings)?;
    for file in ["site.css", "site.js"] {
        fs::copy(theme.join(file), book.join(file))?;
    }
    write(
        &book.join("theme/favicon.svg"),
        fs::read(task::root().join("gateway/dashboard/icon.svg"))?,
    )?;
    task::run(
        task::command("mdbook", "build")
            .arg(&book)
            .env("MDBOOK_LOG", "warn"),
    )?;
    Ok(task::target_dir().join("site"))
}

/// Builds the site, and checks the links and anchors of its HTML. Other sites are not asked.
///
/// The help of the commands is left out, because it would take a further build of `quorate`. No
/// page can link into it: such a link would be broken in the repository.
pub(crate) fn check() -> Result {
    let arguments = "--offline --include-fragments --no-ignore --hidden --no-progress";
    task::run(task::command("lychee", arguments).arg(build_with("")?))
}

/// Whether the search covers this file. Source code would hide the pages that explain it.
fn is_searched(path: &str) -> bool {
    path.ends_with(".md") || path.starts_with("docs/") && !path.ends_with(".json")
}

fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result {
    fs::create_dir_all(path.parent().ok_or("a file has a directory")?)?;
    Ok(fs::write(path, contents)?)
}

fn append(page: &Path, text: &str) -> Result {
    let start = fs::read_to_string(page).map_err(|error| format!("{}: {error}", page.display()))?;
    write(page, start + text)
}

/// Copies everything that links lead to from the README and the index. Returns the paths that have
/// got a page.
fn copy_linked(root: &Path, to: &Path) -> Result<BTreeSet<String>> {
    let mut waiting = vec!["README.md".to_owned(), INDEX.to_owned()];
    let mut reached = BTreeSet::new();
    while let Some(path) = waiting.pop() {
        if !reached.insert(path.clone()) {
            continue;
        }
        let (source, page) = (root.join(&path), page_of(root, &path));
        let text = if source.is_dir() {
            listing(&path, &source)?
        } else if path == page {
            fs::read_to_string(&source)?
        } else {
            let text = fs::read_to_string(&source).map_err(|error| format!("{path}: {error}"))?;
            write(&to.join(&path), &text)?;
            write(&to.join(&page), source_page(&path, &text))?;
            continue;
        };
        let text = replace_links(&text, |link| {
            let target = resolve(&page, link).filter(|target| root.join(target).exists());
            let target = target.ok_or_else(|| format!("{page}: {link} does not exist"))?;
            if IMAGES.iter().any(|kind| target.ends_with(kind)) {
                write(&to.join(&target), fs::read(root.join(&target))?)?;
                return Ok(link.to_owned());
            }
            let suffix = suffix(root, &target);
            waiting.push(target);
            Ok(format!("{}{suffix}", link.trim_end_matches('/')))
        })?;
        write(&to.join(&page), text)?;
    }
    Ok(reached)
}

/// What turns the path of a file or directory into that of its page.
fn suffix(root: &Path, path: &str) -> &'static str {
    if root.join(path).is_dir() {
        "/index.md"
    } else if path.ends_with(".md") {
        ""
    } else {
        ".md"
    }
}

fn page_of(root: &Path, path: &str) -> String {
    format!("{path}{}", suffix(root, path))
}

/// The target of a relative link, from the root; `None` if it is outside the repository.
fn resolve(page: &str, link: &str) -> Option<String> {
    let mut parts: Vec<_> = page.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// Replaces the path of each link to another file of the repository. Code stays as it is.
fn replace_links(text: &str, mut replace: impl FnMut(&str) -> Result<String>) -> Result<String> {
    let mut replaced = String::new();
    let mut in_block = false;
    for line in text.split_inclusive('\n') {
        in_block ^= line.trim_start().starts_with("```");
        let mut rest = line;
        let mut in_code = false;
        while let Some((before, after)) = rest.split_once("](").filter(|_| !in_block) {
            in_code ^= before.matches('`').count() % 2 == 1;
            let (path, after) = after.split_at(after.find([')', '#']).unwrap_or(0));
            replaced += before;
            replaced += "](";
            // A colon belongs to an address or to a link of rustdoc.
            if in_code || path.is_empty() || path.contains(':') {
                replaced += path;
            } else {
                replaced += &replace(path)?;
            }
            rest = after;
        }
        replaced += rest;
    }
    Ok(replaced)
}

fn source_page(path: &str, text: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    let language = match name.rsplit_once('.') {
        Some((_, "h")) => "c",
        Some((_, "mjs")) => "js",
        Some((_, extension)) => extension,
        None => "text",
    };
    // The fence is longer than those that the file's comments may have.
    format!(
        "# `{path}`\n\n<a href=\"{name}\" download>Download this file</a>\n\n\
         `````{language}\n{}\n`````\n",
        text.trim_end()
    )
}

fn listing(path: &str, directory: &Path) -> Result<String> {
    let mut lines = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().is_file() && !name.starts_with('.') {
            lines.insert(format!("* [`{name}`]({name})\n"));
        }
    }
    Ok(format!(
        "# Files in `{path}`\n\n{}",
        String::from_iter(lines)
    ))
}

/// The sidebar. In the index, `##` begins a part, `###` a group, and a list item names a page.
fn summary(root: &Path, index: &str, reached: &BTreeSet<String>) -> Result<String> {
    let mut summary = format!("[Quorate](README.md)\n[All pages]({INDEX})\n");
    let mut listed = BTreeSet::from(["README.md".to_owned(), INDEX.to_owned()]);
    let mut indent = "";
    for line in index.lines() {
        if let Some(part) = line.strip_prefix("## ") {
            summary += &format!("\n# {part}\n\n");
            indent = "";
        } else if let Some(group) = line.strip_prefix("### ") {
            summary += &format!("- [{group}]()\n");
            indent = "  ";
        } else if let Some((title, rest)) = line
            .strip_prefix("* [")
            .and_then(|item| item.split_once("]("))
        {
            let link = rest.split([')', '#']).next().unwrap_or(rest);
            let path =
                resolve(INDEX, link).ok_or_else(|| format!("{INDEX}: {link} does not exist"))?;
            let page = page_of(root, &path);
            if listed.insert(path) {
                summary += &format!("{indent}- [{title}]({page})\n");
            }
        }
    }
    summary += "\n# From the repository\n\n- [Examples and other files]()\n";
    for path in reached.difference(&listed) {
        summary += &format!("  - [`{path}`]({})\n", page_of(root, path));
    }
    Ok(summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_to_other_files_are_replaced() {
        let kept = "[a](#b) [c](https://d) `e[0](f)`\n```c\ng[0](h);\n```\n";
        let text = format!("{kept}[`i`](j.rs) and [k](../l.md#m)\n");
        let replaced = replace_links(&text, |link| Ok(link.to_uppercase())).unwrap();
        assert_eq!(replaced, format!("{kept}[`i`](J.RS) and [k](../L.MD#m)\n"));
    }

    #[test]
    fn link_cannot_leave_the_repository() {
        assert_eq!(resolve("docs/a.md", "../b/./c/").unwrap(), "b/c");
        assert_eq!(resolve("docs/a.md", "../../b"), None);
    }

    #[test]
    fn sidebar_has_the_index_and_then_other_linked_files() {
        let index = "# Title\n[text](x.md)\n## Part\n* [A](a.md): text\n### Group\n\
                     * [B](b.toml)\n* [Again](a.md#c)\n";
        let reached = ["docs/a.md", "docs/b.toml", "xtask/src"].map(String::from);
        let expected = "[Quorate](README.md)\n[All pages](docs/README.md)\n\n\
                        # Part\n\n- [A](docs/a.md)\n- [Group]()\n  - [B](docs/b.toml.md)\n\n\
                        # From the repository\n\n- [Examples and other files]()\n  \
                        - [`xtask/src`](xtask/src/index.md)\n";
        assert_eq!(
            summary(task::root(), index, &reached.into()).unwrap(),
            expected
        );
    }
}
