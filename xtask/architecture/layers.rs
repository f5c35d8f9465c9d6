//! A module of the broker imports from lower layers only.

use crate::source;

/// Modules by layer.
const LAYERS: [(&str, u8); 20] = [
    ("lifecycle", 11),
    ("monitor", 10),
    ("session", 9),
    ("certificates", 8),
    ("consumer_groups", 8),
    ("environment", 8),
    ("salvage", 8),
    ("metadata", 7),
    ("partition", 6),
    ("replication", 5),
    ("peers", 4),
    ("transport", 3),
    ("quotas", 3),
    ("alarms", 1),
    ("audit", 1),
    ("auth", 2),
    ("config", 1),
    ("clock", 1),
    ("metrics", 1),
    ("platform", 0),
];

fn layer(module: &str) -> Option<u8> {
    LAYERS
        .iter()
        .find(|(name, _)| *name == module)
        .map(|(_, layer)| *layer)
}

/// The module of a path such as `broker/src/session/hello/negotiation.rs`.
fn module(path: &str) -> Option<&str> {
    path.strip_prefix("broker/src/")?
        .split_once('/')
        .map(|(module, _)| module)
}

/// What is wrong with this file's imports, one sentence each.
fn breaches(path: &str, code: &str) -> Vec<String> {
    let mut found = Vec::new();
    for hidden in ["crate::{", "super::super", "crate::*"] {
        if code.contains(hidden) {
            found.push(format!("{path}: `{hidden}` hides which module is meant"));
        }
    }
    let Some(here) = module(path) else {
        if path != "broker/src/lib.rs" {
            found.push(format!("{path}: the file belongs to no module"));
        }
        return found;
    };
    let Some(own) = layer(here) else {
        found.push(format!("{path}: module `{here}` has no layer"));
        return found;
    };
    for rest in code.split("crate::").skip(1) {
        let used: String = rest
            .chars()
            .take_while(|c| c.is_alphanumeric() || *c == '_')
            .collect();
        match layer(&used) {
            _ if used == here => {}
            None => found.push(format!("{path}: `crate::{used}` is no module")),
            Some(other) if other >= own => found.push(format!(
                "{path}: `{here}` (layer {own}) must not use `{used}` (layer {other})"
            )),
            Some(_) => {}
        }
    }
    found
}

#[test]
fn module_imports_from_lower_layers_only() {
    let found: Vec<_> = source::files("broker/src")
        .iter()
        .flat_map(|file| breaches(&file.path, &file.with_whole_paths()))
        .collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn upward_and_sideways_imports_are_found() {
    let upward = breaches(
        "broker/src/partition/reads.rs",
        "use crate::session::Session;",
    );
    assert_eq!(upward.len(), 1, "{upward:?}");
    let sideways = breaches("broker/src/config/mod.rs", "use crate::clock::Clock;");
    assert_eq!(sideways.len(), 1, "{sideways:?}");
    let hidden = breaches("broker/src/auth/mod.rs", "use crate::{config, clock};");
    assert!(!hidden.is_empty());
    let homeless = breaches("broker/src/attic/mod.rs", "");
    assert_eq!(homeless.len(), 1, "{homeless:?}");
    assert_eq!(breaches("broker/src/loose.rs", "").len(), 1);
    assert!(breaches("broker/src/session/mod.rs", "use crate::auth::Principal;").is_empty());
}
