//! The README's two commands share one build, and what only tests need stays out of the packages.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::process::Command;

use serde_json::Value;

use crate::source;

const FIRST_COMMAND: &str = "build --bin quorate";
const TEST_COMMAND: &str = "test --workspace";

/// The features that `tests/Cargo.toml` names for the sake of one build.
const FEATURES_OF_TESTS: [(&str, &str); 4] = [
    ("quorate", "opentelemetry_0_33"),
    ("quorate_json", "schema"),
    ("rustls", "ring"),
    ("tokio", "test-util"),
];

/// One run of the compiler or of a build script.
#[derive(Debug)]
struct Unit {
    name: String,
    /// The package, the target, and whether it is compiled as a test.
    source: [Value; 3],
    features: BTreeSet<String>,
    /// Differs if Cargo compiles the crate again, because it or a dependency has other settings.
    identity: u64,
    dependencies: Vec<u64>,
}

/// What Cargo would compile for a command.
fn plan(command: &str) -> Vec<Unit> {
    let output = Command::new(env!("CARGO"))
        .args(command.split(' '))
        .args(["--locked", "--unit-graph", "-Zunstable-options"])
        // Cargo prints its plan only as an unstable feature. Nothing is compiled.
        .env("RUSTC_BOOTSTRAP", "1")
        .current_dir(source::workspace())
        .output()
        .expect("Cargo");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo {command}: {errors}");

    let graph: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let units = list(field(&graph, "units"));
    let mut known = vec![None; units.len()];
    let unit = |(index, unit): (usize, &Value)| Unit {
        name: text(field(field(unit, "target"), "name")),
        source: ["pkg_id", "target", "mode"].map(|name| field(unit, name).clone()),
        features: list(field(unit, "features")).iter().map(text).collect(),
        identity: identity(units, index, &mut known),
        dependencies: dependency_identities(units, unit, &mut known),
    };
    units.iter().enumerate().map(unit).collect()
}

fn identity(units: &[Value], index: usize, known: &mut [Option<u64>]) -> u64 {
    if let Some(Some(identity)) = known.get(index) {
        return *identity;
    }
    let unit = units.get(index).expect("a unit");

    let mut profile = field(unit, "profile").as_object().expect("a table").clone();
    profile.remove("name");
    let mut hasher = DefaultHasher::new();
    profile.hash(&mut hasher);
    for name in ["pkg_id", "target", "features", "mode", "platform"] {
        field(unit, name).hash(&mut hasher);
    }
    dependency_identities(units, unit, known).hash(&mut hasher);

    let entry = known.get_mut(index).expect("a unit");
    *entry.insert(hasher.finish())
}

fn dependency_identities(units: &[Value], unit: &Value, known: &mut [Option<u64>]) -> Vec<u64> {
    let index = |dependency| serde_json::from_value(field(dependency, "index").clone());
    let indices = list(field(unit, "dependencies")).iter().map(index);

    let mut identities: Vec<_> = indices
        .map(|index| identity(units, index.expect("an index"), known))
        .collect();
    identities.sort_unstable();
    identities
}

fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    object.get(name).expect(name)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// The crates of the first command that `command` compiles in another form, each with the features
/// that differ. Leaves out those that differ only in a dependency.
fn compiled_again(command: &str) -> Vec<String> {
    let first = plan(FIRST_COMMAND);
    let compiled: BTreeSet<_> = first.iter().map(|unit| unit.identity).collect();
    let earlier = |unit: &Unit| first.iter().find(|earlier| earlier.source == unit.source);

    let mut again = plan(command);
    again.retain(|unit| earlier(unit).is_some() && !compiled.contains(&unit.identity));
    let repeated: BTreeSet<_> = again.iter().map(|unit| unit.identity).collect();
    again.retain(|unit| !unit.dependencies.iter().any(|one| repeated.contains(one)));

    let describe = |unit: &Unit| {
        let before = &earlier(unit).expect("a unit of both commands").features;
        let features = Vec::from_iter(before.symmetric_difference(&unit.features));
        format!("{} {features:?}", unit.name)
    };
    again.iter().map(describe).collect()
}

/// Those of [`FEATURES_OF_TESTS`] that a command turns on.
fn features_of_tests_in(command: &str) -> Vec<(&'static str, &'static str)> {
    let units = plan(command);
    let is_on = |(name, feature): &(&str, &str)| {
        let mut named = units.iter().filter(|unit| unit.name == *name);
        named.any(|unit| unit.features.contains(*feature))
    };
    FEATURES_OF_TESTS.into_iter().filter(is_on).collect()
}

#[test]
fn tests_compile_no_crate_of_the_first_command_again() {
    let again = compiled_again(TEST_COMMAND);

    assert!(
        again.is_empty(),
        "`cargo {TEST_COMMAND}` compiles these crates, and all that use them, a second time: \
         {again:?}. Name the listed features in [dependencies] of tests/Cargo.toml. If there \
         are none, the profile `test` differs from `dev`."
    );
}

#[test]
fn another_feature_or_profile_is_found() {
    let with_feature = compiled_again(&format!("{TEST_COMMAND} --features tokio/full"));
    let profile = "--config profile.test.package.rustls.opt-level=3";
    let with_profile = compiled_again(&format!("{TEST_COMMAND} {profile}"));

    let names_the_feature = |line: &String| line.starts_with("tokio ") && line.contains("full");
    assert!(
        with_feature.iter().any(names_the_feature),
        "{with_feature:?}"
    );
    assert!(!with_profile.is_empty());
}

#[test]
fn packages_have_no_features_of_tests() {
    assert_eq!(features_of_tests_in(FIRST_COMMAND), FEATURES_OF_TESTS);

    for packages in ["-p quorate-cli", "-p quorate-cli -p quorate-ffi"] {
        let command = format!("build --release {packages}");
        assert_eq!(features_of_tests_in(&command), [], "cargo {command}");
    }
}
