//! No field of a log event has the name of a key that every JSON log line has already.

use crate::source;

const KEYS_OF_A_LINE: [&str; 3] = ["timestamp", "level", "target"];
const MACROS: [&str; 5] = ["error!(", "warn!(", "info!(", "debug!(", "trace!("];

/// The names of the fields in the arguments of one event. `code` begins with those arguments.
fn fields(code: &str) -> Vec<&str> {
    let mut depth = 0;
    let mut start = 0;
    let mut names = Vec::new();
    for (at, sign) in code.char_indices() {
        depth += i32::from("([{".contains(sign)) - i32::from(")]}".contains(sign));
        if depth < 0 || (depth == 0 && sign == ',') {
            let argument = &code[start..at];
            let name = argument.split_once('=').map_or(argument, |(name, _)| name);
            names.push(name.trim().trim_start_matches(['%', '?']));
            start = at + 1;
        }
        if depth < 0 {
            break;
        }
    }

    // The arguments of the message follow it.
    names
        .into_iter()
        .take_while(|name| !name.starts_with('"'))
        .collect()
}

fn repeated_keys(code: &str) -> Vec<&str> {
    let events = MACROS.iter().flat_map(|name| code.split(name).skip(1));
    let names = events.flat_map(fields);
    names.filter(|name| KEYS_OF_A_LINE.contains(name)).collect()
}

#[test]
fn log_line_has_each_key_once() {
    let mut found = Vec::new();
    for file in source::CRATES.into_iter().flat_map(source::files) {
        let code = file.production();
        found.extend(
            repeated_keys(&code)
                .iter()
                .map(|key| format!("{}: {key}", file.path)),
        );
    }

    assert!(found.is_empty(), "rename these fields: {found:?}");
}

#[test]
fn every_form_of_a_field_is_found() {
    let code = r#"info!(level, ""); warn!(a = f(b, level), %target, timestamp = 1, "", level);"#;

    assert_eq!(repeated_keys(code), ["target", "timestamp", "level"]);
}
