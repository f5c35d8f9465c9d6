//! Reads source files for the other tests: without comments, contents of strings, and tests.

use std::path::{Path, PathBuf};

use crate::build_directory::is_build_directory;

/// The directories whose code ships.
pub(crate) const CRATES: [&str; 15] = [
    "protocol",
    "internal/pem",
    "internal/net",
    "storage",
    "broker",
    "sdk",
    "ffi",
    "internal/json",
    "certs",
    "internal/checker",
    "bench",
    "gateway",
    "copy",
    "cli",
    "sdk/testing",
];

pub(crate) struct Source {
    /// Relative to the workspace, with forward slashes.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Source {
    /// Production code only: comments stripped, cut at the tests.
    pub(crate) fn production(&self) -> String {
        production(&self.text)
    }

    /// Production code in which every imported item has its whole path, so that a search finds it.
    pub(crate) fn with_whole_paths(&self) -> String {
        let code = self.production();
        let statements = code.split_inclusive(';').map(|statement| {
            let mut starts = statement.rmatch_indices("use ").map(|(at, _)| at);
            let is_word = |at: &usize| !statement[..*at].ends_with(|c: char| !c.is_whitespace());
            let Some(at) = starts.find(is_word) else {
                return statement.to_owned();
            };
            let paths = whole_paths(statement[at + 4..].trim_end_matches(';'));
            format!("{}use {};", &statement[..at], paths.join("; use "))
        });
        statements.collect()
    }
}

/// `a::{b, c::{d, e}}` as `a::b`, `a::c::d` and `a::c::e`.
fn whole_paths(tree: &str) -> Vec<String> {
    let Some((prefix, list)) = tree.trim().split_once('{') else {
        return vec![tree.trim().to_owned()];
    };
    let mut depth = 0;
    let branches = list.strip_suffix('}').unwrap_or(list).split(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    });
    let paths = branches
        .flat_map(whole_paths)
        .filter(|path| !path.is_empty());
    paths.map(|path| format!("{prefix}{path}")).collect()
}

#[test]
fn lists_of_imports_are_expanded() {
    let source = Source {
        path: String::new(),
        text: "pub use std::{\n fs,\n net::{self, UdpSocket},\n};\nfn f() { refuse (1); }"
            .to_owned(),
    };
    let expected =
        "pub use std::fs; use std::net::self; use std::net::UdpSocket;\nfn f() { refuse (1); }";
    assert_eq!(source.with_whole_paths(), expected);
}

pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("a workspace")
        .to_path_buf()
}

/// All `.rs` files below `directory` of the workspace but those of `tests` directories, in a fixed
/// order.
pub(crate) fn files(directory: &str) -> Vec<Source> {
    let mut found = Vec::new();
    let is_rust = |path: &Path| has_extension(path, "rs");
    collect(
        &workspace().join(directory),
        &is_rust,
        &["tests"],
        &mut found,
    );
    sources(found)
}

/// All files of a kind in the whole workspace, tests too, but not what was built or comes from
/// others.
pub(crate) fn everywhere(extension: &str) -> Vec<Source> {
    let mut found = Vec::new();
    let without = ["vendor", "node_modules", ".git"];
    collect(
        &workspace(),
        &|path| has_extension(path, extension),
        &without,
        &mut found,
    );
    sources(found)
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension()
        .is_some_and(|extension| extension == wanted)
}

fn sources(mut found: Vec<PathBuf>) -> Vec<Source> {
    let root = workspace();
    found.sort();
    found
        .into_iter()
        .map(|path| Source {
            text: std::fs::read_to_string(&path).expect("a readable source file"),
            path: path
                .strip_prefix(&root)
                .expect("inside")
                .to_string_lossy()
                .replace('\\', "/"),
        })
        .collect()
}

fn collect(
    directory: &Path,
    wanted: &dyn Fn(&Path) -> bool,
    without: &[&str],
    found: &mut Vec<PathBuf>,
) {
    let Ok(entries) = std::fs::read_dir(directory) else {
        return;
    };
    for entry in entries {
        let path = entry.expect("a directory entry").path();
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        if path.is_dir() {
            if !without.contains(&name) && !is_build_directory(&path) {
                collect(&path, wanted, without, found);
            }
        } else if wanted(&path) {
            found.push(path);
        }
    }
}

