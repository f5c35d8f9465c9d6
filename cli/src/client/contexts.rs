//! Edits the contexts file. The SDK reads it, so every program uses the same contexts.
//!
//! An edit preserves comments, and entries that this version does not know.

use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use toml::{Table, Value};

use crate::client::known_cluster;
use crate::client::known_cluster::ClusterCache;
use crate::failure::Failure;

const CURRENT: &str = "current";
const CONTEXTS: &str = "contexts";
/// The most symbolic links that Linux follows to one file.
const LINKS_MAX: u8 = 40;

/// The user's contexts.
#[derive(Debug)]
pub(crate) struct Contexts {
    /// The content of the file, with all changes.
    known: quorate::Contexts,
    /// The contexts that were added, replaced or removed. Saving invalidates their cached cluster
    /// metadata.
    changed: Vec<String>,
}

/// A context that was replaced by another one of the same name.
#[derive(Debug)]
pub(crate) struct Replaced(Value);

impl Contexts {
    /// Reads `$XDG_CONFIG_HOME/quorate/contexts.toml`; a missing file has no contexts.
    pub(crate) fn load() -> Result<Self, Failure> {
        Ok(Self::of(quorate::Contexts::load()?))
    }

    /// Reads the contexts in the default place below the home directory of another user.
    pub(crate) fn load_in(home: &Path) -> Result<Self, Failure> {
        let file = home.join(".config/quorate/contexts.toml");
        let text = match quorate_pem::read_text_file(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.map_err(|error| Failure::file("read", &file, &error))?,
        };
        Ok(Self::of(quorate::Contexts::parse(file, &text)?))
    }

    const fn of(known: quorate::Contexts) -> Self {
        let changed = Vec::new();
        Self { known, changed }
    }

    /// The cached cluster id and brokers of a context.
    pub(crate) fn known_cluster(&self, name: &str) -> ClusterCache {
        ClusterCache::of_context(&self.known, name)
    }

    /// Deletes the cached cluster id and brokers of a context. Returns whether there were any.
    pub(crate) fn forget(&self, name: &str) -> Result<bool, Failure> {
        let file = self.known.known_file(name);
        known_cluster::forget(&file).map_err(|error| Failure::file("remove", &file, &error))
    }

    /// The context to use: `name`, else the one in `QUORATE_CONTEXT`, else the selected one.
    pub(crate) fn chosen(&self, name: Option<&str>) -> Option<String> {
        self.known.chosen(name)
    }

    /// The directory of the file with the contexts.
    pub(crate) fn directory(&self) -> &Path {
        self.known.file().parent().unwrap_or_else(|| Path::new("."))
    }

    /// The selected context.
    pub(crate) fn current(&self) -> Option<&str> {
        self.known.current()
    }

    /// The names of all contexts, sorted.
    pub(crate) fn names(&self) -> Vec<&str> {
        self.known.names()
    }

    /// The settings of a context as pairs of `section.key` and value.
    pub(crate) fn settings(&self, name: &str) -> Result<Vec<(String, String)>, Failure> {
        Ok(self.known.settings(name)?)
    }

    /// Adds a context with these settings, given as `section.key` and value. Selects it if no other
    /// one is; returns whether it did.
    pub(crate) fn add(
        &mut self,
        name: &str,
        settings: &[(String, String)],
    ) -> Result<bool, Failure> {
        if self.contains(name) {
            let file = self.known.file().display();
            let message = format!("context `{name}` already exists in {file}");
            return Err(Failure::usage(message).with_help(format!(
                "choose another name, which `join` takes as --context NAME; \
                 or, if you no longer need that context: quorate ctx rm {name}"
            )));
        }
        let mut context = Table::new();
        for (section, key, value) in settings.iter().filter_map(|(setting, value)| {
            let (section, key) = setting.split_once('.')?;
            Some((section, key, value))
        }) {
            let section = context.entry(section).or_insert(Value::Table(Table::new()));
            if let Some(section) = section.as_table_mut() {
                section.insert(key.to_owned(), Value::String(value.clone()));
            }
        }
        let selects = !self.current().is_some_and(|current| self.contains(current));
        self.insert(name, context, selects)?;
        Ok(selects)
    }

    /// Adds or replaces a context with these client and gateway settings. Returns the replaced one.
    pub(crate) fn put(
        &mut self,
        name: &str,
        client: &[(&str, String)],
        gateway: &[(&str, String)],
    ) -> Result<Option<Replaced>, Failure> {
        let sections = [("client", client), ("gateway", gateway)]
            .into_iter()
            .filter(|(_, keys)| !keys.is_empty());
        let context = sections
            .map(|(section, keys)| (section.to_owned(), Value::Table(texts(keys))))
            .collect();
        self.insert(name, context, false)
    }

