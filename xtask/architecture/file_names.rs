//! Files are named after what they contain.

use crate::source;

/// Names that end in a digit by right.
const NUMBERED: [&str; 2] = ["rfc3339", "lz4"];
const DRAWERS: [&str; 7] = [
    "utils", "util", "helpers", "helper", "common", "misc", "manager",
];

fn is_a_drawer(path: &str) -> bool {
    path.trim_end_matches(".rs").split('/').any(|part| {
        DRAWERS.contains(&part)
            || part.ends_with(|c: char| c.is_ascii_digit()) && !NUMBERED.contains(&part)
    })
}

fn all() -> impl Iterator<Item = source::Source> {
    source::CRATES
        .into_iter()
        .flat_map(|directory| source::files(&format!("{directory}/src")))
}

#[test]
fn files_have_names_that_say_what_is_in_them() {
    let drawers: Vec<_> = all()
        .map(|file| file.path)
        .filter(|path| is_a_drawer(path))
        .collect();
    assert!(drawers.is_empty(), "{drawers:?}");
}

#[test]
fn a_drawer_is_found() {
    assert!(is_a_drawer("sdk/src/utils.rs"));
    assert!(is_a_drawer("broker/src/session/session2.rs"));
    assert!(!is_a_drawer("broker/src/session/hello/negotiation.rs"));
}
