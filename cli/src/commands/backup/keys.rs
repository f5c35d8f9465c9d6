//! The options `--recipient` and `--identity`, and the files of keys that they name.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use quorate_copy::{AgeIdentity, Error, Store};
use quorate_protocol::internal::shell_word;

use crate::commands::backup::store::usage;
use crate::failure::Failure;
use crate::input::file;

const HEADING: &str = "Encryption";

/// The option of the commands that write a backup.
#[derive(Debug, clap::Args)]
pub(crate) struct Recipients {
    /// Encrypt for this public key of age (age1...), or for those in this file; can be repeated
    #[arg(long, value_name = "KEY|FILE", help_heading = HEADING)]
    recipient: Vec<String>,
}

/// The option of the commands that read a backup.
#[derive(Debug, clap::Args)]
pub(crate) struct Identities {
    /// Decrypt with a private key of age in this file, or - for standard input; can be repeated
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    identity: Vec<PathBuf>,
}

impl Recipients {
    pub(crate) fn apply(&self, store: Store) -> Result<Store, Failure> {
        if self.recipient.is_empty() {
            return Ok(store);
        }
        let mut keys = Vec::new();
        for value in &self.recipient {
            keys.extend(if is_key_text(value) && !Path::new(value).exists() {
                parse("--recipient", value)?
            } else {
                read("--recipient", Path::new(value))?
            });
        }
        store.with_recipients(keys).map_err(|error| usage(&error))
    }
}

impl Identities {
    pub(crate) fn apply(&self, store: Store) -> Result<Store, Failure> {
        Ok(store.with_identities(self.keys()?))
    }

    pub(crate) fn apply_to_all(&self, stores: Vec<Store>) -> Result<Vec<Store>, Failure> {
        let keys = self.keys()?;
        Ok(stores
            .into_iter()
            .map(|store| store.with_identities(keys.clone()))
            .collect())
    }

    fn keys(&self) -> Result<Vec<AgeIdentity>, Failure> {
        let mut keys = Vec::new();
        for path in &self.identity {
            if is_key_text(&path.to_string_lossy()) && !path.exists() {
                return Err(
                    Failure::usage("--identity takes a file, not the text of a key")
                        .with_help("name the file that `age-keygen -o FILE` has written"),
                );
            }
            keys.extend(read("--identity", path)?);
        }
        Ok(keys)
    }

    /// The option as it was given, for a command that a message suggests.
    pub(crate) fn words(&self) -> String {
        let paths = self.identity.iter();
        let words = paths.map(|path| format!(" --identity {}", shell_word(path.display())));
        words.collect::<Vec<_>>().concat()
    }

    /// For a command that needs no key, and checks one that is given.
    pub(crate) fn apply_if_given(&self, store: Store) -> Result<Store, Failure> {
        if self.identity.is_empty() {
            Ok(store.without_decryption())
        } else {
            self.apply(store)
        }
    }
}

/// Whether an argument was meant as a key, or as the content of a file of keys.
fn is_key_text(text: &str) -> bool {
    let text = text.trim().to_ascii_lowercase();
    let is_key = |word: &str| word.starts_with("age1") && !word.contains(['.', '/']);
    text.starts_with("ssh-")
        || text.contains("age-secret-key-")
        || text.split_whitespace().any(is_key)
}

/// The file is read once, so it may be a pipe.
fn read<Key: FromStr<Err = Error>>(option: &str, path: &Path) -> Result<Vec<Key>, Failure> {
    let bytes = file::read(path, quorate_pem::FILE_BYTES_MAX)
        .map_err(|error| Failure::file(&format!("read {option}"), path, &error))?;
    let place = format!("{option} {}", path.display());
    let is_locked = [&b"age-encryption.org/"[..], b"-----BEGIN AGE"]
        .iter()
        .any(|start| bytes.starts_with(start));
    if is_locked {
        return Err(Failure::usage(format!("{place} is encrypted itself"))
            .with_help(format!("decrypt it on the way: {option} <(age -d FILE)")));
    }
    if bytes.starts_with(b"-----BEGIN") {
        return Err(Failure::usage(format!(
            "{place} is an SSH key or a PEM file, which is not supported"
        ))
        .with_help("`age-keygen -o FILE` makes a pair of keys"));
    }
    let text = file::decode(bytes).ok_or_else(|| {
        Failure::usage(format!("{place} is not UTF-8 or UTF-16 text"))
            .with_help("name a file with one key of age in each line")
    })?;
    parse(&place, &text)
}