    fn insert(
        &mut self,
        name: &str,
        context: Table,
        selects: bool,
    ) -> Result<Option<Replaced>, Failure> {
        check_name(name)?;
        self.changed.push(name.to_owned());
        let file = self.known.file().display().to_string();
        self.change(|table| {
            let all = table.entry(CONTEXTS).or_insert(Value::Table(Table::new()));
            let Some(all) = all.as_table_mut() else {
                return Err(Failure::usage(format!(
                    "`contexts` is not a table in {file}"
                )));
            };
            let replaced = all.insert(name.to_owned(), Value::Table(context));
            if selects {
                table.insert(CURRENT.to_owned(), Value::String(name.to_owned()));
            }
            Ok(replaced.map(Replaced))
        })
    }

    /// Restores a context that [`put`](Self::put) replaced, unless its files are gone.
    pub(crate) fn restore(&mut self, name: &str, replaced: Replaced) -> Result<(), Failure> {
        let Replaced(context) = replaced;
        let ca_file = context
            .get("client")
            .and_then(|client| client.get("ca_file"));
        let usable = ca_file
            .and_then(Value::as_str)
            .is_none_or(|path| Path::new(path).exists());
        self.change(|table| {
            let all = table.get_mut(CONTEXTS).and_then(Value::as_table_mut);
            if let (true, Some(all)) = (usable, all) {
                all.insert(name.to_owned(), context);
            }
            Ok(())
        })
    }

    /// Selects a context; returns whether another one was selected before.
    pub(crate) fn select(&mut self, name: &str) -> Result<bool, Failure> {
        self.settings(name)?;
        let changed = self.current() != Some(name);
        self.change(|table| {
            table.insert(CURRENT.to_owned(), Value::String(name.to_owned()));
            Ok(changed)
        })
    }

    /// Removes a context. If it was selected, no context is selected afterwards.
    pub(crate) fn remove(&mut self, name: &str) -> Result<(), Failure> {
        if !self.contains(name) {
            // Fails with the list of contexts.
            self.settings(name)?;
        }
        self.changed.push(name.to_owned());
        let was_current = self.current() == Some(name);
        self.change(|table| {
            let all = table.get_mut(CONTEXTS).and_then(Value::as_table_mut);
            all.and_then(|all| all.remove(name));
            if was_current {
                table.remove(CURRENT);
            }
            Ok(())
        })
    }

    /// Whether a context of this name exists.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names().contains(&name)
    }

    /// Replaces the file atomically. A symbolic link is preserved.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        for name in &self.changed {
            self.forget(name)?;
        }
        let file = destination(self.known.file());
        let temporary = file.with_extension(format!("{}.new", std::process::id()));
        self.write(&temporary)
            .and_then(|()| fs::rename(&temporary, &file))
            .map_err(|error| Failure::file("write", &file, &error))
    }

    fn write(&self, temporary: &Path) -> io::Result<()> {
        if let Some(directory) = temporary.parent() {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory)?;
        }
        let mut options = fs::OpenOptions::new();
        let mut file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(temporary)?;
        file.write_all(self.known.text().as_bytes())
    }

    fn change<T>(
        &mut self,
        change: impl FnOnce(&mut Table) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let text = self.known.text();
        let before = text.parse::<Table>();
        // Cannot fail: the text was parsed when the file was read.
        let before = before.map_err(|error| Failure::usage(error.message().to_owned()))?;
        let mut after = before.clone();
        let result = change(&mut after)?;
        let text = rewritten(text, &before, &after);
        self.known = quorate::Contexts::parse(self.known.file(), &text)?;
        Ok(result)
    }
}

/// The file that a symbolic link leads to. It need not exist yet.
fn destination(named: &Path) -> PathBuf {
    let mut file = named.to_owned();
    for _ in 0..LINKS_MAX {
        match (fs::read_link(&file), file.parent()) {
            (Ok(next), Some(directory)) => file = directory.join(next),
            _ => break,
        }
    }
    file
}

