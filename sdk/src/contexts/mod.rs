//! Contexts: named sets of options, in a file that the `quorate` command writes.
//!
//! Invariant: this module only reads the file, and its errors contain no value of it.

mod known_cluster;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fmt, io};

// Unlike `toml::Table`, these need no serde, which would lengthen the first build of every
// application.
use toml::de::{DeTable, DeValue};

use crate::error::{Error, Result};
use crate::runtime::platform::CONFIG_HOME;

pub use known_cluster::KnownCluster;

/// The environment variable that names the context to use instead of the selected one.
const VARIABLE: &str = "QUORATE_CONTEXT";
/// Options of this section are for HTTP clients.
const GATEWAY: &str = "gateway.";

/// `section.key` and its value as text. `None`: a value of a type that no option has.
type ContextSettings = Vec<(String, Option<String>)>;

/// The contexts of this user. `quorate dev` writes and selects one, `quorate ctx` lists and selects
/// them.
///
/// [`Client::connect`](crate::Client::connect) and
/// [`Client::from_context`](crate::Client::from_context) use them.
#[derive(Clone)]
pub struct Contexts {
    file: PathBuf,
    text: String,
    current: Option<String>,
    all: BTreeMap<String, ContextSettings>,
}

impl fmt::Debug for Contexts {
    /// Omits the settings, which may have a token or a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Contexts")
            .field("file", &self.file)
            .field("current", &self.current)
            .field("names", &self.names())
            .finish_non_exhaustive()
    }
}

impl Contexts {
    /// Reads `$XDG_CONFIG_HOME/quorate/contexts.toml`, by default below `~/.config`, or below
    /// `%APPDATA%` on Windows. If the file does not exist, there are no contexts.
    ///
    /// # Errors
    /// Neither directory is known, the file cannot be read, or it is not TOML.
    pub fn load() -> Result<Self> {
        let file = default_file().ok_or_else(|| {
            let (home, _) = CONFIG_HOME;
            Error::invalid(format!(
                "there is no directory for contexts: neither XDG_CONFIG_HOME nor {home} names one"
            ))
        })?;
        let text = match quorate_pem::read_text_file(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => {
                let message = format!("cannot read the contexts in {}: {error}", file.display());
                let help = match error.kind() {
                    io::ErrorKind::InvalidData => {
                        "save the file as UTF-8; `>` in PowerShell writes UTF-16"
                    }
                    io::ErrorKind::FileTooLarge => "move the file away: it holds something else",
                    _ => "check the path and its permissions",
                };
                return Err(Error::invalid(message).with_help(help));
            }
        };
        Self::parse(file, &text)
    }

    /// Parses the text of a contexts file. `file` is its path, for errors.
    ///
    /// # Errors
    /// The text is not TOML. The message has the path and the line.
    pub fn parse(file: impl Into<PathBuf>, text: &str) -> Result<Self> {
        let file = file.into();
        let table = DeTable::parse(text).map_err(|error| {
            let start = error.span().map_or(0, |span| span.start);
            let before = text.bytes().take(start);
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            // The parser's full message quotes the line, and a context may contain a token.
            let shown = file.display();
            let what = error.message();
            Error::invalid(format!(
                "{shown} is not a contexts file: line {line}: {what}"
            ))
            .with_help("correct that line, or remove the file: `quorate dev` writes a new one")
        })?;
        let value = |key: &str| table.get_ref().get(key).map(|value| value.get_ref());
        let all = value("contexts")
            .into_iter()
            .flat_map(entries)
            .filter(|(_, context)| context.is_table())
            .map(|(name, context)| (name.to_owned(), settings(context)));
        let current = value("current").and_then(DeValue::as_str);
        Ok(Self {
            file,
            text: text.to_owned(),
            current: current.map(str::to_owned),
            all: all.collect(),
        })
    }