/// The keys in a text. `#` begins a comment. No error repeats a part of the text.
fn parse<Key: FromStr<Err = Error>>(place: &str, text: &str) -> Result<Vec<Key>, Failure> {
    let (mut keys, mut of_plugin) = (Vec::new(), None);
    let text = text.replace("\r\n", "\n");
    for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
        let line = line.split('#').next().unwrap_or_default();
        // `age-keygen` prints the public key after these words.
        let line = line.trim_start().trim_start_matches("Public key:");
        let is_separator = |c: char| c.is_whitespace() || ",;\"'\u{feff}".contains(c);
        for word in line.split(is_separator).filter(|word| !word.is_empty()) {
            let key = word.parse().map_err(|error: Error| {
                let line = text
                    .contains(['\n', '\r'])
                    .then(|| format!(", line {number}"));
                let message = format!("{place}{}: {error}", line.unwrap_or_default());
                usage(&Error::refused(message, error.help().unwrap_or_default()))
            });
            match key {
                // An identity file may have it beside a key that fits.
                Err(failure) if word.starts_with("AGE-PLUGIN-") => of_plugin = Some(failure),
                key => keys.push(key?),
            }
        }
    }
    if keys.is_empty() {
        return Err(of_plugin.unwrap_or_else(|| {
            Failure::usage(format!("{place} has no key"))
                .with_help("write one key of age in each line; `#` begins a comment")
        }));
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use quorate_copy::AgeRecipient;

    use super::*;

    const PUBLIC: &str = "age10cp8kh6cskd0cgmq2rjludpf6u7pfxprrqw5vtpnv0a73lcf7yaqa2pqkx";
    const ZERO: &str = "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq5cu47z";
    const PRIVATE: &str =
        "AGE-SECRET-KEY-15FTLFVHEJ2LZCPE0UCSETRPW255PV4ZA3ZQ7JKSZA9LZ8Y2PWSCS2RXG6N";

    fn count<Key: FromStr<Err = Error>>(bytes: impl AsRef<[u8]>) -> Result<usize, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let keys = read::<Key>("--option", file.path());
        keys.map(|keys| keys.len())
            .map_err(|failure| failure.to_string())
    }

    #[test]
    fn key_files_are_read_as_people_save_them() {
        let written = format!("# created: today\r\n# public key: {PUBLIC}\r\n{PRIVATE} \r\n\r\n");
        let marked = format!("\u{feff}{written}");
        let utf_16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [
            written.as_bytes(),
            marked.as_bytes(),
            &utf_16,
            PRIVATE.as_bytes(),
            format!("AGE-PLUGIN-YUBIKEY-1QQ\n{PRIVATE}").as_bytes(),
        ] {
            assert_eq!(count::<AgeIdentity>(bytes), Ok(1));
        }
        let list = format!("Public key: {PUBLIC}\n\t\"{PUBLIC}\", {PUBLIC} # offline\r{PUBLIC}");
        assert_eq!(count::<AgeRecipient>(list), Ok(4));
    }

    #[test]
    fn wrong_key_file_is_explained_and_not_repeated() {
        let cut = &PRIVATE[..PRIVATE.len() - 1];
        let long = format!("{PRIVATE}\n{}", "#".repeat(1024 * 1024 - PRIVATE.len()));
        for (result, text) in [
            (
                count::<AgeRecipient>(format!("#\n{PRIVATE}")),
                "line 2: expected a public key of age, and found a private key",
            ),
            (count::<AgeRecipient>("ssh-ed25519 AAAA"), "an SSH key"),
            (count::<AgeRecipient>("# none\n"), "has no key"),
            (count::<AgeRecipient>(ZERO), "belongs to no private key"),
            (
                count::<AgeIdentity>("AGE-PLUGIN-YUBIKEY-1QQ"),
                "a key of a plugin",
            ),
            (
                count::<AgeIdentity>("-----BEGIN OPENSSH PRIVATE KEY-----"),
                "an SSH key",
            ),
            (count::<AgeIdentity>(PUBLIC), "found a public key"),
            (count::<AgeIdentity>(cut), "incomplete or mistyped"),
            (
                count::<AgeIdentity>("age-encryption.org/v1\n"),
                "is encrypted itself",
            ),
            (count::<AgeIdentity>(long), "larger than 1 MiB"),
        ] {
            let message = result.unwrap_err();
            assert!(
                message.contains(text) && !message.contains(cut),
                "{message}"
            );
        }
    }
}