/// Edits only the necessary lines, to preserve comments. A file whose layout does not allow this is
/// rewritten from scratch.
fn rewritten(text: &str, before: &Table, after: &Table) -> String {
    let old = contexts_of(before);
    let new = contexts_of(after);
    let is_same = |name: &str| old.get(name) == new.get(name);
    let mut lines: Vec<&str> = Vec::new();
    let mut is_kept = true;
    // Comments after the last setting of a removed context belong to the next context.
    let mut above = Vec::new();
    // The line of `current`, which must be before all tables, and its former text.
    let mut place = None;
    let mut former = None;
    for line in text.lines() {
        let is_header = line.starts_with('[');
        if is_header {
            place.get_or_insert(lines.len());
            is_kept = context_of(line).is_none_or(is_same);
            if is_kept {
                lines.append(&mut above);
            }
        }
        let is_current = line
            .split('=')
            .next()
            .is_some_and(|key| key.trim() == CURRENT);
        if is_current && place.is_none() {
            place = Some(lines.len());
            former = Some(line);
        } else if is_kept {
            lines.push(line);
        } else if line.is_empty() || line.starts_with('#') {
            above.push(line);
        } else {
            above.clear();
        }
    }
    lines.append(&mut above);
    let place = place.unwrap_or(lines.len());
    let is_selection_same = before.get(CURRENT) == after.get(CURRENT);
    let current = match former.filter(|_| is_selection_same) {
        Some(line) => Some(line.to_owned()),
        None => selection(after, former),
    };
    lines.splice(place..place, current.as_deref());
    let changed: Table = new
        .iter()
        .filter(|(name, _)| !is_same(name))
        .map(|(name, context)| (name.clone(), context.clone()))
        .collect();
    let added = if changed.is_empty() {
        String::new()
    } else {
        Table::from_iter([(CONTEXTS.to_owned(), Value::Table(changed))]).to_string()
    };
    let is_apart = added.is_empty() || lines.last().is_none_or(|last| last.is_empty());
    let gap = if is_apart { "\n" } else { "\n\n" };
    let edited = format!("{}{gap}{added}", lines.join("\n"));
    match edited.parse::<Table>() {
        Ok(found) if found == *after => edited,
        _ => after.to_string(),
    }
}

/// The line that selects the context, with the trailing comment of the previous one.
fn selection(table: &Table, former: Option<&str>) -> Option<String> {
    let name = table.get(CURRENT)?.as_str()?;
    let comment = former.and_then(|line| line.split_once('#'));
    let comment = comment.map(|(_, comment)| format!(" #{comment}"));
    Some(format!(
        "{CURRENT} = \"{name}\"{}",
        comment.unwrap_or_default()
    ))
}

fn contexts_of(table: &Table) -> Table {
    let contexts = table.get(CONTEXTS).and_then(Value::as_table);
    contexts.cloned().unwrap_or_default()
}

/// The context of a table header such as `[contexts.dev.client]` or `[contexts."eu.1".client]`.
fn context_of(header: &str) -> Option<&str> {
    let path = header.strip_prefix("[contexts.")?;
    for quote in ['"', '\''] {
        if let Some(quoted) = path.strip_prefix(quote) {
            return quoted.split(quote).next();
        }
    }
    path.split(['.', ']']).next()
}

/// Checks a context name: it needs no quoting in commands and files.
pub(crate) fn check_name(name: &str) -> Result<(), Failure> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if (1..=128).contains(&name.len()) && name.chars().all(allowed) {
        return Ok(());
    }
    let shown = name.escape_default();
    Err(
        Failure::usage(format!("`{shown}` is not a valid context name"))
            .with_help("use 1 to 128 of A-Z, a-z, 0-9, `.`, `_` and `-`"),
    )
}