    /// The path of the file.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// The text of the file.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The name of the context that is selected in the file.
    #[must_use]
    pub fn current(&self) -> Option<&str> {
        self.current.as_deref()
    }

    /// The names of all contexts, sorted.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        self.all.keys().map(String::as_str).collect()
    }

    /// The name of the context in use: `name` if given, otherwise that of `QUORATE_CONTEXT`,
    /// otherwise the selected one.
    #[must_use]
    pub fn chosen(&self, name: Option<&str>) -> Option<String> {
        let name = name.map(str::to_owned).or_else(named_by_environment);
        name.or_else(|| self.current().map(str::to_owned))
    }

    /// Returns all settings of a context: `section.key`, and the value as text.
    ///
    /// # Errors
    /// There is no such context, or a value is neither text, number, boolean nor list.
    pub fn settings(&self, name: &str) -> Result<Vec<(String, String)>> {
        let settings = self.all.get(name).ok_or_else(|| self.unknown(name))?;
        let checked = settings.iter().map(|(setting, value)| {
            let value = value.clone().ok_or_else(|| {
                let file = self.file.display();
                Error::invalid(format!(
                    "`{setting}` of context `{name}` in {file} is neither text, number nor list"
                ))
            })?;
            Ok((setting.clone(), value))
        });
        checked.collect()
    }

    /// Returns the client options of a context, for
    /// [`ClientBuilder::set`](crate::ClientBuilder::set).
    ///
    /// # Errors
    /// Like [`settings`](Self::settings).
    pub fn options(&self, name: &str) -> Result<Vec<(String, String)>> {
        let mut options = self.settings(name)?;
        options.retain(|(key, _)| !key.starts_with(GATEWAY));
        Ok(options)
    }

    /// The file with what the `quorate` command has learned about the cluster of a context.
    #[doc(hidden)]
    #[must_use]
    pub fn known_file(&self, name: &str) -> PathBuf {
        let name = format!("known/{}.toml", name.replace(['/', '\\'], "_"));
        self.file.with_file_name(name)
    }

    /// The content of that file. It counts only for the servers and the CA with which it was
    /// learned.
    #[doc(hidden)]
    #[must_use]
    pub fn known(&self, name: &str) -> KnownCluster {
        let settings = self.all.get(name).into_iter().flatten();
        let keys = ["client.servers", "client.tunnel", "client.ca_file"];
        let decisive = settings.filter(|(key, _)| keys.contains(&key.as_str()));
        let mut values: Vec<_> = decisive.filter_map(|(_, value)| value.as_deref()).collect();
        values.sort_unstable();
        KnownCluster::read(&self.known_file(name), &values.join(" "))
    }

    fn unknown(&self, name: &str) -> Error {
        let shown = name.escape_default();
        let file = self.file.display();
        let error = Error::invalid(format!("there is no context `{shown}` in {file}"));
        match self.names().as_slice() {
            [] => error.with_help("`quorate dev` starts a cluster and writes its context"),
            names => error.with_help(format!("known contexts: {}", names.join(", "))),
        }
    }
}

/// A context in use.
pub(crate) struct Chosen {
    /// Its name and file, as errors name it.
    pub(crate) origin: String,
    pub(crate) options: Vec<(String, String)>,
    pub(crate) known: KnownCluster,
}

/// The options of this context, or of the one in use. None if there is no context.
pub(crate) fn chosen(name: Option<&str>) -> Result<Option<Chosen>> {
    if name.is_none() && named_by_environment().is_none() && default_file().is_none() {
        return Ok(None);
    }
    let contexts = Contexts::load()?;
    let Some(name) = contexts.chosen(name) else {
        return Ok(None);
    };
    Ok(Some(Chosen {
        options: contexts.options(&name)?,
        known: contexts.known(&name),
        origin: format!("context `{name}` in {}", contexts.file.display()),
    }))
}

