//! What a build without the feature `age` has in place of `keys.rs`. No text is a key here, so no
//! store gets a recipient or an identity.

use std::str::FromStr;

use zeroize::Zeroizing;

use crate::error::{Error, Result};

const UNSUPPORTED: &str = "this build of quorate has no support for encrypted backups";
const HELP: &str = "use a package, or build with the feature `age`";

/// A public key. This build refuses all of them.
#[derive(Clone, Debug)]
pub struct AgeRecipient {
    pub(super) label: String,
}

/// A private key. This build refuses all of them.
#[derive(Clone, Debug)]
pub struct AgeIdentity {
    pub(super) label: String,
}

impl FromStr for AgeRecipient {
    type Err = Error;

    fn from_str(_: &str) -> Result<Self> {
        Err(unsupported())
    }
}

impl FromStr for AgeIdentity {
    type Err = Error;

    fn from_str(_: &str) -> Result<Self> {
        Err(unsupported())
    }
}

pub(super) fn encrypt(_: &[u8], _: &[AgeRecipient]) -> Result<Vec<u8>> {
    Err(unsupported())
}

pub(super) fn decrypt<const N: usize>(
    _: &str,
    _: &[u8],
    _: &[AgeIdentity],
) -> Result<Option<Zeroizing<[u8; N]>>> {
    Err(unsupported())
}

pub(super) fn needs_key(message: String) -> Error {
    Error::refused(format!("{message}, and {UNSUPPORTED}"), HELP)
}

fn unsupported() -> Error {
    Error::refused(UNSUPPORTED, HELP)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Backup, Store};

    const PUBLIC: &str = "age10cp8kh6cskd0cgmq2rjludpf6u7pfxprrqw5vtpnv0a73lcf7yaqa2pqkx";
    const PRIVATE: &str =
        "AGE-SECRET-KEY-15FTLFVHEJ2LZCPE0UCSETRPW255PV4ZA3ZQ7JKSZA9LZ8Y2PWSCS2RXG6N";

    #[tokio::test]
    async fn keys_and_encrypted_backups_are_refused() {
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");
        let store = |name| Store::directory(format!("{golden}/{name}"));
        for error in [
            PUBLIC.parse::<AgeRecipient>().unwrap_err(),
            PRIVATE.parse::<AgeIdentity>().unwrap_err(),
            Backup::open(store("0.4-encrypted")).await.unwrap_err(),
        ] {
            assert!(error.to_string().contains(UNSUPPORTED), "{error}");
            assert_eq!(error.help(), Some(HELP));
        }
        Backup::open(store("0.4-plain")).await.unwrap();
        let for_listing = store("0.4-encrypted").without_decryption();
        Backup::open(for_listing).await.unwrap();
    }
}
