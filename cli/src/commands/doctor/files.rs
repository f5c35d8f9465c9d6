//! Checks the certificate files: they exist, are valid, belong together, and the key is private.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use quorate_broker::transport::{check_client_chain, order_problem};
use quorate_certs::{CertificateReport, Identity, InspectError, KeyFileError, Role};
use quorate_protocol::internal::shell_word;

use crate::client::settings::Settings;
use crate::output::check::{Check, Status};
use crate::process::clock;

/// A certificate that expires within this time, and within a fifth of its lifetime, gives a
/// warning.
const RENEW_BEFORE: Duration = Duration::from_secs(24 * 3600);
const ISSUE: &str = "quorate cert issue client NAME --ca DIR";
const NEW_CA: &str = "replace the CAs of the cluster as the manual describes, or add their new peer-ca.pem to this file";

/// Checks the CA, the certificate and the key; returns the identity if the certificate is usable.
pub(super) fn examine(settings: &Settings) -> (Vec<Check>, Option<Identity>) {
    let path = |key: &str| settings.get(&format!("client.{key}")).map(Path::new);
    let as_text = |part: &str| {
        let detail = format!("given as text in client.{part}_pem, which the connection checks");
        let text = settings.get(&format!("client.{part}_pem"));
        text.map(|_| Check::skip(format!("{part}_file"), detail))
    };
    let (ca_check, ca) = authority(path("ca_file"));
    let (certificate_check, certificate) = certificate(path("cert_file"));
    let certificate_check = match (path("cert_file"), path("ca_file").filter(|_| ca.is_some())) {
        (Some(file), Some(ca)) => with_chain(certificate_check, file, ca),
        _ => certificate_check,
    };
    let key_check = key(path("cert_file"), path("key_file"));
    let mut checks = vec![
        as_text("ca").unwrap_or(ca_check),
        as_text("cert").unwrap_or(certificate_check),
        as_text("key").unwrap_or(key_check),
    ];
    let identity = certificate
        .as_ref()
        .and_then(|report| report.identity.clone());
    checks.push(match (&identity, &ca) {
        (Some(identity), Some(ca)) => same_cluster(identity, ca),
        (None, _) if certificate.is_some() => Check::skip(
            "identity",
            "cert_file has no URI spiffe://CLUSTER/ROLE/NAME, so the brokers need an identity rule for it",
        ),
        _ => Check::skip("identity", "needs ca_file and cert_file"),
    });
    (checks, identity)
}

fn authority(path: Option<&Path>) -> (Check, Option<CertificateReport>) {
    let (check, report) = readable("ca_file", path, quorate_certs::inspect_authority);
    let (Some(report), Some(path)) = (report, path) else {
        return (check, None);
    };
    let shown = path.display();
    if !report.authority {
        let check = Check::fail("ca_file", format!("{shown} is not a certificate authority"))
            .with_help("use the ca.pem next to the certificate");
        return (check, None);
    }
    (validity("ca_file", path, &report), Some(report))
}

fn certificate(path: Option<&Path>) -> (Check, Option<CertificateReport>) {
    let (check, report) = readable("cert_file", path, quorate_certs::inspect);
    let (Some(report), Some(path)) = (report, path) else {
        return (check, None);
    };
    let shown = path.display();
    match report.identity.as_ref().map(Identity::role) {
        None if report.authority => {
            let text = format!("{shown} is the certificate of a CA");
            (Check::fail("cert_file", text).with_help(ISSUE), None)
        }
        Some(Role::Broker) => {
            let text =
                format!("{shown} belongs to a broker; brokers do not accept it from clients");
            (Check::fail("cert_file", text).with_help(ISSUE), None)
        }
        Some(Role::Gateway) => {
            let text = format!("{shown} belongs to a gateway, which may not use topics");
            (Check::fail("cert_file", text).with_help(ISSUE), None)
        }
        _ => (validity("cert_file", path, &report), Some(report)),
    }
}

