//! Checks a broker's certificate files before it starts, and repairs those that it has issued
//! itself.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::UNIX_EPOCH;

use quorate_broker::auth::CertificateAuthority;
use quorate_broker::config::Config;
use quorate_broker::transport::order_problem;
use quorate_broker::{
    Environment, TlsWarning, check_tls, host_without_certificate, load_identity_rules,
    prepare_certificate,
};

use crate::failure::Failure;
use crate::process::clock;
use crate::server::failures::{IDENTITY_HELP, start_failed};

/// Bits of a file's mode.
const GROUP_WRITE: u32 = 0o020;
const OTHERS: u32 = 0o007;

/// Whether this start will issue the broker's certificate with the CAs in `authority.dir`, because
/// it is missing or not valid now. Also checks these CAs.
fn certificate_is_pending(config: &Config) -> Result<bool, Failure> {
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
    let now = clock::wall();
    let is_invalid = quorate_certs::inspect(file)
        .is_ok_and(|report| !(report.not_before..report.not_after).contains(&now));
    Ok(is_invalid || !file.exists())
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
/// certificate if needed. Returns whether it has issued one.
pub(super) fn prepare_files(config: &Config) -> Result<bool, Failure> {
    if config.authority_dir.is_none() {
        return Ok(false);
    }
    let pending = certificate_is_pending(config)?;
    let key = &config.tls.key_file;
    if has_added_group_access(key) {
        fs::set_permissions(key, fs::Permissions::from_mode(0o600))
            .map_err(|error| Failure::file("change the mode of", key, &error))?;
    }
    if !pending && host_without_certificate(config).is_none() {
        return Ok(false);
    }
    let now = clock::wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    prepare_certificate(config, now).map_err(|error| start_failed(&error.into()))?;
    Ok(host_without_certificate(config).is_none())
}

/// Whether a key that this user owns has the group access that Kubernetes adds to every file of a
/// volume with `fsGroup`. A world-readable key may be compromised, so it is left as it is and
/// rejected.
fn has_added_group_access(file: &Path) -> bool {
    let own = rustix::process::geteuid().as_raw();
    fs::metadata(file).is_ok_and(|key| {
        key.uid() == own && key.mode() & GROUP_WRITE != 0 && key.mode() & OTHERS == 0
    })
}

/// Calls `check` with the files as [`prepare_files`] would leave them. If it would change any, it
/// runs on copies, which are next to the certificate, because a start has to write there.
pub(super) fn with_prepared_files<T>(
    config: &Config,
    check: impl Fn(&Config) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let tls = &config.tls;
    let pending = certificate_is_pending(config)?;
    let repaired =
        host_without_certificate(config).is_some() || has_added_group_access(&tls.key_file);
    if config.authority_dir.is_none() || !(pending || repaired) {
        return check(config);
    }
    let mut above = tls.cert_file.ancestors().skip(1);
    let nearest = above
        .find(|dir| dir.exists())
        .unwrap_or_else(|| Path::new("."));
    let copies = nearest.join(format!(".check-{}", std::process::id()));
    match fs::DirBuilder::new().mode(0o700).create(&copies) {
        Ok(()) => {}
        Err(error) if pending => {
            return Err(Failure::file("write `tls.cert_file` to", nearest, &error));
        }
        // A start, too, goes on with a certificate to which it cannot add its host.
        Err(_) => return check(config),
    }
    let checked = copy_files(config, &copies).and_then(|copied| {
        prepare_files(&copied)?;
        check(&copied)
    });
    fs::remove_dir_all(&copies).map_err(|error| Failure::file("remove", &copies, &error))?;
    checked
}

/// The configuration with the files that [`prepare_files`] may write moved to `dir`.
fn copy_files(config: &Config, dir: &Path) -> Result<Config, Failure> {
    let mut copied = config.clone();
    let key = &config.tls.key_file;
    let writes_key = !key.exists() || has_added_group_access(key);
    let files = [
        Some((&config.tls.cert_file, "cert.pem")),
        writes_key.then_some((key, "key.pem")),
    ];
    for (file, name) in files.into_iter().flatten() {
        let copy = dir.join(name);
        if file.exists() {
            fs::copy(file, &copy).map_err(|error| Failure::file("copy", file, &error))?;
        }
        let gateway = copied
            .gateway
            .iter_mut()
            .flat_map(|gateway| [&mut gateway.cert_file, &mut gateway.key_file]);
        for setting in gateway.chain([&mut copied.tls.cert_file, &mut copied.tls.key_file]) {
            if setting == file {
                setting.clone_from(&copy);
            }
        }
    }
    Ok(copied)
}

/// Checks that the certificate names this broker, and that the broker can load its files. Returns
/// warnings, each with its help.
pub(crate) fn check_files(config: &Config) -> Result<Vec<TlsWarning>, Failure> {
    with_prepared_files(config, |config| {
        let tls = &config.tls;
        let material = tls.read().map_err(|error| start_failed(&error.into()))?;
        // The next checks would complain about the name and the key of the CA.
        if let Some(problem) = order_problem(&material.certificate) {
            let message = format!(
                "`tls.cert_file` {}: {}",
                tls.cert_file.display(),
                problem.cause
            );
            return Err(Failure::identity(message).with_help(problem.help));
        }
        check_certificate(config)?;
        // Loading finds this too, but cannot name the files.
        let matches = quorate_certs::key_matches(&tls.cert_file, &tls.key_file)
            .map_err(|error| Failure::identity(error.to_string()).with_help(IDENTITY_HELP))?;
        if !matches {
            let (key, certificate) = (tls.key_file.display(), tls.cert_file.display());
            let message =
                format!("`tls.key_file` {key} does not belong to `tls.cert_file` {certificate}");
            return Err(
                Failure::identity(message).with_help("use the key.pem next to the certificate")
            );
        }
        check_tls(config, &Environment::machine()).map_err(|error| start_failed(&error))
    })
}

/// Checks that the certificate names this cluster and broker and has not expired.
fn check_certificate(config: &Config) -> Result<(), Failure> {
    let cluster = &config.node.cluster;
    let name = &config.node.name;
    let report = quorate_certs::inspect(&config.tls.cert_file)
        .map_err(|error| Failure::identity(error.to_string()).with_help(IDENTITY_HELP))?;
    let path = config.tls.cert_file.display();
    let wanted = format!("spiffe://{cluster}/broker/{name}");
    let help = match (config.has_identity_rules(), &report.identity) {
        (true, _) => format!(
            "use a valid certificate that an [[identity]] rule maps to broker/{name}, or correct node.name"
        ),
        (false, None) => format!(
            "quorate cert issue broker {name} --ca DIR --san HOST, or add an [[identity]] rule that maps one of its names to broker/{name}"
        ),
        (false, Some(_)) => format!(
            "quorate cert issue broker {name} --ca DIR --san HOST, or correct node.cluster and node.name"
        ),
    };
    let found = match &report.identity {
        _ if config.has_identity_rules() => {
            let rules = load_identity_rules(config, &Environment::machine());
            let rules = rules.map_err(|error| start_failed(&error))?;
            let pem = config.tls.read_certificate();
            let mapped = rules.of_pem(&pem.map_err(|error| start_failed(&error.into()))?);
            let refused = |cause| format!("`tls.cert_file` {path} names no broker: {cause}");
            let mapped =
                mapped.map_err(|cause| Failure::identity(refused(cause)).with_help(help.clone()));
            mapped?.principal.to_string()
        }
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
        // No usage error, after which a service stays off: after a long downtime, the agent that
        // renews the file may start later than the broker.
        let failure = Failure::local(message).with_code(quorate::ErrorCode::IDENTITY_FILES);
        return Err(failure.with_help(help));
    }
    Ok(())
}
