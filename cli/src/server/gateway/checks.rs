//! Checks that the gateway can start, before the broker opens its data directory.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use quorate_broker::auth::TrustDomain;
use quorate_broker::config::{Config, GatewayConfig, TlsFiles};
use quorate_certs::InspectError;
use quorate_gateway::GatewayCertificate;
use quorate_protocol::internal::shell_word;
use rustix::fs::Access;

use crate::failure::Failure;
use crate::output::Output;
use crate::process::clock;
use crate::server::certificate::with_prepared_files;
use crate::server::gateway::broker_host;

const HELP: &str = "correct [gateway] in the configuration";
const RENEWAL_HELP: &str = "replace the files of gateway.cert_file and gateway.key_file";
const ROOT: u32 = 0;

fn refused(error: impl ToString) -> Failure {
    Failure::identity(error.to_string()).with_help(HELP)
}

/// Checks the gateway's certificate, key, token file and address, if a gateway is
/// configured. Returns a warning about the expiry of the certificate, with its help.
pub(crate) fn check(config: &Config) -> Result<Option<(String, String)>, Failure> {
    let Some(gateway) = &config.gateway else {
        return Ok(None);
    };
    with_prepared_files(config, |config| {
        let gateway = config.gateway.as_ref();
        gateway.map_or(Ok(()), |gateway| check_certificate(config, gateway))
    })?;
    if let Some(tokens) = &gateway.tokens_file {
        let cluster = TrustDomain::parse(&config.node.cluster).map_err(refused)?;
        let named = |name: &str| broker_host::named(&cluster, name);
        quorate_gateway::check_tokens(tokens, &named).map_err(refused)?;
    }
    check_address(
        gateway.listen,
        &[config.listeners.client, config.listeners.peer],
    )?;
    // Only `serve --check` fails: a broker that does not start would lock out its QUIC clients too.
    let problem = own_validity(gateway, &config.tls).unwrap_or_else(Some);
    Ok(problem.map(|problem| (problem, RENEWAL_HELP.to_owned())))
}

/// Whether the gateway has other files than the broker.
pub(super) fn has_own_certificate(gateway: &GatewayConfig, tls: &TlsFiles) -> bool {
    (&gateway.cert_file, &gateway.key_file) != (&tls.cert_file, &tls.key_file)
}

/// Refuses a certificate that is not valid now, and warns about one that expires soon.
pub(super) fn check_validity(pem: &[u8]) -> Result<Option<String>, String> {
    let now = clock::wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    quorate_broker::check_gateway_certificate(pem, now)
}

/// Checks the validity of `gateway.cert_file`, unless that is the broker's certificate.
fn own_validity(gateway: &GatewayConfig, tls: &TlsFiles) -> Result<Option<String>, String> {
    if !has_own_certificate(gateway, tls) {
        return Ok(None);
    }
    let files = gateway.read(tls).map_err(|error| error.to_string())?;
    check_validity(&files.certificate)
}

fn check_certificate(config: &Config, gateway: &GatewayConfig) -> Result<(), Failure> {
    let pem = gateway.read(&config.tls).map_err(refused)?;
    let certificate = &gateway.cert_file;
    let key = &gateway.key_file;
    let matches = match quorate_certs::key_matches(certificate, key) {
        // Only the TLS library knows this kind of key. Public CAs may use such keys.
        Err(InspectError::NotAKey(_)) => true,
        matches => matches.map_err(refused)?,
    };
    if !matches {
        let key = key.display();
        let certificate = certificate.display();
        return Err(refused(format!(
            "`gateway.key_file` {key} does not belong to `gateway.cert_file` {certificate}"
        )));
    }
    let checked = quorate_gateway::check_certificate(GatewayCertificate {
        certificate: &pem.certificate,
        key: &pem.key,
        client_ca: &pem.client_ca,
    });
    checked.map_err(refused)
}

/// Checks the keys for JWTs. Returns a warning about those that are ignored, with its help.
pub(crate) fn check_jwt_keys(file: &Path) -> Result<Option<(String, String)>, Failure> {
    let skipped = quorate_gateway::check_jwt_keys(file).map_err(refused)?;
    Ok((!skipped.is_empty()).then(|| {
        (
            format!(
                "some keys in gateway.jwt.keys_file are ignored: {}",
                skipped.join("; ")
            ),
            "their tokens are refused; have the issuer sign with another key".to_owned(),
        )
    }))
}

