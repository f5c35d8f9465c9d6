//! The parts of the manifests for `--identity`: identity rules and single sign-on.

use std::path::Path;

use toml::{Table, Value};

use crate::failure::Failure;

/// Where a pod has the keys of its ConfigMaps and Secrets.
const MOUNT: &str = "/etc/quorate/";
const KEYS_FILE: &str = "gateway.jwt.keys_file";
/// Optional, because the rules may need only the CAs that are mounted anyway.
const SOURCE: &str = r#"              # The files that identity rules and single sign-on name.
              - configMap: {name: "@NAME@-identity", optional: true}
"#;

/// What the file adds to the manifests. It is empty without the option.
#[derive(Debug, Default)]
pub(super) struct IdentityParts {
    /// The section `[gateway.jwt]`, as keys and values.
    pub(super) settings: Vec<(String, String)>,
    /// The rules, indented for the ConfigMap.
    pub(super) rules: String,
    /// A source of the pods' volume, with the placeholders of the template.
    pub(super) source: &'static str,
}

impl IdentityParts {
    /// Takes the file apart. Its rules are checked later, with the whole configuration.
    pub(super) fn read(file: &Path) -> Result<Self, Failure> {
        let text = quorate_pem::read_text_file(file)
            .map_err(|error| Failure::file("read", file, &error))?;
        let refused = |problem: &str| {
            Failure::usage(format!("--identity {}: {problem}", file.display())).with_help(
                "write only [[identity]] rules and the section [gateway.jwt] into it; --set takes other settings",
            )
        };
        // The whole error would quote the file, which may be a private key by mistake.
        let mut table = text
            .parse::<Table>()
            .map_err(|error| refused(error.message()))?;
        let Some(Value::Array(rules)) = table.remove("identity") else {
            return Err(refused("it has no [[identity]] rule"));
        };
        let mut parts = Self {
            source: SOURCE,
            ..Self::default()
        };
        for (key, value) in flattened("", &table) {
            match value.as_str().filter(|_| key.starts_with("gateway.jwt.")) {
                Some(value) => parts.settings.push((key, value.to_owned())),
                None => return Err(refused(&format!("`{key}` is no text of [gateway.jwt]"))),
            }
        }
        for rule in rules.iter().filter_map(Value::as_table) {
            parts.rules.push_str("\n\n    [[identity]]");
            for (key, value) in rule {
                let line = format!("{key} = {value}");
                if breaks_yaml(&line) {
                    return Err(refused(&format!(
                        "`{key}` has a line break or a control character"
                    )));
                }
                if let Some(path) = value.as_str().filter(|_| key == "ca_file") {
                    check_mounted(key, path)?;
                }
                parts.rules.push_str(&format!("\n    {line}"));
            }
        }
        Ok(parts)
    }
}

/// The values of a table and of the tables in it, by their paths.
fn flattened<'a>(prefix: &str, table: &'a Table) -> Vec<(String, &'a Value)> {
    let of_entry = |(key, value): (&String, &'a Value)| match value {
        Value::Table(inner) => flattened(&format!("{prefix}{key}."), inner),
        _ => vec![(format!("{prefix}{key}"), value)],
    };
    table.iter().flat_map(of_entry).collect()
}

/// YAML treats some of these characters as line breaks, and rejects the others.
pub(super) fn breaks_yaml(text: &str) -> bool {
    text.contains(|c: char| c.is_control() || (c.is_whitespace() && c != ' '))
}

/// Refuses a file of identity rules or of single sign-on that no pod can have.
pub(super) fn check_mounted(key: &str, path: &str) -> Result<(), Failure> {
    if path.starts_with(MOUNT) || !["ca_file", KEYS_FILE].contains(&key) {
        return Ok(());
    }
    Err(
        Failure::usage(format!("the pods have no file {path}, which `{key}` names")).with_help(
            format!("write {MOUNT}FILE, and make FILE a key of the ConfigMap NAME-identity"),
        ),
    )
}
