//! Options in environment variables: `QUORATE_CLIENT__SERVERS` sets `client.servers`.

use std::ffi::OsString;
use std::{env, fmt};

use crate::config::identity_text::is_secret_option;
use crate::config::keys::all_keys;
use crate::contexts;
use crate::contexts::Contexts;
use crate::error::{Error, Result};

/// Set by `quorate dev -- COMMAND` to the name of its context. It sets the options of that context
/// as variables too, for applications that do not read contexts.
const DEVELOPMENT: &str = "QUORATE_DEV_CONTEXT";

/// An option that an environment variable sets.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Variable {
    /// The name of the variable, such as `QUORATE_CLIENT__SERVERS`.
    pub name: String,
    /// The name of the option, such as `client.servers`.
    pub option: String,
    /// The value.
    pub value: String,
}

impl fmt::Debug for Variable {
    /// Omits the text of a key or certificate, also if it was given for a path.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Variable");
        shown
            .field("name", &self.name)
            .field("option", &self.option);
        if is_secret_option(&self.option) || quorate_pem::is_content(self.value.as_ref()) {
            shown.finish_non_exhaustive()
        } else {
            shown.field("value", &self.value).finish()
        }
    }
}

/// Returns the option that an environment variable sets: `client.servers` for
/// `QUORATE_CLIENT__SERVERS`. None if the variable sets no option of the client.
#[must_use]
pub fn option_of_variable(variable: &str) -> Option<String> {
    let (section, key) = variable.strip_prefix("QUORATE_")?.split_once("__")?;
    let section = section.to_ascii_lowercase();
    let ours = all_keys().any(|(known, _)| known == section);
    ours.then(|| format!("{section}.{}", key.to_ascii_lowercase()))
}

/// Returns the options in the environment of this process. `context` is the context that the caller
/// was asked to use, if any: variables that `quorate dev` has set for another context are omitted
/// then.
///
/// # Errors
/// The value of a variable that sets an option is not UTF-8. Other variables may have any value.
pub fn environment_options(context: Option<&str>) -> Result<Vec<Variable>> {
    let mut found = options(env::vars_os())?;
    let replaced = replaced(context);
    found.retain(|set| {
        !replaced
            .iter()
            .any(|(key, value)| (key, value) == (&set.option, &set.value))
    });
    Ok(found)
}

fn options(variables: impl Iterator<Item = (OsString, OsString)>) -> Result<Vec<Variable>> {
    let mut found = Vec::new();
    for (name, value) in variables {
        let Ok(name) = name.into_string() else {
            continue;
        };
        let Some(option) = option_of_variable(&name) else {
            continue;
        };
        let value = value.into_string().map_err(|_| {
            Error::invalid(format!("the value of {name} is not UTF-8"))
                .with_help("set it to UTF-8 text, or unset it")
        })?;
        found.push(Variable {
            name,
            option,
            value,
        });
    }
    // The order of the environment is arbitrary. In this one, `key_pem` replaces `key_file`.
    found.sort_by(|one, other| one.option.cmp(&other.option));
    Ok(found)
}

/// The options that `quorate dev` has set in the environment for its context, if another context is
/// in use.
fn replaced(context: Option<&str>) -> Vec<(String, String)> {
    let Some(development) = env::var_os(DEVELOPMENT) else {
        return Vec::new();
    };
    let development = development.to_string_lossy();
    let used = context
        .map(str::to_owned)
        .or_else(contexts::named_by_environment);
    if used.is_none_or(|used| used == development) {
        return Vec::new();
    }
    // If the context does not exist any more, there is nothing to compare with, and the variables
    // are used.
    let contexts = Contexts::load();
    contexts
        .and_then(|contexts| contexts.options(&development))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    fn not_unicode() -> OsString {
        std::os::unix::ffi::OsStringExt::from_vec(b"caf\xe9".to_vec())
    }

    #[cfg(windows)]
    fn not_unicode() -> OsString {
        std::os::windows::ffi::OsStringExt::from_wide(&[0xd800])
    }

    #[test]
    fn variable_of_another_program_may_have_any_bytes() {
        let variables = [
            ("LANG".into(), not_unicode()),
            (not_unicode(), "x".into()),
            ("QUORATE_NODE__ID".into(), not_unicode()),
            ("QUORATE_CLIENT__SERVERS".into(), "a:1".into()),
        ];
        let options = options(variables.into_iter()).unwrap();
        let found: Vec<_> = options
            .iter()
            .map(|set| (&*set.option, &*set.value))
            .collect();
        assert_eq!(found, [("client.servers", "a:1")]);
    }

    #[test]
    fn text_of_a_key_comes_after_its_file_and_is_not_shown() {
        let variables = [
            ("QUORATE_CLIENT__KEY_PEM".into(), "MIGH".into()),
            ("QUORATE_CLIENT__KEY_FILE".into(), "key.pem".into()),
        ];
        let options = options(variables.into_iter()).unwrap();
        assert_eq!(options[1].value, "MIGH");
        let shown = format!("{options:?}");
        assert!(shown.contains("key.pem") && !shown.contains("MIGH"));
    }

    #[test]
    fn error_names_a_client_variable_that_is_not_utf_8() {
        let variables = [("QUORATE_CLIENT__KEY_FILE".into(), not_unicode())];
        let error = options(variables.into_iter()).unwrap_err();
        assert!(
            error.to_string().contains("QUORATE_CLIENT__KEY_FILE"),
            "{error}"
        );
    }
}
