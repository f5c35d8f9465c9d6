//! The commented example configuration, generated from the table of keys.

use crate::config::key::{Form, KEYS, Key, KeyDefault, sections};
use crate::config::peers::FIELDS;
use crate::config::reload::LIVE_KEYS;
use crate::config::value::Unit;

const INTRODUCTION: &str = "\
# Configuration of a Quorate broker. Lines without a leading # are required. So are the
# advertised addresses, unless the listeners have an address that others can reach.
# Default < this file < environment (QUORATE_SECTION__KEY) < --set section.key=value.
# The name of a key has the unit of its number. Text may have another unit: \"5s\", \"1MiB\".
# Relative paths begin at the broker's working directory.
";

const PEERS: &str = "
# The brokers of a new cluster, with this one: the same entries on each of them. Without entries,
# this broker is the whole cluster. A broker with an empty data directory (--init) asks all of them, and
# joins their cluster if they have one. Afterwards only their addresses count: they are tried if a broker
# does not answer at the address that the cluster knows. Maximum: 64 entries.
#[[peers]]
";

const IDENTITY: &str = r#"
# Rules that map the names in certificates and JWTs to principals. The first rule that applies decides.
# Without rules, a certificate must have the URI spiffe://CLUSTER/ROLE/NAME. Use the same rules on every
# broker. Changes need no restart, only a reload. Maximum: 256 rules.
#[[identity]]
# Where the name is. One of: uri, dns, cn, email, jwt:CLAIM, quorate.
#from = "cn"
# The whole name. A placeholder matches one label or path segment, and none of / @ : ? # *.
#match = "{name}.ops.example.org"
# ROLE/NAME, with placeholders of `match` in the name. The role is client, admin, gateway or broker.
#principal = "admin/{name}"
# The rule applies only to chains that also verify against these CAs. Required for admin and broker.
#ca_file = "/etc/quorate/ops-ca.pem"

# A rule for the URI spiffe://CLUSTER/ROLE/NAME has no `match` and no `principal`.
#[[identity]]
#from = "quorate"
# Default: all of client, gateway, admin, broker and join. The last three require ca_file.
#roles = ["client"]

# A rule for JWTs has `require` instead of `ca_file`.
#[[identity]]
#from = "jwt:email"
#match = "{name}@example.org"
#principal = "admin/{name}"
# The rule applies only to tokens in which each of these claims has or lists this value. Required for admin.
# A dot leads into a nested claim, as in realm_access.roles. The claims scope and scp are lists of words.
#require = { groups = "platform" }
"#;

/// The text of `docs/reference/quorate.toml`.
#[must_use]
pub fn example_toml() -> String {
    let mut text = INTRODUCTION.to_owned();
    for section in sections() {
        text.push_str(&format!("\n[{section}]\n"));
        for key in KEYS.iter().filter(|key| key.section == section) {
            describe(key, &mut text);
        }
    }
    text.push_str(PEERS);
    for (name, _, example, meaning) in FIELDS {
        text.push_str(&format!("# {meaning}\n#{name} = {example}\n"));
    }
    text + IDENTITY
}

/// Adds the comment and the line of one key.
fn describe(key: &Key, text: &mut String) {
    let (default, line) = match key.default {
        KeyDefault::Required(example) => ("required".to_owned(), (false, example)),
        KeyDefault::Value(value) => (value.to_owned(), (true, value)),
        KeyDefault::Derived(rule, example) => (rule.to_owned(), (true, example)),
    };
    text.push_str(&format!("# {}\n# Default: {default}.", key.meaning));
    if LIVE_KEYS.contains(&key.path().as_str()) {
        text.push_str(" Changes need no restart, only a reload.");
    }
    match key.form {
        Form::Number { unit, min, max } => {
            let shown = |bound: u64| unquoted(unit, bound);
            text.push_str(&format!(
                " Minimum: {}. Maximum: {}.",
                shown(min),
                shown(max)
            ));
        }
        Form::CountOrAuto(max) => text.push_str(&format!(" Minimum: 1. Maximum: {max}.")),
        Form::Word(words) => text.push_str(&format!(" One of: {}.", words.join(", "))),
        _ => {}
    }
    let (commented, value) = line;
    let mark = if commented { "#" } else { "" };
    let value = match key.form {
        Form::Number { .. } | Form::CountOrAuto(_)
            if value.bytes().all(|byte| byte.is_ascii_digit()) =>
        {
            value.to_owned()
        }
        Form::Number { .. } => format!("\"{value}\""),
        _ => key.toml_example(value),
    };
    text.push_str(&format!("\n{mark}{} = {value}\n", key.name));
}

/// A bound of a key's range, without quotation marks.
pub(super) fn unquoted(unit: Unit, bound: u64) -> String {
    let printed = unit.print(bound * unit.factor()).to_string();
    printed.trim_matches('"').to_owned()
}
