//! Checks a broker's certificate files before it starts, and repairs those that it has issued itself.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::UNIX_EPOCH;

use quorate_broker::auth::CertificateAuthority;
use quorate_broker::config::Config;
use quorate_broker::{host_without_certificate, prepare_certificate};
use quorate_certs::CertificateReport;

use crate::failure::Failure;
use crate::output::Output;
use crate::process::clock;
use crate::server::failures::{IDENTITY_HELP, start_failed};

/// Bits of a file's mode.
const GROUP_WRITE: u32 = 0o020;
const OTHERS: u32 = 0o007;

/// Whether this start will issue the broker's certificate with the CAs in `authority.dir`, because
/// it is missing or has expired. Also checks these CAs.
pub(super) fn certificate_is_pending(config: &Config) -> Result<bool, Failure> {
    let Some(directory) = &config.authority_dir else {
        return Ok(false);
    };
    let unusable = |error: String| {
        let failure = Failure::identity(error);
        failure.with_help("authority.dir must be the directory that `quorate cert init` created")
    };
    let authorities = config.tls.read_authorities();
    let (peer_cas, client_cas) = authorities.map_err(|error| unusable(error.to_string()))?;
    CertificateAuthority::open(directory, &config.node.cluster, (&peer_cas, &client_cas))
        .map_err(|error| unusable(error.to_string()))?;
    let file = &config.tls.cert_file;
    let host = host_without_certificate(config).or_else(|| {
        let advertised = config
            .listeners
            .advertise_client
            .as_deref()
            .filter(|_| !file.exists());
        Some(advertised?.rsplit_once(':')?.0.to_owned())
    });
    if let Some(host) = host.filter(|host| !quorate_certs::is_host(host)) {
        let message = format!(
            "`{}` is not a valid host name for a certificate",
            host.escape_debug()
        );
        return Err(Failure::usage(message)
            .with_help("correct listeners.advertise_client; a name has no dot at its end"));
    }
    let expired =
        quorate_certs::inspect(file).is_ok_and(|report| report.not_after <= clock::wall());
    Ok(expired || !file.exists())
}

/// The problem and its fix, if the certificate does not cover this broker's advertised host.
pub(crate) fn uncovered_host(config: &Config) -> Option<(String, String)> {
    let host = host_without_certificate(config)?;
    let file = config.tls.cert_file.display();
    let name = &config.node.name;
    let help = match config.authority_dir {
        Some(_) => "the next start of the broker adds it".to_owned(),
        None => {
            format!("issue another one: quorate cert issue broker {name} --ca DIR --san {host}")
        }
    };
    Some((
        format!("{file} does not name {host}, so clients refuse this broker there"),
        help,
    ))
}

/// For a broker that issues its own certificate: restores the key's mode, and issues a new
/// certificate if needed.
pub(super) fn prepare_files(
    config: &Config,
    pending: bool,
    output: &Output,
) -> Result<(), Failure> {
    if config.authority_dir.is_none() {
        return Ok(());
    }
    restore_key_mode(&config.tls.key_file)?;
    let moved = host_without_certificate(config).is_some();
    match pending || moved {
        true => issue_certificate(config, output),
        false => Ok(()),
    }
}

/// Removes group access from a key that this user owns. Kubernetes adds it to every file of a
/// volume with `fsGroup`.
fn restore_key_mode(file: &Path) -> Result<(), Failure> {
    let own = |key: &fs::Metadata| key.uid() == rustix::process::geteuid().as_raw();
    let Some(mode) = fs::metadata(file).ok().filter(own).map(|key| key.mode()) else {
        return Ok(());
    };
    // A world-readable key may be compromised, so it is left as it is and rejected.
    if mode & GROUP_WRITE == 0 || mode & OTHERS != 0 {
        return Ok(());
    }
    fs::set_permissions(file, fs::Permissions::from_mode(0o600))
        .map_err(|error| Failure::file("change the mode of", file, &error))
}

fn issue_certificate(config: &Config, output: &Output) -> Result<(), Failure> {
    let now = clock::wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    prepare_certificate(config, now).map_err(|error| start_failed(&error.into()))?;
    if host_without_certificate(config).is_none() {
        let file = config.tls.cert_file.display();
        output.note(format_args!(
            "issued a new certificate for this broker: {file}"
        ));
    }
    Ok(())
}

/// Checks that the files exist and belong together, that the certificate names this broker, and that a development CA
/// is used on loopback only. Runs before the data directory is opened, so that a wrong certificate leaves no files there.
pub(crate) fn check_files(config: &Config) -> Result<(), Failure> {
    if certificate_is_pending(config)? {
        return Ok(());
    }
    let tls = &config.tls;
    tls.read()
        .map_err(|error| Failure::identity(error.to_string()).with_help(IDENTITY_HELP))?;
    let authority = inspect(&tls.peer_ca_file)?;
    let listeners = [config.listeners.client, config.listeners.peer];
    if authority.development && !listeners.iter().all(|address| address.ip().is_loopback()) {
        let path = tls.peer_ca_file.display();
        return Err(Failure::identity(format!("{path} is a development CA"))
            .with_cause("its brokers may listen on loopback addresses only")
            .with_help("quorate cert init --cluster NAME --out DIR"));
    }
    inspect(&tls.client_ca_file)?;
    check_certificate(config)?;
    let matches = quorate_certs::key_matches(&tls.cert_file, &tls.key_file)
        .map_err(|error| Failure::identity(error.to_string()).with_help(IDENTITY_HELP))?;
    if matches {
        return Ok(());
    }
    let key = tls.key_file.display();
    let certificate = tls.cert_file.display();
    let message = format!("`tls.key_file` {key} does not belong to `tls.cert_file` {certificate}");
    Err(Failure::identity(message).with_help("use the key.pem next to the certificate"))
}

fn inspect(path: &Path) -> Result<CertificateReport, Failure> {
    quorate_certs::inspect(path)
        .map_err(|error| Failure::identity(error.to_string()).with_help(IDENTITY_HELP))
}

/// Checks that the certificate names this cluster and broker and has not expired.
fn check_certificate(config: &Config) -> Result<(), Failure> {
    let cluster = &config.node.cluster;
    let name = &config.node.name;
    let report = inspect(&config.tls.cert_file)?;
    let path = config.tls.cert_file.display();
    let wanted = format!("spiffe://{cluster}/broker/{name}");
    let help = format!(
        "quorate cert issue broker {name} --ca DIR --san HOST, or correct node.cluster and node.name"
    );
    let found = match &report.identity {
        Some(identity) => identity.to_string(),
        None => "no Quorate identity".to_owned(),
    };
    if found != wanted {
        let message =
            format!("`tls.cert_file` {path} belongs to {found}, but this broker is {wanted}");
        return Err(Failure::identity(message).with_help(help));
    }
    if report.not_after <= clock::wall() {
        let until = quorate_json::seconds(report.not_after);
        let message = format!("`tls.cert_file` {path} expired {until}");
        return Err(Failure::identity(message).with_help(help));
    }
    Ok(())
}
