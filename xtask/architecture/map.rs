//! ARCHITECTURE.md is true: it names each crate and module, and the files it names exist.

use crate::source;

fn map() -> String {
    std::fs::read_to_string(source::workspace().join("ARCHITECTURE.md")).expect("ARCHITECTURE.md")
}

/// Directories directly below `directory` that hold Rust code.
fn modules(directory: &str) -> Vec<String> {
    let mut found: Vec<_> = source::files(directory)
        .iter()
        .filter_map(|file| {
            file.path
                .strip_prefix(&format!("{directory}/"))?
                .split_once('/')
        })
        .map(|(module, _)| module.to_owned())
        .collect();
    found.dedup();
    found
}

#[test]
fn source_file_starts_with_its_purpose() {
    let silent: Vec<_> = source::CRATES
        .iter()
        .flat_map(|directory| source::files(&format!("{directory}/src")))
        .filter(|file| !file.text.starts_with("//! "))
        .map(|file| file.path)
        .collect();
    assert!(silent.is_empty(), "no `//! ` on the first line: {silent:?}");
}

#[test]
fn architecture_page_names_every_crate_and_module() {
    let map = map();
    let present = source::CRATES
        .iter()
        .filter(|directory| source::workspace().join(directory).exists());
    for directory in present {
        assert!(
            map.contains(&format!("`{directory}/`")),
            "ARCHITECTURE.md does not name `{directory}/`"
        );
        for module in modules(&format!("{directory}/src")) {
            assert!(
                map.contains(&format!("`{module}`")),
                "ARCHITECTURE.md does not name `{module}` of {directory}"
            );
        }
    }
}

/// Words in backticks that are paths.
fn paths(page: &str) -> Vec<&str> {
    let quoted = page.split('`').skip(1).step_by(2);
    quoted
        .filter(|word| word.contains('/') && !word.contains([' ', ':', '(', '*']))
        .collect()
}

#[test]
fn paths_in_pages_exist() {
    let pages = [
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "tests/README.md",
        // Their headers list the files that a job and a batch pass through.
        "broker/src/consumer_groups/mod.rs",
        "broker/src/replication/mod.rs",
    ];
    let mut missing = Vec::new();
    for page in pages {
        let text = std::fs::read_to_string(source::workspace().join(page)).expect(page);
        let known = |path: &&str| {
            let below = ["", "broker/src", "broker/src/replication"];
            let mut places = below
                .map(|root| source::workspace().join(root).join(path))
                .into_iter();
            !places.any(|place| place.exists())
        };
        missing.extend(
            paths(&text)
                .into_iter()
                .filter(known)
                .map(|path| format!("{page}: {path}")),
        );
    }
    assert!(missing.is_empty(), "no such files:\n{}", missing.join("\n"));
}

#[test]
fn path_is_told_from_other_code() {
    assert_eq!(
        paths("`a/b.rs` and `x` or `cargo run a/b`, `a::b/c`"),
        ["a/b.rs"]
    );
}

/// The messages of a table, from its first column.
fn messages(page: &str) -> Vec<&str> {
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.filter_map(|row| row.split('`').next()).collect()
}

#[test]
fn listed_log_messages_are_logged() {
    let page = source::workspace().join("docs/reference/log-messages.md");
    let page = std::fs::read_to_string(page).expect("docs/reference/log-messages.md");
    let source: String = source::CRATES
        .iter()
        .flat_map(|directory| source::files(&format!("{directory}/src")))
        .map(|file| join_lines(&file.text))
        .collect();
    let messages = messages(&page);
    assert!(messages.len() > 20, "{messages:?}");
    let gone: Vec<_> = messages
        .iter()
        .filter(|message| !source.contains(&format!("\"{message}")))
        .collect();
    assert!(gone.is_empty(), "no log message begins like {gone:#?}");
}

/// Joins strings that continue on the next line.
fn join_lines(text: &str) -> String {
    let mut parts = text.split("\\\n");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |joined, part| joined + part.trim_start())
}