/// The check of the certificate, or what is wrong with its chain.
fn with_chain(check: Check, file: &Path, ca: &Path) -> Check {
    let (Ok(certificate), Ok(ca)) = (quorate_pem::read_file(file), quorate_pem::read_file(ca))
    else {
        return check;
    };
    let now = clock::wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    let verified = match order_problem(&certificate) {
        Some(problem) => Err(problem),
        None if check.status == Status::Fail => return check,
        None => check_client_chain(&ca, &certificate, now),
    };
    let detail = |cause: &str| format!("{}: {cause}", file.display());
    match verified {
        Ok(Some(doubt)) if check.status == Status::Ok => {
            Check::warn("cert_file", detail(&doubt.cause)).with_help(format!(
                "{}; a root CA must be in the brokers' tls.client_ca_file",
                doubt.help
            ))
        }
        Ok(_) => check,
        Err(problem) => Check::fail("cert_file", detail(&problem.cause)).with_help(problem.help),
    }
}

fn readable(
    name: &str,
    path: Option<&Path>,
    inspect: fn(&Path) -> Result<CertificateReport, InspectError>,
) -> (Check, Option<CertificateReport>) {
    let Some(path) = path else {
        let option = name.replace('_', "-");
        let check =
            Check::fail(name, "not set").with_help(format!("--{option} FILE, or use a context"));
        return (check, None);
    };
    match inspect(path) {
        Ok(report) => (Check::ok(name, ""), Some(report)),
        Err(error) => (Check::fail(name, error.to_string()).with_help(ISSUE), None),
    }
}

fn validity(name: &str, path: &Path, report: &CertificateReport) -> Check {
    let now = clock::wall();
    let shown = path.display();
    let until = quorate_json::seconds(report.not_after);
    let role = report
        .identity
        .as_ref()
        .filter(|_| !report.authority)
        .map(|identity| identity.role().to_string());
    // Only the CAs of `quorate cert init` are known to backdate.
    let of_other_ca = (!report.authority && report.issued == report.not_before)
        .then_some("renew it at the CA that has issued it");
    if report.not_after <= now {
        let help = match (of_other_ca, role) {
            (Some(help), _) => help.to_owned(),
            (None, Some(role)) => quorate::renewal_help(&role, Some(path)),
            (None, None) => NEW_CA.to_owned(),
        };
        return Check::fail(name, format!("{shown} expired {until}")).with_help(help);
    }
    if report.not_before > now {
        let from = quorate_json::seconds(report.not_before);
        // Clients do not judge that by their own clock, and a later check prints its offset.
        return Check::warn(name, format!("{shown} is not valid before {from}"))
            .with_help("compare this machine's clock with those of the brokers");
    }
    let detail = format!("{shown}, valid until {until}");
    let lifetime = report
        .not_after
        .duration_since(report.not_before)
        .unwrap_or_default();
    let warning = if report.authority {
        quorate_certs::ca_warning(lifetime)
    } else {
        RENEW_BEFORE.min(lifetime / 5)
    };
    if report.not_after < now + warning {
        let own = role.map_or(NEW_CA, |_| "quorate cert renew");
        return Check::warn(name, detail).with_help(of_other_ca.unwrap_or(own));
    }
    Check::ok(name, detail)
}

fn key(certificate: Option<&Path>, key: Option<&Path>) -> Check {
    let name = "key_file";
    let Some(key) = key else {
        return Check::fail(name, "not set").with_help("--key-file FILE, or use a context");
    };
    let shown = key.display();
    if let Err(error) = quorate_certs::check_key_file(key) {
        let help = match error {
            KeyFileError::ReadableByOthers { .. } => format!("chmod 600 {}", shell_word(&shown)),
            _ => "use the key.pem next to the certificate".to_owned(),
        };
        return Check::fail(name, error.to_string()).with_help(help);
    }
    let Some(certificate) = certificate else {
        return Check::ok(name, format!("{shown}, private"));
    };
    match quorate_certs::key_matches(certificate, key) {
        Ok(true) => Check::ok(name, format!("{shown}, private, belongs to cert_file")),
        Ok(false) => Check::fail(name, format!("{shown} does not belong to cert_file"))
            .with_help("use the key.pem next to the certificate"),
        Err(error) => Check::fail(name, error.to_string()),
    }
}

