//! Reads the doc comment of a handler: a summary, optionally a description, and a list of what
//! its types cannot express.
//!
//! ```text
//! * status 200: A response. All but 101 and 304 have the handler's JSON body.
//! * content `text/event-stream`: Another body of these responses.
//! * response header `ETag`: A header of these responses.
//! * request header `If-Match`: A parameter.
//! ```

use std::fs;

const KINDS: [&str; 4] = ["status", "content", "response header", "request header"];

pub(super) struct DocComment {
    pub(super) summary: String,
    pub(super) description: String,
    /// The kind, name and text of each item of the list.
    items: Vec<(&'static str, String, String)>,
}

impl DocComment {
    pub(super) fn of(function: &str) -> Self {
        let (module, name) = function.rsplit_once("::").unwrap();
        let file = module.replace("quorate_gateway", "src").replace("::", "/");
        let source = fs::read_to_string(format!("{}/{file}.rs", env!("CARGO_MANIFEST_DIR")));
        let source = source.unwrap();
        let start = source.find(&format!("async fn {name}(")).unwrap();
        let (above, _) = source[..start].rsplit_once('\n').unwrap();
        let mut lines: Vec<_> = above
            .lines()
            .rev()
            .map_while(|line| line.strip_prefix("///"))
            .map(str::trim)
            .collect();
        lines.reverse();
        let text = lines.join("\n");
        let (prose, list) = text
            .split_once("\n\n* ")
            .unwrap_or_else(|| panic!("the doc comment of {function} lists no status"));
        let (summary, description) = prose.split_once("\n\n").unwrap_or((prose, ""));
        Self {
            summary: unwrapped(summary),
            description: unwrapped(description),
            items: list.split("\n* ").map(item).collect(),
        }
    }

    /// The name and text of the items of one kind.
    pub(super) fn items(&self, wanted: &str) -> impl Iterator<Item = (&str, &str)> {
        let items = self.items.iter().filter(move |(kind, ..)| *kind == wanted);
        items.map(|(_, name, text)| (name.as_str(), text.as_str()))
    }
}

fn item(text: &str) -> (&'static str, String, String) {
    let parsed = KINDS.into_iter().find_map(|kind| {
        let (name, text) = text.strip_prefix(kind)?.split_once(':')?;
        let name = name.trim_matches([' ', '`']).to_owned();
        Some((kind, name, unwrapped(text)))
    });
    parsed.unwrap_or_else(|| panic!("`{text}` begins with none of {KINDS:?}"))
}

/// The text on one line.
pub(super) fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
