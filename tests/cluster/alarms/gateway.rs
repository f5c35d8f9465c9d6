//! The alarms about a gateway and revocation lists, from `quorate serve` to the output of
//! `quorate cluster status`.

use std::fs;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use quorate_tests::{
    ClusterFiles, FIXED_SPACE, InProcess, ReservedPorts, client_builder, client_options,
    client_variables, program,
};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::alarms::Walk;
use crate::alarms::lab::{Lab, usual_names};

/// An empty revocation list whose successor is due in this year.
fn revocation_list(due_year: i32) -> String {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = Issuer::new(
        authority,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(due_year.min(2020) - 1, 1, 1),
        next_update: date_time_ymd(due_year, 1, 1),
        crl_number: SerialNumber::from(u64::from(due_year.unsigned_abs())),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(&issuer).unwrap().pem().unwrap()
}

/// A list of the brokers' CA that names the certificate of broker 1, and its successor that does
/// not.
fn lists_about_broker(files: &ClusterFiles) -> [String; 2] {
    let made = &files.certificates;
    let key = fs::read_to_string(made.dir.join("peer-ca.key")).unwrap();
    let authority = fs::read_to_string(&made.peer_ca).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&authority, KeyPair::from_pem(&key).unwrap()).unwrap();
    let serial = u128::from_str_radix(&made.brokers[0].serial, 16).unwrap();
    let mut list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(3000, 1, 1),
        crl_number: SerialNumber::from(1_u64),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: SerialNumber::from_slice(&serial.to_be_bytes()),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let first = list.signed_by(&issuer).unwrap().pem().unwrap();
    list.crl_number = SerialNumber::from(2_u64);
    list.revoked_certs.clear();
    [first, list.signed_by(&issuer).unwrap().pem().unwrap()]
}

fn key_set() -> String {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    // The point is uncompressed: one byte, and both coordinates.
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let [x, y] = [x, y].map(|number| BASE64_URL_SAFE_NO_PAD.encode(number));
    json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]}).to_string()
}

/// Returns the process and its address for clients.
async fn serve(broker: &mut InProcess) -> (Child, String) {
    let files = &Arc::clone(&broker.files);
    let dir = files.dir.path().display();
    broker.options(1).config_end = format!(
        "\n[gateway]\nlisten = \"127.0.0.1:0\"\ntokens_file = \"{dir}/tokens\"\n\
         [gateway.jwt]\nissuer = \"https://login.example.org\"\naudience = \"test\"\nkeys_file = \"{dir}/keys\"\n\
         [[identity]]\nfrom = \"jwt:sub\"\nmatch = \"{{name}}\"\nprincipal = \"client/{{name}}\"\n{}",
        usual_names(files)
    );
    let mut process = Command::new(program())
        .args([
            "serve",
            "--json",
            "--init",
            "--parent",
            &std::process::id().to_string(),
        ])
        .args([
            "--set",
            &format!("tls.crl_file={dir}/lists"),
            "--set",
            "logging.level=warn",
        ])
        .arg("--config")
        .arg(broker.write_config(1, &[]))
        .envs([FIXED_SPACE])
        .stdout(Stdio::piped())
        .stderr(fs::File::create(files.dir.path().join("log")).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut line = String::new();
    let mut output = BufReader::new(process.stdout.as_mut().unwrap());
    output.read_line(&mut line).await.unwrap();
    let ready: Value = serde_json::from_str(&line).unwrap_or_default();
    let log = fs::read_to_string(files.dir.path().join("log")).unwrap();
    assert!(ready["client"].is_string(), "{line}{log}");
    (process, ready["client"].as_str().unwrap().to_owned())
}

pub(super) async fn watched_files(walk: &Walk) {
    let mut broker = InProcess::of(1);
    let files = Arc::clone(&broker.files);
    let write = |name: &str, content: &str| {
        let file = files.dir.path().join(name);
        fs::write(&file, content).unwrap();
        fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
    };
    let write_valid = |due_year| {
        write("tokens", "");
        write("keys", &key_set());
        write("lists", &revocation_list(due_year));
    };
    write_valid(2001);
    let (_process, address) = serve(&mut broker).await;
    let identity = &files.certificates.admin;
    let client = client_builder(identity, &address).await.unwrap();
    let admin = &client.admin();
    for name in ["tokens", "keys", "lists"] {
        write(name, "damaged");
    }
    let mut alarms = Vec::new();
    for code in [
        "crl_stale",
        "crl_reload",
        "tokens_reload",
        "jwt_keys_reload",
    ] {
        alarms.push(walk.raised(admin, code, "broker 1").await);
    }

    let mut status = Command::new(program());
    status
        .args(["cluster", "status"])
        .env("XDG_CONFIG_HOME", files.dir.path());
    status.envs(client_variables(client_options(identity, &address)));
    let printed = String::from_utf8(status.output().await.unwrap().stdout).unwrap();
    assert!(
        printed.contains("alarm tokens_reload: broker 1: "),
        "{printed}"
    );

    write_valid(3000);
    let [revoking, successor] = lists_about_broker(&files);
    write("lists", &revoking);
    for alarm in alarms {
        alarm.ended(admin).await;
    }
    let revoked = walk.raised(admin, "certificate_revoked", "broker 1").await;
    write("lists", &successor);
    revoked.ended(admin).await;
}

pub(super) async fn wrong_address(walk: &Walk) {
    let (mut lab, ports) = (Lab::of(2), ReservedPorts::take());
    let [client, peer] = [0, 1].map(|offset| format!("127.0.0.1:{}", ports.first() + offset));
    lab.set(1, "listeners.peer", &peer);
    lab.options(1).config_end = "\n[gateway]\nlisten = \"127.0.0.1:0\"\n".to_owned();
    let mut process = Command::new(program())
        .args(["serve", "--json", "--init", "--parent"])
        .arg(std::process::id().to_string())
        .args(["--set", &format!("listeners.client={client}")])
        .args(["--set", &format!("listeners.peer={peer}")])
        .args(["--set", "logging.level=error", "--config"])
        .arg(lab.write_config(1, &lab.peers))
        .envs([FIXED_SPACE])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    lab.set(2, "listeners.advertise_client", &client);
    lab.start(&[2]).await;
    let mut lines = BufReader::new(process.stdout.as_mut().unwrap()).lines();
    assert!(lines.next_line().await.unwrap().unwrap().contains("ready"));
    let identity = &lab.files.certificates.admin;
    let admin = &client_builder(identity, &client).await.unwrap().admin();
    let alarm = walk.raised(admin, "gateway_cannot_reach", "broker 2").await;

    let own = lab.sockets_of(2).client.to_string();
    lab.set(2, "listeners.advertise_client", &own);
    lab.restart(2).await;
    alarm.ended(admin).await;
}
