//! The documentation of each future of the Rust client says what dropping it does.

use crate::source;

/// What the documentation of an item says, and whether the item is a function or a builder that is
/// awaited.
fn futures(text: &str) -> Vec<(String, String)> {
    let mut documentation = String::new();
    let mut found = Vec::new();
    for line in text.lines().map(str::trim_start) {
        if let Some(sentence) = line.strip_prefix("///") {
            documentation.push_str(sentence);
        } else if !line.starts_with("#[") {
            let name = |rest: &str| {
                let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
                rest[..end.unwrap_or(rest.len())].to_owned()
            };
            let function = line.strip_prefix("pub async fn ").map(name);
            let builder = line.strip_prefix("pub struct ").map(name);
            let awaited = |name: &String| text.contains(&format!("impl IntoFuture for {name} "));
            let item = function.or_else(|| builder.filter(awaited));
            found.extend(item.map(|item| (item, std::mem::take(&mut documentation))));
            documentation.clear();
        }
    }
    found
}

#[test]
fn documentation_says_what_dropping_a_future_does() {
    let mut silent = Vec::new();
    for file in source::files("sdk/src") {
        for (item, documentation) in futures(&file.text) {
            if !documentation.contains("dropped") {
                silent.push(format!("{}: {item}", file.path));
            }
        }
    }
    assert!(
        silent.is_empty(),
        "say what happens if the future is dropped:\n{}",
        silent.join("\n")
    );
}

#[test]
fn futures_are_functions_and_awaited_builders() {
    let text = "/// Waits. If dropped, ends.\n#[must_use]\npub async fn wait() {}\n/// A.\npub struct Open;\n\
                impl IntoFuture for Open {}\npub struct Other;\n";
    let found = futures(text);
    let names: Vec<_> = found.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["wait", "Open"]);
    assert!(found[0].1.contains("dropped") && !found[1].1.contains("dropped"));
}
