//! Names the cause for which a certificate chain is refused, for the start of a broker and for
//! `quorate doctor`.

use std::time::Duration;

use quorate_net::{ChainCause, ChainVerifier, Purpose, WRONG_ORDER, chain_cause, has_wrong_order};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, UnixTime};
use thiserror::Error;

use crate::auth::ChainLink;

/// Why a certificate is refused, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{cause}; {help}")]
pub struct ChainProblem {
    /// A clause about the certificate.
    pub cause: String,
    /// The next step.
    pub help: String,
}

impl From<ChainCause> for ChainProblem {
    fn from((cause, help): ChainCause) -> Self {
        Self::new(cause, help)
    }
}

impl ChainProblem {
    fn new(cause: impl Into<String>, help: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            help: help.into(),
        }
    }

    /// Explains why a chain did not verify against the CAs that `setting` names.
    pub(crate) fn of(
        error: &webpki::Error,
        chain: &[CertificateDer<'_>],
        purpose: Purpose,
        setting: &str,
    ) -> Self {
        use webpki::Error as E;
        if has_wrong_order(chain) {
            return WRONG_ORDER.into();
        }
        let parsed = parse(chain);
        let top = path(&parsed).pop();
        let issuer = top.map_or_else(String::new, |top| top.issuer.clone());
        match error {
            E::UnknownIssuer => Self::new(
                format!(
                    "an intermediate CA is missing, or another CA has issued it: its chain ends at `{issuer}`, which is not \
                     in {setting}"
                ),
                "if that is an intermediate CA, append its certificate to the certificate's file",
            ),
            E::InvalidSignatureForPublicKey => Self::new(
                format!(
                    "another CA has issued it: a CA in its chain or in {setting} has the issuer's name, but another key"
                ),
                "use the CA certificates that belong to it",
            ),
            E::RequiredEkuNotFoundContext(_) | E::EmptyEkuExtension => usage(&parsed, purpose),
            E::CertExpired { not_after, .. }
                if !parsed
                    .iter()
                    .any(|link| is_at(link.not_after_s, *not_after)) =>
            {
                Self::new(
                    format!("a CA above it in {setting} has expired"),
                    "put the renewed certificate of that CA into the file, or use another CA",
                )
            }
            E::CertExpired { not_after, .. } => Self::new(
                format!(
                    "{} has expired",
                    holder(&parsed, |found| is_at(found.not_after_s, *not_after))
                ),
                "renew it",
            ),
            E::CertNotValidYet { not_before, .. } => Self::new(
                format!(
                    "{} is not valid yet",
                    holder(&parsed, |found| is_at(found.not_before_s, *not_before))
                ),
                "compare the clocks of this machine and of the CA",
            ),
            other => match chain_cause(&other.to_string()) {
                Some(cause) => cause.into(),
                None => Self::new(
                    format!("its chain is not valid: {other}"),
                    "get a new certificate from the CA",
                ),
            },
        }
    }
}

fn is_at(seconds: i64, time: UnixTime) -> bool {
    u64::try_from(seconds) == Ok(time.as_secs())
}

fn parse(chain: &[CertificateDer<'_>]) -> Vec<ChainLink> {
    chain
        .iter()
        .filter_map(|der| ChainLink::parse(der))
        .collect()
}

/// The leaf and its issuers, as far as the chain has them.
fn path(chain: &[ChainLink]) -> Vec<&ChainLink> {
    let issuers = std::iter::successors(chain.first(), |issued| {
        let mut candidates = chain.iter().skip(1);
        candidates.find(|candidate| candidate.subject == issued.issuer)
    });
    // A root is its own issuer.
    issuers.take(chain.len()).collect()
}

/// The first certificate that is meant, as the subject of a sentence.
fn holder(chain: &[ChainLink], is_meant: impl Fn(&ChainLink) -> bool) -> String {
    match chain.iter().enumerate().find(|(_, link)| is_meant(link)) {
        Some((1.., authority)) => format!("its intermediate CA `{}`", authority.subject),
        _ => "it".to_owned(),
    }
}

fn usage(chain: &[ChainLink], purpose: Purpose) -> ChainProblem {
    let leaf = chain.first();
    let (name, leaf_has_it) = match purpose {
        Purpose::Client => ("clientAuth", leaf.is_some_and(|leaf| leaf.client_auth)),
        Purpose::Server => ("serverAuth", leaf.is_some_and(|leaf| leaf.server_auth)),
    };
    let subject = if leaf_has_it {
        "an intermediate CA in its chain"
    } else {
        "it"
    };
    ChainProblem::new(
        format!("{subject} lacks the extended key usage {name}"),
        "a broker needs serverAuth and clientAuth, and a client needs clientAuth: change the template or role at the CA",
    )
}

/// The problem of a PEM file that does not begin with its holder's certificate.
#[must_use]
pub fn order_problem(pem: &[u8]) -> Option<ChainProblem> {
    let chain = quorate_pem::certificates(pem).ok()?;
    has_wrong_order(&chain).then(|| WRONG_ORDER.into())
}

/// Verifies a client's PEM files without a broker. `now` is the Unix time. The brokers may trust
/// other CAs for clients than those in `ca`, so an unknown issuer is only a doubt, which is
/// returned.
///
/// # Errors
/// Why brokers refuse the certificate.
pub fn check_client_chain(
    ca: &[u8],
    certificate: &[u8],
    now: Duration,
) -> Result<Option<ChainProblem>, ChainProblem> {
    let read = |pem| {
        quorate_pem::certificates(pem)
            .map_err(|error| ChainProblem::new(error.to_string(), error.remedy("FILE")))
    };
    let (authorities, chain) = (read(ca)?, read(certificate)?);
    let Some((leaf, intermediates)) = chain.split_first() else {
        unreachable!("a file without certificates is an error");
    };
    let verify = |trusted: &[CertificateDer<'_>]| {
        let anchors = trusted.iter().flat_map(webpki::anchor_from_trusted_cert);
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        let now = UnixTime::since_unix_epoch(now);
        ChainVerifier::new(
            anchors.map(|anchor| anchor.to_owned()).collect(),
            algorithms,
        )
        .verify(leaf, intermediates, now, Purpose::Client)
    };
    let explain = |error| ChainProblem::of(&error, &chain, Purpose::Client, "ca_file");
    let unknown = match verify(&authorities) {
        Ok(()) => return Ok(None),
        Err(
            error @ (webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey),
        ) => error,
        Err(error) => return Err(explain(error)),
    };
    if !intermediates.is_empty() {
        return verify(intermediates).map(|()| None).map_err(explain);
    }
    // The client CA of `quorate cert init` is a root that no client has.
    let is_own = ChainLink::parse(leaf).is_some_and(|leaf| leaf.has_own_issuer);
    Ok((!is_own).then(|| explain(unknown)))
}
