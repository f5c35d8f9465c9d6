//! Renewal of a client's certificate by a broker.

use serde::{Deserialize, Serialize};

use crate::bounded::Text;
use crate::message::bodies;

/// Asks for a new certificate for the identity and the key that this connection was opened with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewCertificate {
    /// The longest lifetime that the client wants, in seconds; 0 = as long as the current
    /// certificate. It is never longer than that.
    pub lifetime_s: u32,
}

/// The reply to [`RenewCertificate`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRenewed {
    /// The new certificate, as PEM.
    pub certificate: Text<16_384>,
    /// The CA that issues the certificates of brokers, as PEM.
    pub peer_ca: Text<16_384>,
}

bodies! {
    RenewCertificate,
    CertificateRenewed,
}