#[test]
fn only_build_directories_are_left_out() {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("tree-{}", std::process::id()));
    let sources = ["Cargo.toml", "src/lib.rs", "src/target/mod.rs"];
    let built = ["target/out.rs", "cache/CACHEDIR.TAG", "cache/out.rs"];
    for file in sources.into_iter().chain(built) {
        let path = root.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }
    let mut found = Vec::new();
    collect(&root, &|_| true, &[], &mut found);
    found.sort();
    std::fs::remove_dir_all(&root).unwrap();
    assert_eq!(found, sources.map(|file| root.join(file)));
}

/// Strips comments, blanks string contents, cuts at `#[cfg(test)]`.
pub(crate) fn production(text: &str) -> String {
    let code = strip(text);
    match code.find("#[cfg(test)]") {
        Some(at) => code[..at].to_owned(),
        None => code,
    }
}

fn strip(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let skipped = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            block_comment(rest)
        } else if c == '"' {
            out.push_str("\"\"");
            string(rest)
        } else if let Some(length) = raw_string(rest) {
            out.push_str("\"\"");
            length
        } else if let Some(length) = char_literal(rest) {
            out.push_str("' '");
            length
        } else {
            out.push(c);
            c.len_utf8()
        };
        rest = &rest[skipped..];
    }
    out
}

fn block_comment(rest: &str) -> usize {
    let mut depth = 0;
    let mut at = 0;
    while at < rest.len() {
        if rest[at..].starts_with("/*") {
            depth += 1;
            at += 2;
        } else if rest[at..].starts_with("*/") {
            depth -= 1;
            at += 2;
            if depth == 0 {
                return at;
            }
        } else {
            at += rest[at..].chars().next().map_or(1, char::len_utf8);
        }
    }
    rest.len()
}

fn string(rest: &str) -> usize {
    let mut escaped = false;
    for (at, c) in rest.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return at + 1,
            _ => {}
        }
    }
    rest.len()
}

fn raw_string(rest: &str) -> Option<usize> {
    let body = rest.strip_prefix('r')?;
    let hashes = body.len() - body.trim_start_matches('#').len();
    body[hashes..].starts_with('"').then(|| {
        let end = format!("\"{}", "#".repeat(hashes));
        let from = 1 + hashes + 1;
        rest[from..]
            .find(&end)
            .map_or(rest.len(), |at| from + at + end.len())
    })
}

/// A character literal, which may hold a quote; a lifetime is none.
fn char_literal(rest: &str) -> Option<usize> {
    let body = rest.strip_prefix('\'')?;
    let mut chars = body.char_indices();
    let (_, first) = chars.next()?;
    if first == '\\' {
        let end = body.char_indices().skip(2).find(|(_, c)| *c == '\'')?.0;
        return Some(1 + end + 1);
    }
    let (at, second) = chars.next()?;
    (second == '\'').then_some(1 + at + 1)
}

#[test]
fn comments_strings_and_tests_are_not_production_code() {
    let text = "use a; // use quinn\n/* use /* rustls */ */ let s = \"use raft \\\" x\"; let c = '\"'; let l: &'a str;\nr#\"use \"toml\"\"#;\n#[cfg(test)]\nmod tests { use rcgen; }";
    let code = production(text);
    for absent in ["quinn", "rustls", "raft", "toml", "rcgen"] {
        assert!(!code.contains(absent), "{absent} is left in: {code}");
    }
    assert!(code.contains("use a;") && code.contains("&'a str"));
}

#[test]
fn nothing_hides_behind_the_tests() {
    for directory in CRATES {
        for file in files(&format!("{directory}/src")) {
            let code = strip(&file.text);
            let at = code.find("#[cfg(test)]").map(|at| &code[at..]);
            if let Some(tail) = at {
                let after = tail.trim_start_matches("#[cfg(test)]").trim_start();
                assert!(
                    after.starts_with("mod tests") && ends_with_the_module(after),
                    "{}: `#[cfg(test)] mod tests` must be the last item and the only one",
                    file.path
                );
            }
        }
    }
}

fn ends_with_the_module(code: &str) -> bool {
    let mut depth = 0_usize;
    for (at, c) in code.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 1 => return code[at + 1..].trim().is_empty(),
            '}' => depth = depth.saturating_sub(1),
            ';' if depth == 0 => return code[at + 1..].trim().is_empty(),
            _ => {}
        }
    }
    false
}
