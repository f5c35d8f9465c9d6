//! A comment is no wider than code. rustfmt does not check that; for Python, ruff does.

use crate::source;

/// As `max_width` in rustfmt.toml.
const COLUMNS_MAX: usize = 100;
/// Languages with the comments of C. The header `quorate.h` is generated from comments in Rust.
const LIKE_C: [&str; 7] = ["rs", "c", "cpp", "hpp", "ts", "js", "mjs"];
/// What the TypeScript compiler writes.
const COMPILED: [&str; 2] = ["node/build/", "node/dist/"];
const C_MARKERS: [&str; 6] = ["///", "//!", "//", "/**", "/*", "* "];
const SHELL_MARKERS: [&str; 1] = ["# "];

/// The text of a line that holds only a comment.
fn comment<'a>(line: &'a str, markers: &[&str]) -> Option<&'a str> {
    let line = line.trim_start();
    let text = markers.iter().find_map(|marker| line.strip_prefix(marker));
    text.map(str::trim)
}

/// Whether a line break is allowed in this text. A row of a table and a directive have none.
fn can_wrap(text: &str) -> bool {
    let is_one_span = text.starts_with('`')
        && text.trim_end_matches('.').ends_with('`')
        && text.matches('`').count() == 2;
    let is_directive = text.starts_with("shellcheck ") || text.starts_with("eslint-");
    text.contains(' ') && !text.starts_with('|') && !is_one_span && !is_directive
}

/// The numbers of the lines with a comment that is too wide.
fn too_wide(text: &str, markers: &[&str]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut in_code_block = false;
    for (number, line) in (1..).zip(text.lines()) {
        let Some(comment) = comment(line, markers) else {
            in_code_block = false;
            continue;
        };
        in_code_block ^= comment.starts_with("```");
        if line.chars().count() > COLUMNS_MAX && !in_code_block && can_wrap(comment) {
            found.push(number);
        }
    }
    found
}

#[test]
fn comments_fit_the_width_of_code() {
    let like_c = LIKE_C.into_iter().flat_map(source::everywhere);
    let like_c = like_c.filter(|file| !COMPILED.iter().any(|path| file.path.starts_with(path)));
    let like_c = like_c.map(|file| (file, &C_MARKERS[..]));
    let scripts = source::shell_scripts().into_iter();
    let mut found = Vec::new();
    for (file, markers) in like_c.chain(scripts.map(|file| (file, &SHELL_MARKERS[..]))) {
        let lines = too_wide(&file.text, markers).into_iter();
        found.extend(lines.map(|line| format!("{}:{line}", file.path)));
    }
    assert!(
        found.is_empty(),
        "wrap these comments at {COLUMNS_MAX} columns:\n{}",
        found.join("\n")
    );
}

#[test]
fn comment_of_101_columns_is_too_wide() {
    let starts =
        ["    // ", "/// ", "//! ", "/* ", "/** ", " * "].map(|start| (start, &C_MARKERS[..]));
    for (start, markers) in starts.into_iter().chain([("  # ", &SHELL_MARKERS[..])]) {
        let line = |columns: usize| format!("{start}a {}\n", "µ".repeat(columns - start.len() - 2));
        assert_eq!(too_wide(&(line(100) + &line(101)), markers), [2], "{start}");
    }
}

#[test]
fn code_blocks_and_long_words_may_be_wider() {
    let (word, words) = ("a".repeat(101), "a ".repeat(51));
    let text = format!("// {word}\n// `{words}`.\n/// ```\n/// {words}\n/// ```\n/// {words}\n");
    assert_eq!(too_wide(&text, &C_MARKERS), [6]);
}

#[test]
fn scripts_are_found_by_their_first_line() {
    let scripts = source::shell_scripts();
    let has = |path: &str| scripts.iter().any(|script| script.path == path);
    assert!(has(".ci/run") && has("python/test.sh") && !has("LICENSE"));
}
