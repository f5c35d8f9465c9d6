//! An identity that the application has in memory instead of in files.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

/// The texts of what otherwise are the files `client.ca_file`, `client.cert_file` and `client.key_file`.
#[derive(Clone)]
pub(crate) struct IdentityTexts {
    pub(crate) ca: Vec<u8>,
    pub(crate) cert: Vec<u8>,
    pub(crate) key: Vec<u8>,
}

/// The current identity. Clones share it, and its certificate can be renewed.
#[derive(Clone)]
pub(crate) struct IdentityText {
    texts: Arc<Mutex<IdentityTexts>>,
}

impl IdentityText {
    pub(crate) fn new(texts: IdentityTexts) -> Self {
        Self {
            texts: Arc::new(Mutex::new(texts)),
        }
    }

    pub(crate) fn get(&self) -> IdentityTexts {
        self.texts.lock().clone()
    }

    pub(crate) fn replace_certificate(&self, cert: &str) {
        cert.as_bytes().clone_into(&mut self.texts.lock().cert);
    }

    pub(crate) fn replace_cas(&self, ca: &str) {
        ca.as_bytes().clone_into(&mut self.texts.lock().ca);
    }
}

impl fmt::Debug for IdentityText {
    /// Omits the texts: one is a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdentityText").finish_non_exhaustive()
    }
}
