//! The parts of an identity: each is a file, or text that the application has in memory.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

/// Where the CAs, the certificate or the private key are.
#[derive(Debug, Clone)]
pub(crate) enum PemSource {
    File(PathBuf),
    Text(IdentityText),
}

/// The content of `client.ca_pem`, `client.cert_pem` or `client.key_pem`. Clones share it, so that
/// a renewal reaches all of them.
#[derive(Clone)]
pub(crate) struct IdentityText(Arc<Mutex<Vec<u8>>>);

impl IdentityText {
    pub(crate) fn new(text: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(text)))
    }

    pub(crate) fn get(&self) -> Vec<u8> {
        self.0.lock().clone()
    }

    pub(crate) fn replace(&self, text: &str) {
        text.as_bytes().clone_into(&mut self.0.lock());
    }
}

impl fmt::Debug for IdentityText {
    /// Omits the text, which may have a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdentityText").finish_non_exhaustive()
    }
}

/// Whether the value of an option must not be shown. The text of a certificate may have the private
/// key too, and the address of a proxy its password.
#[doc(hidden)]
#[must_use]
pub fn is_secret_option(option: &str) -> bool {
    option.ends_with("_pem") || option == "client.proxy"
}
