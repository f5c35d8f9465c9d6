//! Checks that the committed header matches the source, is documented, and compiles without
//! warnings.

use std::path::{Path, PathBuf};

use crate::compilers::{C_STANDARDS, CPP_STANDARDS, Language, compilers};
use crate::support;

/// The source files, in the order of the header.
const SOURCES: &[&str] = &[
    "abi.rs",
    "status.rs",
    "failure.rs",
    "boundary.rs",
    "log.rs",
    "warning.rs",
    "settings.rs",
    "client.rs",
    "call.rs",
    "completions.rs",
    "events.rs",
    "health.rs",
    "stats.rs",
    "producer.rs",
    "caller.rs",
    "fork.rs",
    "exit.rs",
    "message_id.rs",
    "atomic_batch.rs",
    "spool.rs",
    "consumer.rs",
    "group.rs",
    "batch.rs",
    "answers.rs",
    "notices.rs",
    "table.rs",
    "requester.rs",
    "admin.rs",
    "group_admin.rs",
    "group_jobs.rs",
    "group_moves.rs",
    "group_parked.rs",
    "strings.rs",
];

pub(crate) fn path() -> PathBuf {
    support::workspace().join("include/quorate.h")
}

fn generated() -> String {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
    let config = cbindgen::Config::from_file(directory.join("cbindgen.toml")).unwrap();
    let mut builder = cbindgen::Builder::new().with_config(config);
    for source in SOURCES {
        builder = builder.with_src(directory.join("src").join(source));
    }
    let mut header = Vec::new();
    builder.generate().unwrap().write(&mut header);
    let header = String::from_utf8(header).unwrap();
    let mut text = String::new();
    let mut lines = header.lines().peekable();
    while let Some(line) = lines.next() {
        let line = match line.trim_start() {
            "* # Safety" => line.replace("# Safety", "Preconditions:"),
            "/**" => one_line_comment(line, &mut lines).unwrap_or_else(|| line.to_owned()),
            _ => code_in_hex(line).unwrap_or_else(|| line.to_owned()),
        };
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Joins a comment with a single line of text into one line.
fn one_line_comment<'a>(
    opening: &str,
    rest: &mut std::iter::Peekable<impl Iterator<Item = &'a str> + Clone>,
) -> Option<String> {
    let mut ahead = rest.clone();
    let sentence = ahead.next()?.trim_start().strip_prefix("* ")?;
    let closes = ahead.next()?.trim_start() == "*/";
    let comment = format!("{opening} {sentence} */");
    if !closes || comment.len() > 100 {
        return None;
    }
    *rest = ahead;
    Some(comment)
}

/// Writes status codes in hexadecimal, as in `QRT-0201`.
fn code_in_hex(line: &str) -> Option<String> {
    let (name, value) = line.strip_prefix("#define QUORATE_E_")?.split_once(" -")?;
    let code: u16 = value.parse().ok()?;
    Some(format!("#define QUORATE_E_{name} (-0x{code:04X})"))
}

#[quorate_tests::test]
fn header_is_fresh() {
    let header = generated();
    if std::env::var_os("QUORATE_GENERATE").is_some() {
        std::fs::write(path(), &header).unwrap();
    }
    let committed = std::fs::read_to_string(path()).unwrap_or_default();
    assert!(
        header == committed,
        "include/quorate.h is stale: run cargo xtask generate header"
    );
}

#[quorate_tests::test]
fn every_function_documents_threads_and_blocking() {
    let header = std::fs::read_to_string(path()).unwrap();
    let mut functions = 0;
    for (comment, name) in declarations(&header) {
        functions += 1;
        let comment = comment.split_whitespace().collect::<Vec<_>>().join(" ");
        let comment = comment.replace("* ", "");
        assert!(comment.len() > 40, "{name} is not documented");
        let waits = ["block", "Waits", "waits", "Reads a file"];
        assert!(
            waits.iter().any(|word| comment.contains(word)),
            "{name} does not say whether it blocks: {comment}"
        );
        assert!(
            comment.contains("thread"),
            "{name} does not say which threads may call it: {comment}"
        );
    }
    assert!(functions > 30, "{functions}");
}

#[quorate_tests::test]
fn every_function_is_fuzzed() {
    let header = std::fs::read_to_string(path()).unwrap();
    let directory = support::workspace().join("tests/fuzz/src/calls");
    let files = std::fs::read_dir(directory).unwrap();
    let calls = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
    let calls: String = calls.collect();
    for (_, name) in declarations(&header) {
        assert!(calls.contains(&format!("{name}(")), "{name}");
    }
}

/// Each function with the comment before it.
pub(crate) fn declarations(header: &str) -> Vec<(&str, &str)> {
    let documented = header.split("/**").skip(1);
    let documented = documented.filter_map(|part| part.split_once("*/"));
    let functions = documented.filter_map(|(comment, code)| {
        let (before, _) = code.split_once('(')?;
        let name = before.rsplit([' ', '*', '\n']).next()?;
        name.starts_with("quorate_").then_some((comment, name))
    });
    functions.collect()
}

#[quorate_tests::test]
fn header_compiles_without_warnings_in_every_standard() {
    let dir = support::scratch();
    let source = "#include \"quorate.h\"\n\
        int main(void) { quorate_message_t m = QUORATE_MESSAGE_INIT; return m.flags != 0; }\n";
    let mut checked = 0;
    for compiler in compilers() {
        let (standards, name) = match compiler.language {
            Language::C => (C_STANDARDS.as_slice(), "header.c"),
            Language::Cpp => (CPP_STANDARDS.as_slice(), "header.cpp"),
        };
        let file = dir.path().join(name);
        std::fs::write(&file, source).unwrap();
        for standard in standards {
            compiler.check(&file, standard);
            checked += 1;
        }
    }
    assert!(checked >= C_STANDARDS.len());
}