fn same_cluster(identity: &Identity, ca: &CertificateReport) -> Check {
    let cluster = format!("spiffe://{}", identity.cluster());
    match ca.uris.as_slice() {
        [uri] if *uri != cluster => Check::fail(
            "identity",
            format!("{identity}, but ca_file belongs to {uri}"),
        )
        .with_help("use the ca.pem next to the certificate"),
        _ => Check::ok("identity", identity.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use quorate_certs::{InitRequest, Initialised};

    use super::*;

    fn cluster(dir: &Path, name: &str) -> Initialised {
        quorate_certs::init(&InitRequest {
            cluster: name.to_owned(),
            out: dir.join(name),
            brokers: Vec::new(),
            development: false,
            now: clock::wall(),
        })
        .unwrap()
    }

    fn statuses(ca: &Path, certificate: &Path, key: &Path) -> Vec<Status> {
        let mut settings = Settings::default();
        for (name, path) in [
            ("ca_file", ca),
            ("cert_file", certificate),
            ("key_file", key),
        ] {
            settings.flag(&format!("client.{name}"), path.display().to_string());
        }
        examine(&settings)
            .0
            .iter()
            .map(|check| check.status)
            .collect()
    }

    #[test]
    fn files_of_one_identity_pass_all_checks() {
        let dir = tempfile::tempdir().unwrap();
        let admin = cluster(dir.path(), "a").admin;
        let found = statuses(
            &admin.ca_file,
            &admin.cert_file,
            admin.key_file.as_ref().unwrap(),
        );
        assert_eq!(found, [Status::Ok; 4]);
    }

    #[test]
    fn help_matches_the_problem_of_the_key_file() {
        let help = |path: &Path| key(None, Some(path)).help.unwrap();
        assert!(help(Path::new("/none/key.pem")).contains("next to the certificate"));
        let dir = tempfile::tempdir().unwrap();
        let open = dir.path().join("key.pem");
        fs::write(&open, "").unwrap();
        fs::set_permissions(&open, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(help(&open).starts_with("chmod 600"));
    }

    #[test]
    fn wrong_file_fails_its_own_check() {
        let dir = tempfile::tempdir().unwrap();
        let (a, b) = (
            cluster(dir.path(), "a").admin,
            cluster(dir.path(), "b").admin,
        );
        let (a_key, b_key) = (a.key_file.unwrap(), b.key_file.unwrap());
        let found = statuses(&b.ca_file, &a.cert_file, &b_key);
        assert_eq!(found, [Status::Ok, Status::Ok, Status::Fail, Status::Fail]);
        fs::set_permissions(&a_key, fs::Permissions::from_mode(0o644)).unwrap();
        let found = statuses(&a.cert_file, Path::new("/none"), &a_key);
        assert_eq!(
            found,
            [Status::Fail, Status::Fail, Status::Fail, Status::Skip]
        );
    }

    #[test]
    fn ca_is_warned_of_until_its_replacement_is_in_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let ending_in = |days: u32| {
            let made = quorate_certs::init(&InitRequest {
                cluster: "a".to_owned(),
                out: dir.path().join(days.to_string()),
                brokers: Vec::new(),
                development: false,
                now: clock::wall() + RENEW_BEFORE * days - quorate_certs::CA_LIFETIME,
            });
            made.unwrap().peer_ca
        };
        let (soon, later) = (ending_in(182), ending_in(184));
        let status = |file: &Path| authority(Some(file)).0.status;
        assert_eq!([status(&soon), status(&later)], [Status::Warn, Status::Ok]);
        fs::write(
            &soon,
            [&soon, &later].map(|file| fs::read(file).unwrap()).concat(),
        )
        .unwrap();
        assert_eq!(status(&soon), Status::Ok);
    }
}