fn texts(keys: &[(&str, String)]) -> Table {
    let entry = |(key, value): &(&str, String)| ((*key).to_owned(), Value::String(value.clone()));
    keys.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn contexts(text: &str) -> (tempfile::TempDir, Contexts) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("quorate/contexts.toml");
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        let contexts = read(&path);
        (dir, contexts)
    }

    fn read(path: &Path) -> Contexts {
        let text = fs::read_to_string(path).unwrap_or_default();
        Contexts::of(quorate::Contexts::parse(path, &text).unwrap())
    }

    #[test]
    fn missing_file_is_created_on_save() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/contexts.toml");
        let mut contexts = read(&path);
        assert_eq!((contexts.current(), contexts.names().len()), (None, 0));
        contexts
            .put("dev", &[("servers", "127.0.0.1:4747".to_owned())], &[])
            .unwrap();
        contexts.select("dev").unwrap();
        contexts.save().unwrap();
        let again = read(&path);
        assert_eq!(again.current(), Some("dev"));
        let servers = ("client.servers".to_owned(), "127.0.0.1:4747".to_owned());
        assert_eq!(again.settings("dev").unwrap(), [servers]);
    }

    #[test]
    fn unknown_entries_survive_a_change() {
        let text = "theme = 'dark'\n[contexts.prod.client]\nservers = ['a:1', 'b:2']\n\
                    [contexts.prod.gateway]\nurl = 'https://x'\n";
        let (_dir, mut contexts) = contexts(text);
        contexts
            .put("dev", &[("servers", "c:3".to_owned())], &[])
            .unwrap();
        contexts.save().unwrap();
        let again = read(contexts.known.file());
        assert_eq!(again.names(), ["dev", "prod"]);
        assert!(again.known.text().contains("theme = 'dark'"));
        let settings = again.settings("prod").unwrap();
        assert!(settings.contains(&("client.servers".to_owned(), "a:1,b:2".to_owned())));
        assert!(settings.contains(&("gateway.url".to_owned(), "https://x".to_owned())));
    }

    #[test]
    fn selection_follows_select_and_remove() {
        let (_dir, mut contexts) = contexts("[contexts.a.client]\n[contexts.b.client]\n");
        assert!(contexts.select("a").unwrap());
        assert!(!contexts.select("a").unwrap());
        contexts.remove("b").unwrap();
        assert_eq!(contexts.current(), Some("a"));
        contexts.remove("a").unwrap();
        assert_eq!(contexts.current(), None);
        let help = contexts.select("a").unwrap_err();
        assert!(help.message().contains("no context `a`"));
    }

    #[test]
    fn comments_survive_a_change() {
        let text = "# my clusters\ncurrent = \"a\" # for now\n\n# mine\n[contexts.a.client]\nservers = 'a:1'\n\
                    # theirs\n[contexts.b.client]\nservers = 'b:1'\n";
        let (_dir, mut contexts) = contexts(text);
        contexts.select("b").unwrap();
        let selected = text.replace("\"a\"", "\"b\"");
        assert_eq!(contexts.known.text(), selected);
        let client = [("servers", "c:1".to_owned())];
        assert!(!contexts.add("c", &[]).unwrap());
        assert!(contexts.known.text().starts_with(&selected));
        contexts.put("c", &client, &[]).unwrap();
        contexts.select("c").unwrap();
        contexts.remove("c").unwrap();
        assert_eq!(contexts.current(), None);
        assert_eq!(
            contexts.known.text().trim(),
            text.replace("current = \"a\" # for now\n", "").trim()
        );
        contexts.remove("a").unwrap();
        let text = contexts.known.text();
        assert!(
            text.contains("# my clusters") && text.contains("# theirs"),
            "{text}"
        );
        let dotted = "[contexts.a.client]\n# theirs\n[contexts.\"eu.1\".client]\n";
        let (_dir, mut contexts) = self::contexts(dotted);
        contexts.remove("eu.1").unwrap();
        assert_eq!(
            contexts.known.text().trim(),
            "[contexts.a.client]\n# theirs"
        );
        let unusual = "contexts.a.client.servers = 'a:1'\n";
        let (_dir, mut contexts) = self::contexts(unusual);
        contexts.put("c", &client, &[]).unwrap();
        assert_eq!(contexts.names(), ["a", "c"]);
    }

    #[test]
    fn symbolic_link_stays_one() {
        let (dir, contexts) = contexts("[contexts.a.client]\n");
        let directory = dir.path().join("dotfiles");
        fs::create_dir(&directory).unwrap();
        let named = contexts.known.file();
        // The first link leads to another one, and that to a file that does not exist.
        fs::remove_file(named).unwrap();
        symlink("../dotfiles/link", named).unwrap();
        symlink("contexts.toml", directory.join("link")).unwrap();
        for _ in 0..2 {
            contexts.save().unwrap();
            assert!(named.is_symlink() && directory.join("link").is_symlink());
            assert_eq!(read(&directory.join("contexts.toml")).names(), ["a"]);
        }
    }

    #[test]
    fn added_context_is_selected_only_if_no_other_is() {
        let (_dir, mut contexts) = contexts("current = 'gone'\n");
        let servers = [("client.servers".to_owned(), "a:1".to_owned())];
        assert!(contexts.add("a", &servers).unwrap());
        assert!(!contexts.add("b", &servers).unwrap());
        assert_eq!(
            (contexts.current(), contexts.settings("b").unwrap()),
            (Some("a"), servers.to_vec())
        );
        assert!(contexts.add("b", &servers).is_err());
    }

    #[test]
    fn names_that_need_quotes_are_refused() {
        for name in ["", "a b", "a/b", "a\"", "é"] {
            assert!(check_name(name).is_err(), "accepted {name:?}");
        }
        check_name("prod-eu.1").unwrap();
    }
}