/// An address in use is accepted if one of the broker's own is in use too: that means this
/// broker is already running.
fn check_address(gateway: SocketAddr, own: &[SocketAddr]) -> Result<(), Failure> {
    let in_use = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
    let is_bound = |address| UdpSocket::bind(address).is_err_and(|error| in_use(&error));
    match TcpListener::bind(gateway) {
        Ok(_) => Ok(()),
        Err(error) if in_use(&error) && own.iter().any(is_bound) => Ok(()),
        Err(error) => Err(cannot_listen(gateway, &error)),
    }
}

/// No usage error, after which a service stays off: an address may come up, or become free, later.
pub(super) fn cannot_listen(address: SocketAddr, error: &io::Error) -> Failure {
    Failure::local(format!("the gateway cannot listen on {address}: {error}"))
        .with_help("stop the program that uses this address, bring the address up if it is missing, or set another gateway.listen")
}

/// Checks that callers accept the gateway's certificate, and that the owner of the data directory
/// can use the gateway's files. Root can read them all, but the service may not.
pub(crate) fn check_for_service(config: &Config, output: &Output) -> Result<(), Failure> {
    let Some(gateway) = &config.gateway else {
        return Ok(());
    };
    own_validity(gateway, &config.tls)
        .map_err(|problem| Failure::identity(problem).with_help(RENEWAL_HELP))?;
    let data = config.node.data_dir.metadata().ok();
    let service = data.filter(|data| rustix::process::geteuid().is_root() && data.uid() != ROOT);
    let jwt_keys = config.gateway_jwt().map(|(_, _, keys)| keys.to_owned());
    let files = [
        ("gateway.cert_file", Some(&gateway.cert_file)),
        ("gateway.key_file", Some(&gateway.key_file)),
        ("gateway.tokens_file", gateway.tokens_file.as_ref()),
        ("gateway.jwt.keys_file", jwt_keys.as_ref()),
    ];
    for (key, path) in files {
        let (Some(service), Some(path)) = (&service, path) else {
            continue;
        };
        let Ok(file) = path.metadata() else { continue };
        let user = service.uid();
        let group = service.gid();
        if !may_read((user, group), (file.uid(), file.gid()), file.mode()) {
            let path = path.display();
            let message = format!(
                "`{key}` {path} cannot be read by user {user}, the owner of the data directory"
            );
            let path = shell_word(path);
            return Err(Failure::identity(message)
                .with_help(format!("chown root:{group} {path} && chmod 640 {path}")));
        }
    }
    if let Some(dir) = &gateway.login_dir {
        let nearest = dir.ancestors().find(|dir| dir.exists());
        let is_writable = nearest.is_none_or(|nearest| match (&service, nearest.metadata()) {
            (Some(service), Ok(found)) => found.uid() == service.uid() || found.mode() & 0o022 != 0,
            _ => rustix::fs::access(nearest, Access::WRITE_OK).is_ok(),
        });
        if !is_writable {
            output.remark(
                &format!(
                    "the broker cannot write to `gateway.login_dir` {}, so links in it do not work",
                    dir.display()
                ),
                "remove the setting: `quorate gateway login` stores links in the cluster",
            );
        }
    }
    Ok(())
}

/// Whether a user might be able to read a file. The user is assumed to be in every group except
/// root's.
fn may_read((user, own_group): (u32, u32), (owner, group): (u32, u32), mode: u32) -> bool {
    let may_be_member = group == own_group || group != ROOT;
    owner == user || mode & 0o004 != 0 || (may_be_member && mode & 0o040 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_reads_its_own_files_and_its_groups() {
        let may_read = |file, mode| may_read((996, 996), file, mode);
        assert!(
            may_read((996, 996), 0o600)
                && may_read((ROOT, 996), 0o440)
                && may_read((ROOT, ROOT), 0o644)
        );
        assert!(!may_read((ROOT, 996), 0o600) && !may_read((ROOT, ROOT), 0o640));
    }

    #[test]
    fn address_in_use_is_refused_unless_the_broker_runs() {
        let any_port: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let (gateway, broker) = (
            TcpListener::bind(any_port).unwrap(),
            UdpSocket::bind(any_port).unwrap(),
        );
        let taken = gateway.local_addr().unwrap();
        assert!(check_address(any_port, &[any_port]).is_ok());
        assert!(check_address(taken, &[any_port]).is_err());
        assert!(check_address(taken, &[any_port, broker.local_addr().unwrap()]).is_ok());
    }
}
