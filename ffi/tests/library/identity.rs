//! C and Python programs whose certificates have names that only identity rules map to a principal.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use quorate_broker::config::Config;
use quorate_broker::{Broker, InitMode};
use quorate_tests::InProcess;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};

use crate::compilers::{CC, program_file};
use crate::support;
use crate::support::{require, run};

const RULES: &str = "
[[identity]]
from = 'cn'
match = '{app}.{team}.example.org'
principal = 'client/{team}/{app}'
[[identity]]
from = 'dns'
match = '{app}.{team}.svc'
principal = 'client/{team}/{app}'
[[identity]]
from = 'uri'
match = 'spiffe://example.org/ns/{team}/sa/{app}'
principal = 'client/{team}/{app}'
[[identity]]
from = 'quorate'
";
const PYTHON: &str = "
import sys, quorate.blocking
with quorate.blocking.Client() as client:
    client.admin.create_topic(sys.argv[1])
";

/// A certificate for the application `web` of the team `shop`, with one kind of name.
fn named(kind: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let (subject, names) = (
        &mut params.distinguished_name,
        &mut params.subject_alt_names,
    );
    match kind {
        "cn" => subject.push(DnType::CommonName, "web.shop.example.org"),
        "dns" => names.push(SanType::DnsName("web.shop.svc".try_into().unwrap())),
        _ => names.push(SanType::URI(
            "spiffe://example.org/ns/shop/sa/web".try_into().unwrap(),
        )),
    }
    params
}

#[quorate_tests::test]
fn c_and_python_get_the_principal_of_each_kind_of_name() {
    let (single, dir) = (InProcess::single("test"), support::scratch());
    let made = &single.files.certificates;
    let read = |path: &std::path::Path| fs::read_to_string(path).unwrap();
    let cas = dir.path().join("cas.pem");
    fs::write(&cas, read(&made.peer_ca) + &read(&made.client_ca)).unwrap();
    let file = single.files.write_config(1, &[]).unwrap();
    fs::write(&file, format!("{}{RULES}ca_file = {cas:?}\n", read(&file))).unwrap();
    let config = Config::load(Some(&file), [], &[]).unwrap();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
    let started = Broker::start(config, InitMode::Init, single.environment());
    let broker = runtime.block_on(started).unwrap();
    let builder = single.builder(broker.client_address());
    let admin = runtime.block_on(async { builder.await }).unwrap();

    let ca_key = KeyPair::from_pem(&read(&made.dir.join("client-ca.key"))).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read(&made.client_ca), ca_key).unwrap();
    let source = program_file("ffi/tests/library/programs/create.c");
    let program = CC.build(&source, &[], dir.path());
    let has_python = require("identity rules in Python", "python3");
    for kind in ["cn", "dns", "uri"] {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = named(kind).signed_by(&key, &issuer).unwrap();
        let [cert_file, key_file] = ["cert.pem", "key.pem"].map(|name| dir.path().join(name));
        fs::write(&cert_file, certificate.pem()).unwrap();
        fs::write(&key_file, key.serialize_pem()).unwrap();
        fs::set_permissions(&key_file, fs::Permissions::from_mode(0o600)).unwrap();
        let mut python = Command::new("python3");
        python
            .args(["-B", "-c", PYTHON])
            .env("PYTHONPATH", support::workspace().join("python/src"))
            .env(
                "QUORATE_LIBRARY",
                support::library().shared.join("libquorate.so.0"),
            );
        let python = has_python.then_some(("python", python));
        for (language, mut command) in [("c", Command::new(&program))].into_iter().chain(python) {
            let topic = format!("{language}.{kind}");
            run(command
                .arg(&topic)
                .env_remove("QUORATE_CONTEXT")
                .env("XDG_CONFIG_HOME", dir.path())
                .env(
                    "QUORATE_CLIENT__SERVERS",
                    broker.client_address().to_string(),
                )
                .env("QUORATE_CLIENT__CA_FILE", &made.peer_ca)
                .env("QUORATE_CLIENT__CERT_FILE", &cert_file)
                .env("QUORATE_CLIENT__KEY_FILE", &key_file)
                .env("QUORATE_CLIENT__CONNECT_TIMEOUT_MS", "600000")
                .env("QUORATE_CLIENT__REQUEST_TIMEOUT_MS", "600000"));
            let history = runtime.block_on(admin.admin().history(&topic)).unwrap();
            let authors: Vec<_> = history.iter().map(|entry| &entry.principal).collect();
            assert_eq!(authors, ["client/shop/web"], "{topic}");
        }
    }
    runtime.block_on(broker.drain(Duration::ZERO));
}
