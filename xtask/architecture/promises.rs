//! Each numbered promise has tests, and these exist.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::source;

const PROMISES: &str = "docs/reference/exact-guarantees.md";
const SUMMARY: &str = "docs/guarantees.md";
const TESTS: &str = "tests/GUARANTEES.md";

/// The promises whose rows say that they have no test.
const UNTESTED: [&str; 2] = ["O11", "O9"];

/// Where the named tests are.
const TESTED: [&str; 11] = [
    "broker/src",
    "broker/tests",
    "cli/tests",
    "copy/tests",
    "ffi/tests",
    "gateway/src",
    "gateway/tests",
    "protocol/src",
    "sdk",
    "storage",
    "tests",
];

/// The targets of `cargo test --workspace` that run brokers: the manifest, the name and the
/// directory of each.
type QuickTargets = &'static [(&'static str, &'static str, &'static str)];
const QUICK_WITH_RUST: QuickTargets = &[
    ("broker/Cargo.toml", "broker", "broker/tests/broker"),
    ("cli/Cargo.toml", "failover", "tests/failover"),
];
const QUICK_WITH_C: QuickTargets = &[("ffi/Cargo.toml", "library", "ffi/tests/library")];

#[test]
fn every_promise_has_tests() {
    let (promises, tests) = (page(PROMISES), page(TESTS));
    let (promises, tests) = (rows(&promises), rows(&tests));
    assert!(promises.len() > 100, "hardly any promise: {promises:?}");
    assert_eq!(
        promises.keys().collect::<Vec<_>>(),
        tests.keys().collect::<Vec<_>>(),
        "{PROMISES} and {TESTS} need the same rows"
    );
    let untested = tests.iter().filter(|(_, row)| !row.contains('`'));
    let untested: Vec<_> = untested.map(|(number, _)| *number).collect();
    assert_eq!(untested, UNTESTED, "these rows of {TESTS} name no test");
}

#[test]
fn every_promise_names_the_clients_of_its_tests() {
    let known = [
        "all", "broker", "Rust", "C", "Python", "Node", "command", "HTTP",
    ];

    for (number, row) in rows(&page(PROMISES)) {
        let cell = row.rsplit('|').nth(1).expect("a last cell").trim();
        if UNTESTED.contains(&number) {
            assert_eq!(cell, "no test", "{number}");
        } else {
            let is_known = cell.split(", ").all(|client| known.contains(&client));
            assert!(
                is_known,
                "the last cell of {number} must list some of {known:?}"
            );
        }
    }
}

#[test]
fn every_test_that_a_promise_names_exists() {
    let mut tests = BTreeSet::new();
    for directory in TESTED {
        collect(&source::workspace().join(directory), &mut tests);
    }
    let named = named(&page(TESTS));
    assert!(
        named.len() > 20,
        "the promises name hardly any test: {named:?}"
    );
    let missing: Vec<_> = named.difference(&tests).collect();
    assert!(missing.is_empty(), "no such tests: {missing:?}");
}

#[test]
fn tests_of_promises_are_not_left_to_the_full_run() {
    let script = page(".ci/run");
    let (_, list) = script.split_once("\ntool_tests=(").expect("a list");
    let (list, _) = list.split_once(')').expect("its end");
    let named = named(&page(TESTS));
    for filter in list.split_whitespace() {
        let (module, prefix) = filter.split_once("::").expect("a module");
        let code = module_code(&format!("cli/tests/cli/{module}"));
        assert!(code.contains(&format!("fn {prefix}")), "no test {filter}");
        for name in named.iter().filter(|name| name.starts_with(prefix)) {
            assert!(!code.contains(&format!("fn {name}(")), "CI skips {name}");
        }
    }
}

