//! Each public item that is documented as cancel-safe has a row.

use std::fs;
use std::path::Path;

use crate::observe::report;
use crate::rows::ROWS;

fn identifier(text: &str) -> &str {
    let mut parts = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    parts.next().unwrap()
}

/// The public items of a file whose documentation has the promise, methods as `Type::method`.
fn cancel_safe_items(code: &str) -> Vec<String> {
    let (mut items, mut owner, mut comment) = (Vec::new(), "", String::new());
    let mut in_attribute = false;
    for line in code.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            comment.push_str(&text.to_lowercase().replace('-', " "));
            continue;
        }
        if in_attribute || line.starts_with("#[") {
            in_attribute = !line.ends_with(']');
            continue;
        }
        if identifier(line) == "impl" {
            owner = identifier(line.trim_end_matches(" {").rsplit(' ').next().unwrap());
        }
        let promises = std::mem::take(&mut comment).replace("not cancel safe", "");
        if line.starts_with("pub ") && promises.contains("cancel safe") {
            items.push(match line.split_once("fn ") {
                Some((_, rest)) => format!("{owner}::{}", identifier(rest)),
                None => identifier(line.split(' ').nth(2).unwrap()).to_owned(),
            });
        }
    }
    items
}

fn items_below(path: &Path) -> Vec<String> {
    if path.is_file() {
        return cancel_safe_items(&fs::read_to_string(path).unwrap());
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|entry| items_below(&entry.unwrap().path()))
        .collect()
}

#[test]
fn every_cancel_safe_call_has_a_row() {
    let mut items = items_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    assert!(items.len() > 10, "hardly any promise: {items:?}");
    items.retain(|item| !ROWS.iter().any(|row| row.call == item.as_str()));
    report(&items);
}

#[test]
fn promise_is_found_only_on_public_items() {
    let code = "impl<T> One<T> {\n/// Cancel-safe.\n#[expect(\nlint\n)]\npub async fn a() {}\n\
                /// Not\n/// cancel-safe.\npub fn b() {}\n/// Cancel-safe.\npub(crate) fn c() {}\n\
                pub fn d() {}\n}\n/// It is cancel safe.\npub struct Two;";
    assert_eq!(cancel_safe_items(code), ["One::a", "Two"]);
}
