//! One name, one thing: types, tests and what they are called.

use std::collections::BTreeMap;

use crate::source;

/// How many files may define a type of the same name.
const OWNERS_MAX: usize = 2;
/// Names that say enough together with their module: `config::Config`, `topic::create::Arguments`.
const MODULE_NAMES: [&str; 7] = [
    "Arguments",
    "Command",
    "Config",
    "Environment",
    "Error",
    "Limits",
    "Settings",
];
const TEST_NAME_MAX: usize = 60;

/// Names of the types that a file defines outside functions and implementations.
fn types(code: &str) -> Vec<String> {
    let kinds = ["struct", "enum", "trait", "type", "union"];
    let starts = code.lines().filter_map(|line| {
        let line = line.strip_prefix("pub").map_or(line, |rest| {
            let rest = rest.trim_start();
            let within = rest
                .starts_with('(')
                .then(|| rest.split_once(')'))
                .flatten();
            within.map_or(rest, |(_, rest)| rest.trim_start())
        });
        let (kind, rest) = line.split_once(' ')?;
        // C names are lower case, and all begin with the library's.
        let ours = rest.starts_with(|c: char| c.is_ascii_uppercase());
        (kinds.contains(&kind) && ours).then_some(rest)
    });
    let names = starts.map(|rest| rest.chars().take_while(|c| c.is_alphanumeric()).collect());
    names.collect()
}

/// Names of the test functions of a file.
fn tests(text: &str) -> Vec<String> {
    let after = text
        .split("#[test]")
        .skip(1)
        .chain(text.split("#[tokio::test").skip(1))
        .chain(text.split("#[quorate_tests::test").skip(1));
    let names = after.filter_map(|rest| rest.split_once("fn ")?.1.split('(').next());
    names.map(str::to_owned).collect()
}

#[test]
fn type_name_has_at_most_two_owners() {
    let mut owners = BTreeMap::<_, Vec<_>>::new();
    for directory in source::CRATES {
        for file in source::files(&format!("{directory}/src")) {
            for name in types(&file.production()) {
                owners.entry(name).or_default().push(file.path.clone());
            }
        }
    }
    let crowded: Vec<_> = owners
        .iter()
        .filter(|(name, files)| files.len() > OWNERS_MAX && !MODULE_NAMES.contains(&name.as_str()))
        .map(|(name, files)| format!("{name}: {}", files.join(", ")))
        .collect();
    assert!(
        crowded.is_empty(),
        "types with the same name:\n{}",
        crowded.join("\n")
    );
}

#[test]
fn test_name_is_short() {
    let files = source::everywhere("rs");
    let long: Vec<_> = files
        .iter()
        .flat_map(|file| tests(&file.text).into_iter().map(|name| (&file.path, name)))
        .filter(|(_, name)| name.len() > TEST_NAME_MAX)
        .collect();
    assert!(
        long.is_empty(),
        "over {TEST_NAME_MAX} characters: {long:#?}"
    );
}

#[test]
fn names_are_found_in_code() {
    let code = "pub(crate) struct One<T>;\npub enum Two {\n    type Three = u8;\n}\ntype Four = ();\nfn five() {}";
    assert_eq!(types(code), ["One", "Two", "Four"]);
    let text = "#[test]\n#[should_panic]\nfn a_is_b() {}\n#[tokio::test(start_paused = true)]\nasync fn c_is_d() {}";
    assert_eq!(tests(text), ["a_is_b", "c_is_d"]);
}
