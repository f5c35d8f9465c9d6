//! Loads this broker's certificates at startup.

use std::sync::Arc;
use std::time::Duration;

use crate::auth::TrustDomain;
use crate::certificates::files::CertificateFiles;
use crate::certificates::renewal::prepare_certificate;
use crate::config::Config;
use crate::environment::Environment;
use crate::lifecycle::error::StartError;
use crate::transport::{BindError, BrokerTls};

/// Reads and checks the files. Before that, issues or renews this broker's certificate if it has to.
pub(crate) fn load_certificates(
    config: &Config,
    environment: &Environment,
) -> Result<CertificateFiles, StartError> {
    let now = Duration::from_micros(environment.clock.now_micros());
    let authority = prepare_certificate(config, now)?;
    let cluster = TrustDomain::parse(&config.node.cluster)?;
    let in_use = config.tls.read()?;
    let crypto = environment.crypto.clone();
    let clock = Arc::clone(&environment.clock);
    let tls = BrokerTls::load(&in_use, cluster, crypto, clock).map_err(BindError::from)?;
    Ok(CertificateFiles {
        files: config.tls.clone(),
        in_use,
        tls: Arc::new(tls),
        authority,
    })
}
