//! The settings of a tunnel in a directory that `quorate join` wrote.
//!
//! They are not in `cluster.toml`, which every version rewrites and others may read.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::{fs, io};

use toml::{Table, Value};

use crate::client::known_cluster;
use crate::failure::Failure;

/// The settings of a tunnel.
pub(crate) const TUNNEL_KEYS: [&str; 3] = ["client.tunnel", "client.transport", "client.proxy"];
const FILE: &str = "tunnel.toml";

/// Replaces the stored settings. Without any, there is no file.
pub(crate) fn write(
    directory: &Path,
    settings: impl Iterator<Item = (String, String)>,
) -> Result<(), Failure> {
    let path = directory.join(FILE);
    let failed = |error| Failure::file("write", &path, &error);
    known_cluster::forget(&path).map_err(failed)?;
    let table: Table = settings
        .map(|(key, value)| (key, Value::String(value)))
        .collect();
    if table.is_empty() {
        return Ok(());
    }
    // `client.proxy` may have a password.
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(&path).map_err(failed)?;
    write!(file, "{table}").map_err(failed)?;
    file.sync_all().map_err(failed)
}

/// The stored settings, by key.
pub(super) fn read(directory: &Path) -> Result<BTreeMap<String, String>, Failure> {
    let path = directory.join(FILE);
    let text = match quorate_pem::read_text_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| Failure::file("read", &path, &error))?,
    };
    match toml::from_str::<BTreeMap<String, String>>(&text) {
        Ok(all) if all.keys().all(|key| TUNNEL_KEYS.contains(&key.as_str())) => Ok(all),
        // The parser's message would quote the password.
        _ => {
            let message = format!("{} does not have the settings of a tunnel", path.display());
            let help = r#"remove it, or write lines such as "client.tunnel" = "host:4750""#;
            Err(Failure::usage(message).with_help(help))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn password_is_private_and_not_shown() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, path) = (directory.path(), directory.path().join(FILE));
        let settings = BTreeMap::from([("client.proxy".to_owned(), "me:secret@a".to_owned())]);
        write(directory, settings.clone().into_iter()).unwrap();
        assert_eq!(read(directory).unwrap(), settings);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o077, 0);
        fs::write(&path, "'client.proxy' = 'me:secret@a").unwrap();
        let failure = read(directory).unwrap_err().to_string();
        assert!(failure.contains(FILE) && !failure.contains("secret"));
        write(directory, std::iter::empty()).unwrap();
        assert!(!path.exists());
    }
}
