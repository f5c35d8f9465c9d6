//! The public and private keys of age, and all calls of that library. Without the feature `age`,
//! `keys_disabled.rs` replaces this file.

// The library prefers its post-quantum keys, but most installed versions of `age-keygen` make
// X25519 keys only.
#![expect(deprecated, reason = "X25519 recipients are what most users have")]

use std::fmt;
use std::io::{Read, Write};
use std::str::FromStr;
use std::sync::Arc;

use age::{DecryptError, Decryptor, Encryptor, pq, x25519};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use zeroize::Zeroizing;

use crate::error::Error;

/// How many characters of each end of a public key name it. They hold more than 64 bits of it.
const LABEL_END: usize = 12;

/// A public key, for which a backup is encrypted.
#[derive(Clone)]
pub struct AgeRecipient {
    pub(super) key: Arc<dyn age::Recipient + Send + Sync>,
    pub(super) label: String,
}

/// A private key, which decrypts a backup.
#[derive(Clone)]
pub struct AgeIdentity {
    key: Arc<dyn age::Identity + Send + Sync>,
    /// The label of its public key.
    pub(super) label: String,
}

impl FromStr for AgeRecipient {
    type Err = Error;

    /// The error does not repeat the text, which may be a secret.
    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.to_ascii_lowercase();
        let key: Arc<dyn age::Recipient + Send + Sync> = if let Ok(key) =
            text.parse::<x25519::Recipient>()
        {
            check_order(&text)?;
            Arc::new(key)
        } else if let Ok(key) = text.parse::<pq::Recipient>() {
            Arc::new(key)
        } else {
            return Err(Error::refused(
                format!("expected a public key of age, and found {}", kind_of(&text)),
                "`age-keygen -y FILE` prints the public key of an identity file; it begins with age1",
            ));
        };
        Ok(Self {
            key,
            label: label(&text),
        })
    }
}

impl FromStr for AgeIdentity {
    type Err = Error;

    /// The error does not repeat the text, which may be a secret.
    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.to_ascii_uppercase();
        if let Ok(key) = text.parse::<x25519::Identity>() {
            return Ok(Self {
                label: label(&key.to_public().to_string()),
                key: Arc::new(key),
            });
        }
        if let Ok(key) = text.parse::<pq::Identity>() {
            return Ok(Self {
                label: label(&key.to_public().to_string()),
                key: Arc::new(key),
            });
        }
        let found = kind_of(&text.to_ascii_lowercase());
        Err(Error::refused(
            format!("expected a private key of age, and found {found}"),
            "name the file that `age-keygen -o FILE` has written",
        ))
    }
}

impl fmt::Debug for AgeRecipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AgeRecipient({})", self.label)
    }
}

impl fmt::Debug for AgeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AgeIdentity({})", self.label)
    }
}

/// `secret` as an age file, which each of the recipients can decrypt.
pub(super) fn encrypt(secret: &[u8], recipients: &[AgeRecipient]) -> Result<Vec<u8>, Error> {
    let keys = (recipients.iter()).map(|recipient| &*recipient.key as &dyn age::Recipient);
    // Valid keys of the two supported types fail in no other way.
    let encryptor = Encryptor::with_recipients(keys).map_err(|_| {
        Error::refused(
            "post-quantum recipients (age1pq1) cannot be mixed with others",
            "name keys of one type",
        )
    })?;
    let wrapped = encryptor.wrap_output(Vec::new()).and_then(|mut file| {
        file.write_all(secret)?;
        file.finish()
    });
    wrapped.map_err(|error| Error::store("encrypt a key", error))
}

/// The secret in the age file `wrapped`, which is a part of the file `name`; `None` if it is
/// damaged.
pub(super) fn decrypt<const N: usize>(
    name: &str,
    wrapped: &[u8],
    identities: &[AgeIdentity],
) -> Result<Option<Zeroizing<[u8; N]>>, Error> {
    let keys = (identities.iter()).map(|identity| &*identity.key as &dyn age::Identity);
    match Decryptor::new_buffered(wrapped).and_then(|file| file.decrypt(keys)) {
        Ok(mut file) => {
            let mut secret = Zeroizing::new([0; N]);
            Ok(file.read_exact(secret.as_mut_slice()).ok().map(|()| secret))
        }
        Err(DecryptError::NoMatchingKeys) => {
            Err(needs_key(format!("{name} is encrypted for another key")))
        }
        Err(_) => Ok(None),
    }
}

pub(super) fn needs_key(message: String) -> Error {
    Error::refused(
        message,
        "name the file with a recipient's private key with --identity; `age-keygen -y FILE` prints the public key of such a file",
    )
}

/// Refuses a valid X25519 key of low order, such as zero, on which the library panics.
fn check_order(key: &str) -> Result<(), Error> {
    const BECH32: &[u8] = b"qpzry9x8gf2tvdw0s3jn54khce6mua7l";
    let digits = key.bytes().skip("age1".len());
    let digits = digits.filter_map(|digit| BECH32.iter().position(|known| *known == digit));
    let bits = digits.flat_map(|digit| {
        (0..5)
            .rev()
            .map(move |bit| u8::from((digit >> bit) & 1 == 1))
    });
    let bits: Vec<_> = bits.take(256).collect();
    let bytes = bits
        .chunks(8)
        .map(|bits| bits.iter().fold(0, |byte, bit| (byte << 1) | bit));
    if has_low_order(&bytes.collect::<Vec<u8>>())? {
        return Err(Error::refused(
            "expected a public key of age, and found one that belongs to no private key",
            "`age-keygen -o FILE` makes a pair of keys",
        ));
    }
    Ok(())
}

/// Whether every agreement with this X25519 key gives zero.
fn has_low_order(public: &[u8]) -> Result<bool, Error> {
    let private =
        PrivateKey::generate(&X25519).map_err(|error| Error::store("draw a key", error))?;
    let public = UnparsedPublicKey::new(&X25519, public);
    Ok(agree(&private, public, (), |_| Ok(())).is_err())
}

/// Both ends of a public key: a person recognizes it, and the store cannot encrypt for it.
fn label(key: &str) -> String {
    let first: String = key.chars().take(LABEL_END).collect();
    let last: String = key.chars().skip(key.len() - LABEL_END).collect();
    format!("{first}...{last}")
}

/// What a text in lower case is, if it is not the expected kind of key.
fn kind_of(text: &str) -> &'static str {
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| text.starts_with(prefix));
    let upper = text.to_ascii_uppercase();
    if upper.parse::<x25519::Identity>().is_ok() || upper.parse::<pq::Identity>().is_ok() {
        "a private key"
    } else if text.parse::<x25519::Recipient>().is_ok() || text.parse::<pq::Recipient>().is_ok() {
        "a public key"
    } else if has_prefix(&[
        "age-plugin-",
        "age1yubikey1",
        "age1se1",
        "age1tpm1",
        "age1tag",
    ]) {
        "a key of a plugin, which is not supported"
    } else if has_prefix(&["age1", "age-secret-key-"]) {
        "a key that is incomplete or mistyped"
    } else if has_prefix(&["ssh-", "ecdsa-", "sk-"]) {
        "an SSH key, which is not supported"
    } else {
        "other text"
    }
}