#[test]
fn every_guarantee_has_a_quick_test_with_rust_and_with_c() {
    let summary = page(SUMMARY);
    let titles = summary.lines().filter_map(|line| line.strip_prefix("**"));
    let titles: Vec<_> = titles.filter_map(|rest| rest.split_once(".**")).collect();
    assert!(titles.len() > 5, "hardly any guarantee: {titles:?}");

    let table = page(TESTS);
    let quick = [QUICK_WITH_RUST, QUICK_WITH_C].map(tests_of);
    for (title, _) in titles {
        let start = format!("| {title} | ");
        let row = table.lines().find_map(|line| line.strip_prefix(&start));
        let cells: Vec<_> = row.expect(&start).split(" | ").map(named).collect();

        assert_eq!(cells.len(), quick.len(), "{title}");
        for (named, quick) in cells.iter().zip(&quick) {
            assert!(!named.is_empty(), "{title}: a cell names no test");
            assert!(named.is_subset(quick), "{title}: not quick: {named:?}");
        }
    }
}

#[test]
fn a_name_is_the_last_part_of_a_path_and_a_setting_is_none() {
    let found = named(
        "| `retention_bytes` | `broker a::b::x_is_so`, `no_y_is_lost`, `storage log::tear` |",
    );
    assert_eq!(
        found,
        BTreeSet::from(["no_y_is_lost".to_owned(), "x_is_so".to_owned()])
    );
}

#[test]
fn a_row_of_a_promise_begins_with_its_number() {
    let found = rows("| | promise |\n|---|---|\n| P12 | a |\n| A disk | b |\nP1 | c");
    assert_eq!(found, BTreeMap::from([("P12", "a |")]));
}

/// The code of a module that is a file, or a directory of files.
fn module_code(module: &str) -> String {
    let Ok(files) = std::fs::read_dir(source::workspace().join(module)) else {
        return page(&format!("{module}.rs"));
    };
    let names = files.map(|file| file.expect("a file of the module").file_name());
    names
        .map(|name| page(&format!("{module}/{}", name.display())))
        .collect()
}

fn page(path: &str) -> String {
    std::fs::read_to_string(source::workspace().join(path)).expect("a page of the manual")
}

/// The rest of each table row that begins with the number of a promise, by that number.
fn rows(text: &str) -> BTreeMap<&str, &str> {
    let is_number = |cell: &str| {
        let digits = cell.strip_prefix(|letter: char| letter.is_ascii_uppercase());
        digits.is_some_and(|digits| digits.parse::<u8>().is_ok())
    };
    text.lines()
        .filter_map(|line| line.strip_prefix("| ")?.split_once(" | "))
        .filter(|(first, _)| is_number(first))
        .collect()
}

/// Sentences among the quoted words: settings and modules have fewer parts.
fn named(text: &str) -> BTreeSet<String> {
    let quoted = text.split('`').skip(1).step_by(2);
    let last = quoted.filter_map(|word| word.rsplit([':', ' ']).next());
    last.filter(|name| name.matches('_').count() >= 2)
        .map(str::to_owned)
        .collect()
}

/// The functions of those targets that run without being named.
fn tests_of(targets: QuickTargets) -> BTreeSet<String> {
    let mut tests = BTreeSet::new();
    for (manifest, name, directory) in targets {
        let manifest: toml::Table = page(manifest).parse().expect("TOML");
        let listed = manifest.get("test").and_then(toml::Value::as_array);
        let is_left_out = listed.into_iter().flatten().any(|target| {
            target.get("name") == Some(&(*name).into()) && target.get("test") == Some(&false.into())
        });

        if !is_left_out {
            collect(&source::workspace().join(directory), &mut tests);
        }
    }
    tests
}

fn collect(directory: &Path, tests: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(directory).expect("a directory of the workspace") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect(&path, tests);
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            let text = std::fs::read_to_string(&path).expect("a source file");
            let functions = text
                .split("fn ")
                .skip(1)
                .filter_map(|rest| rest.split('(').next());
            tests.extend(functions.map(str::to_owned));
        }
    }
}
