//! Loads this broker's certificates at startup.

use std::sync::Arc;
use std::time::Duration;

use crate::auth::{Identified, IdentityRules, Role, TrustDomain};
use crate::certificates::crl_file::LoadedCrl;
use crate::certificates::files::CertificateFiles;
use crate::certificates::renewal::prepare_certificate;
use crate::certificates::stored_lists::StoredLists;
use crate::config::{Config, TlsMaterial};
use crate::environment::Environment;
use crate::lifecycle::error::StartError;
use crate::transport::{BindError, BrokerTls};

/// Reads and checks the files. Before that, issues or renews this broker's certificate if it has
/// to.
pub(crate) fn load_certificates(
    config: &Config,
    environment: &Environment,
) -> Result<CertificateFiles, StartError> {
    let now = Duration::from_micros(environment.clock.now_micros());
    let authority = prepare_certificate(config, now)?;
    let (in_use, tls) = load_tls(config, environment)?;
    if let Some(authority) = &authority {
        authority.record_in(tls.ca_usage());
    }
    let crl = load_crl(config, environment, &in_use, &tls)?;
    if let Some(crl) = &crl {
        crl.store();
    }
    Ok(CertificateFiles {
        config: config.clone(),
        crl,
        in_use,
        tls: Arc::new(tls),
        authority,
    })
}

/// Reads and checks the files.
pub(super) fn load_tls(
    config: &Config,
    environment: &Environment,
) -> Result<(TlsMaterial, BrokerTls), StartError> {
    let rules = load_identity_rules(config, environment)?;
    let material = config.tls.read()?;
    let crypto = environment.crypto.clone();
    let clock = Arc::clone(&environment.clock);
    let tls = BrokerTls::load(&material, rules, crypto, clock).map_err(BindError::from)?;
    Ok((material, tls))
}

/// Reads the files of the `[[identity]]` rules, as a start does.
///
/// # Errors
/// A file cannot be read, or holds no CA.
pub fn load_identity_rules(
    config: &Config,
    environment: &Environment,
) -> Result<IdentityRules, StartError> {
    let cluster = TrustDomain::parse(&config.node.cluster)?;
    let Environment { crypto, clock, .. } = environment;
    let rules = crypto.load_rules(cluster, &config.identity, clock);
    Ok(rules.map_err(BindError::from)?)
}

/// The principal that a broker gives the chain in a PEM file, or why it refuses the chain.
/// Revocations are not checked.
///
/// # Errors
/// The files of the rules cannot be used.
pub fn identify_certificate(
    config: &Config,
    environment: &Environment,
    pem: &[u8],
) -> Result<Result<Identified, String>, StartError> {
    let rules = load_identity_rules(config, environment)?;
    let loader = environment.crypto.rule_loader(&environment.clock);
    Ok(rules.of_pem(pem).and_then(|found| {
        let (key, file) = match found.principal.role() {
            Role::Broker => ("tls.peer_ca_file", &config.tls.peer_ca_file),
            _ => ("tls.client_ca_file", &config.tls.client_ca_file),
        };
        loader.verify_pem(key, file, pem).map(|()| found)
    }))
}

/// Puts the lists of `tls.crl_file` in force; `None` without that setting.
pub(super) fn load_crl(
    config: &Config,
    environment: &Environment,
    material: &TlsMaterial,
    tls: &BrokerTls,
) -> Result<Option<LoadedCrl>, StartError> {
    let Some(file) = config.crl_file.clone() else {
        return Ok(None);
    };
    let text = file.read()?;
    let stored = StoredLists::new(config, &environment.storage);
    let loaded = LoadedCrl::load(file, text, stored, material, tls).map_err(BindError::from)?;
    Ok(Some(loaded))
}