/// The context that `QUORATE_CONTEXT` names.
pub(crate) fn named_by_environment() -> Option<String> {
    // A name that is not UTF-8 matches no context, and the error shows it.
    let name = env::var_os(VARIABLE)?.to_string_lossy().into_owned();
    (!name.is_empty()).then_some(name)
}

fn default_file() -> Option<PathBuf> {
    let absolute = |name| {
        let path = env::var_os(name).map(PathBuf::from);
        path.filter(|path| path.is_absolute())
    };
    let (home, below) = CONFIG_HOME;
    let config = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute(home)?.join(below)))?;
    Some(config.join("quorate").join("contexts.toml"))
}

/// The keys and values of a table. Other values have none.
fn entries<'a>(table: &'a DeValue<'a>) -> impl Iterator<Item = (&'a str, &'a DeValue<'a>)> {
    let entries = table.as_table().into_iter().flatten();
    entries.map(|(key, value)| (key.get_ref().as_ref(), value.get_ref()))
}

fn settings(context: &DeValue<'_>) -> ContextSettings {
    let mut settings = Vec::new();
    for (section, keys) in entries(context) {
        for (key, value) in entries(keys) {
            settings.push((format!("{section}.{key}"), text(value)));
        }
    }
    settings
}

fn text(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => {
            let number = i64::from_str_radix(number.as_str(), number.radix());
            number.ok().map(|number| number.to_string())
        }
        DeValue::Boolean(flag) => Some(flag.to_string()),
        DeValue::Array(items) => {
            let items: Option<Vec<_>> = items.iter().map(|item| text(item.get_ref())).collect();
            items.map(|items| items.join(","))
        }
        DeValue::Float(_) | DeValue::Datetime(_) | DeValue::Table(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "current = 'dev'\n\
        [contexts.dev.client]\nservers = ['a:1', 'b:2']\nconnect_timeout_ms = 5\n\
        [contexts.dev.gateway]\nurl = 'https://x'\n\
        [contexts.odd.client]\nservers = 1.5\n";

    fn contexts(text: &str) -> Result<Contexts> {
        Contexts::parse("/home/contexts.toml", text)
    }

    #[test]
    fn context_contains_client_options() {
        let contexts = contexts(FILE).unwrap();
        assert_eq!(contexts.current(), Some("dev"));
        assert_eq!(contexts.names(), ["dev", "odd"]);
        let mut options = contexts.options("dev").unwrap();
        options.sort();
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let expected = [
            pair("client.connect_timeout_ms", "5"),
            pair("client.servers", "a:1,b:2"),
        ];
        assert_eq!(options, expected);
        assert_eq!(contexts.settings("dev").unwrap().len(), 3);
        assert!(!format!("{contexts:?}").contains("a:1"));
    }

    #[test]
    fn numbers_and_flags_become_the_text_of_options() {
        let file = "[contexts.dev.x]\na = 1_000\nb = 0x10\nc = -3\nd = true\n";
        let settings = contexts(file).unwrap().settings("dev").unwrap();
        let values: Vec<_> = settings.iter().map(|(_, value)| value).collect();
        assert_eq!(values, ["1000", "16", "-3", "true"]);
    }

    #[test]
    fn error_for_an_unknown_context_lists_the_known() {
        let error = contexts(FILE).unwrap().options("prod").unwrap_err();
        assert!(error.to_string().contains("no context `prod`"), "{error}");
        assert!(error.to_string().contains("/home/contexts.toml"), "{error}");
        assert_eq!(error.help(), Some("known contexts: dev, odd"));
        let error = contexts(FILE).unwrap().options("odd").unwrap_err();
        assert!(error.to_string().contains("`client.servers`"), "{error}");
    }

    #[test]
    fn error_names_the_invalid_line_without_its_text() {
        let error = contexts("current = 'a'\ntoken = 'secret\n").unwrap_err();
        assert!(error.to_string().contains("contexts.toml"), "{error}");
        assert!(error.to_string().contains("line 2"), "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}
