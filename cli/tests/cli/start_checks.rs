//! `serve --check`, `doctor` and the check before a restart give the verdict of a real start.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use quorate_tests::long_timeout_variables;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType, date_time_ymd,
};
use rustix::process::Signal;

use crate::broker::administrator;
use crate::company_ca::{CompanyCa, DAY, Leaf};
use crate::process::{CommandOutput, Home, JsonProcess, kill, read};

const CONFIG: &str = "[node]\nid = 7\ncluster = 'try'\ndata_dir = 'data'\n\
    [listeners]\nclient = '127.0.0.1:0'\npeer = '127.0.0.1:0'\n\
    [tls]\npeer_ca_file = 'tls/ca.pem'\nclient_ca_file = 'tls/client-ca.pem'\ncert_file = 'tls/cert.pem'\nkey_file = 'tls/key.pem'\n";
const SERVE: [&str; 4] = ["serve", "--config", "quorate.toml", "--json"];
const GATEWAY: &str = "gateway.listen=127.0.0.1:0";
const AUTHORITY: &str = "authority.dir=ca";
const OTHER_HOST: &str = "listeners.client=127.0.0.2:0";

/// A broker that has run once. Its paths are relative, so it can be copied.
fn stopped_broker() -> Home {
    let home = Home::new();
    home.json(&[
        "cert",
        "init",
        "--cluster",
        "try",
        "--out",
        "ca",
        "--broker",
        "broker-7=127.0.0.1",
    ]);
    fs::rename(home.path("ca/brokers/broker-7"), home.path("tls")).unwrap();
    write(&home, "quorate.toml", CONFIG);
    assert_eq!(start(&home, &["--init"]), None);
    home
}

/// Starts the broker, and stops it when it is ready. Otherwise returns how it has ended.
fn start(home: &Home, arguments: &[&str]) -> Option<(i32, String)> {
    let mut command = home.command(&[&SERVE, arguments].concat());
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let ready = BufReader::new(child.stdout.as_mut().unwrap())
        .lines()
        .next()
        .is_some();
    if ready {
        kill(child.id().try_into().unwrap(), Signal::TERM);
    }
    let ended = CommandOutput::from(child.wait_with_output().unwrap());
    (!ready).then_some((ended.code, ended.stderr))
}

fn write(home: &Home, name: &str, content: &str) {
    fs::write(home.path(name), content).unwrap();
}

fn remove(home: &Home, name: &str) {
    let path = home.path(name);
    if path.is_dir() {
        fs::remove_dir_all(path).unwrap();
    } else {
        fs::remove_file(path).unwrap();
    }
}

fn set_key_mode(home: &Home, mode: u32) {
    fs::set_permissions(home.path("tls/key.pem"), fs::Permissions::from_mode(mode)).unwrap();
}

fn authority(name: &str) -> (CertificateParams, KeyPair) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (
        params,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
}

/// Gives the broker a certificate from an intermediate CA of another root, which it then trusts
/// too.
fn issue(home: &Home, with_intermediate: bool, change: fn(&mut CertificateParams)) {
    let ((root, root_key), (middle, middle_key)) = (authority("root"), authority("issuing"));
    let trusted = fs::read_to_string(home.path("tls/ca.pem")).unwrap();
    write(
        home,
        "tls/ca.pem",
        &(trusted + &root.self_signed(&root_key).unwrap().pem()),
    );
    let intermediate = middle
        .signed_by(&middle_key, &Issuer::new(root, root_key))
        .unwrap();
    let mut leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    leaf.subject_alt_names.push(SanType::URI(
        "spiffe://try/broker/broker-7".try_into().unwrap(),
    ));
    leaf.extended_key_usages = vec![ServerAuth, ClientAuth];
    leaf.is_ca = IsCa::ExplicitNoCa;
    change(&mut leaf);
    let key = KeyPair::from_pem(&fs::read_to_string(home.path("tls/key.pem")).unwrap()).unwrap();
    let mut chain = leaf
        .signed_by(&key, &Issuer::new(middle, middle_key))
        .unwrap()
        .pem();
    if with_intermediate {
        chain += &intermediate.pem();
    }
    write(home, "tls/cert.pem", &chain);
}

fn for_servers_only(home: &Home) {
    issue(home, true, |leaf| {
        leaf.extended_key_usages = vec![ServerAuth]
    });
}

fn expired(home: &Home) {
    issue(home, true, |leaf| {
        leaf.not_after = date_time_ymd(2001, 1, 1)
    });
}

/// A change of the files, settings, and a part of the error; `None` if the broker starts.
type Input = (fn(&Home), &'static [&'static str], Option<&'static str>);

const CERTIFICATES: &[Input] = &[
    (|_| (), &[], None),
    (|home| issue(home, true, |_| ()), &[GATEWAY], None),
    (
        for_servers_only,
        &[],
        Some("it lacks the extended key usage clientAuth"),
    ),
    (
        |home| {
            issue(home, true, |leaf| {
                leaf.extended_key_usages = vec![ClientAuth]
            })
        },
        &[],
        Some("it lacks the extended key usage serverAuth"),
    ),
    (
        |home| issue(home, false, |_| ()),
        &[],
        Some("an intermediate CA is missing"),
    ),
    (expired, &[], Some("expired")),
    (
        |home| {
            issue(home, true, |leaf| {
                leaf.not_before = date_time_ymd(3000, 1, 1)
            })
        },
        &[],
        Some("tls.cert_file"),
    ),
    (|_| (), &["node.name=broker-8"], Some("but this broker is")),
    (
        |_| (),
        &["tls.peer_ca_file=tls/client-ca.pem"],
        Some("tls.cert_file"),
    ),
    (
        |home| write(home, "tls/client-ca.pem", "text"),
        &[],
        Some("tls.client_ca_file"),
    ),
    (
        |_| (),
        &["tls.key_file=ca/peer-ca.key"],
        Some("does not belong"),
    ),
    (
        |home| write(home, "tls/key.pem", "text"),
        &[],
        Some("tls/key.pem cannot be used"),
    ),
    (|home| set_key_mode(home, 0o644), &[], Some("has mode")),
    (
        |home| remove(home, "tls/cert.pem"),
        &[],
        Some("tls.cert_file"),
    ),
    (
        |_| (),
        &[OTHER_HOST, GATEWAY],
        Some("does not name 127.0.0.2"),
    ),
];

const CRL: &str = "tls.crl_file=crl.pem";

/// Gives the broker a certificate of a company's CA, and writes the file that `text` makes of that
/// CA and the certificate.
fn with_company(home: &Home, file: &str, text: fn(&CompanyCa, &Leaf) -> String) {
    let ca = CompanyCa::root("root").intermediate("issuing", |_| ());
    let leaf = ca.issue(&home.path("tls"), "broker/broker-7", DAY);
    write(home, file, &text(&ca, &leaf));
}

const COMPANY: &[Input] = &[
    (
        |home| with_company(home, "crl.pem", |ca, _| ca.list(&[], 2001)),
        &[CRL, GATEWAY],
        None,
    ),
    (|_| (), &[CRL], Some("cannot read `tls.crl_file`")),
    (
        |home| write(home, "crl.pem", ""),
        &[CRL],
        Some("it is empty"),
    ),
    (
        |home| with_company(home, "crl.pem", |ca, leaf| ca.list(&[&leaf.serial], 3000)),
        &[CRL],
        Some("is revoked"),
    ),
    (
        |home| {
            with_company(home, "crl.pem", |_, _| {
                CompanyCa::root("issuing").list(&[], 3000)
            })
        },
        &[CRL],
        Some("list 1 of `CN=issuing` has a wrong signature"),
    ),
    (
        |home| {
            write(
                home,
                "crl.pem",
                &read(&home.path("tls/ca.pem")).replace("CERTIFICATE", "X509 CRL"),
            )
        },
        &[CRL],
        Some("list 1 is damaged"),
    ),
    (
        // The intermediate CA is trusted by itself, and its root has revoked it.
        |home| {
            let root = CompanyCa::root("root");
            let ca = root.intermediate("issuing", |_| ());
            ca.issue(&home.path("tls"), "broker/broker-7", DAY);
            write(home, "tls/ca.pem", &ca.chain);
            write(home, "crl.pem", &root.list(&[&ca.serial], 3000));
        },
        &[CRL],
        Some("is revoked"),
    ),
    (
        |home| {
            with_company(home, "tls/client-ca.pem", |ca, _| {
                format!("{}{}", ca.root, ca.list(&[], 3000))
            })
        },
        &[],
        Some("`tls.crl_file` names"),
    ),
    (
        |home| {
            with_company(home, "tls/cert.pem", |ca, leaf| {
                format!("{}{}", ca.chain, leaf.pem)
            })
        },
        &[],
        Some("wrong order"),
    ),
];

const OWN_AUTHORITY: &[Input] = &[
    (
        |home| remove(home, "tls/cert.pem"),
        &[AUTHORITY, GATEWAY],
        None,
    ),
    (
        |home| set_key_mode(home, 0o660),
        &[AUTHORITY, GATEWAY],
        None,
    ),
    (expired, &[AUTHORITY], Some("authority.dir")),
    (
        |home| remove(home, "ca/peer-ca.key"),
        &[AUTHORITY],
        Some("authority.dir"),
    ),
    (
        |home| write(home, "tls/key.pem", "text"),
        &[AUTHORITY, "tls.cert_file=tls/new.pem"],
        Some("key.pem"),
    ),
];

const OTHER_FILES: &[Input] = &[
    (
        |_| (),
        &[GATEWAY, "gateway.cert_file=absent"],
        Some("gateway.cert_file"),
    ),
    (
        |_| (),
        &[GATEWAY, "gateway.key_file=ca/peer-ca.key"],
        Some("gateway.key_file"),
    ),
    (
        |_| (),
        &[GATEWAY, "gateway.tokens_file=absent"],
        Some("gateway.tokens_file"),
    ),
    (|_| (), &["logging.audit_file=audit.log"], None),
    (
        |_| (),
        &["logging.audit_file=/dev/stdout"],
        Some("name a regular file"),
    ),
    (
        |_| (),
        &["logging.audit_file=absent/audit.log"],
        Some("logging.audit_file"),
    ),
    (
        |_| (),
        &["logging.audit_file=tls"],
        Some("logging.audit_file"),
    ),
    (
        |_| (),
        &["node.id=8", "node.name=broker-7"],
        Some("belongs to broker 7"),
    ),
    (
        |home| remove(home, "data"),
        &[],
        Some("is broker 7 of a cluster"),
    ),
    (
        |home| remove(home, "data/storage.json"),
        &[],
        Some("no storage.json"),
    ),
    (
        |home| write(home, "data/storage.json", "text"),
        &[],
        Some("storage.json"),
    ),
    (
        |home| remove(home, "data/founding"),
        &[],
        Some("founding is missing"),
    ),
    (
        |home| write(home, "data/founding", "text"),
        &[],
        Some("founding"),
    ),
    (|home| write(home, "data/level", "text"), &[], None),
    (
        |home| {
            remove(home, "data/lock");
            fs::create_dir(home.path("data/lock")).unwrap();
        },
        &[],
        Some("lock"),
    ),
    (
        |home| remove(home, "data/state/partitions"),
        &[],
        Some("partitions is missing"),
    ),
    (
        |home| write(home, "data/state/metadata", "text"),
        &[],
        Some("metadata is damaged"),
    ),
];

/// The names and the checksums of all files.
fn files(home: &Home) -> String {
    let mut find = home.program("find");
    CommandOutput::of(find.args([
        ".", "-type", "d", "-print", "-o", "-exec", "cksum", "{}", "+",
    ]))
    .stdout
}

fn assert_same_verdicts(inputs: &[Input]) {
    let original = stopped_broker();
    for (row, (change, settings, error)) in inputs.iter().enumerate() {
        let home = Home::new();
        let copied = home
            .program("cp")
            .args(["-Rp", &original.text_path("."), "."])
            .status();
        assert!(copied.unwrap().success());
        change(&home);
        let set: Vec<_> = settings
            .iter()
            .flat_map(|setting| ["--set", setting])
            .collect();
        let before = files(&home);
        let check = home.run(&[&SERVE[..], &["--check"], &set].concat());
        assert_eq!(files(&home), before, "row {row}");
        let mut doctor = home.command(&["doctor", "--config", "quorate.toml"]);
        // With any setting of a client, `doctor` expects a cluster to connect to.
        for (name, _) in long_timeout_variables() {
            doctor.env_remove(name);
        }
        let doctor = CommandOutput::of(doctor.args(&set));
        // The checks of a client follow, which have no context.
        let (doctor, _) = doctor.stdout.split_once("  settings  ").unwrap();
        let (doctor, _) = doctor.rsplit_once('\n').unwrap();
        let failed = start(&home, &set);
        let Some(error) = error else {
            assert_eq!(
                (check.code, doctor.contains("FAIL"), failed),
                (0, false, None),
                "row {row}: {}{doctor}",
                check.stderr
            );
            continue;
        };
        let (code, log) = failed.unwrap_or_else(|| panic!("row {row} has started"));
        assert_eq!(
            (check.code, doctor.contains("FAIL")),
            (code, true),
            "row {row}: {log}"
        );
        for said in [&check.stderr, doctor, &log] {
            assert!(said.contains(error), "row {row}: {said}");
        }
    }
}

#[quorate_tests::test]
fn checks_agree_with_a_start_on_certificates() {
    assert_same_verdicts(CERTIFICATES);
}

#[quorate_tests::test]
fn checks_agree_with_a_start_that_issues_its_certificate() {
    assert_same_verdicts(OWN_AUTHORITY);
}

#[quorate_tests::test]
fn checks_agree_with_a_start_on_lists_and_chains() {
    assert_same_verdicts(COMPANY);
}

#[quorate_tests::test]
fn checks_agree_with_a_start_on_other_files() {
    assert_same_verdicts(OTHER_FILES);
}

#[quorate_tests::test]
fn host_is_added_before_the_gateway_needs_it() {
    let home = stopped_broker();
    let set = ["--set", AUTHORITY, "--set", GATEWAY, "--set", OTHER_HOST];
    assert_eq!(home.run(&[&SERVE[..], &["--check"], &set].concat()).code, 0);
    assert_eq!(start(&home, &set), None);
}

#[quorate_tests::test]
fn broker_that_could_not_start_again_stays_up() {
    let home = stopped_broker();
    let mut broker = JsonProcess::start(&mut home.command(&SERVE));
    let admin = administrator(&home, &broker.event("ready"));
    let restart = |more: &[&str]| {
        CommandOutput::of(
            home.command(&["cluster", "restart", "7"])
                .args(more)
                .args(&admin),
        )
    };
    let possible = restart(&["--dry-run"]);
    assert_eq!(possible.code, 0, "{}{}", possible.stdout, possible.stderr);
    for_servers_only(&home);
    let refused = restart(&[]);
    assert_eq!(refused.code, 1);
    assert!(
        refused.stderr.contains("usage clientAuth")
            && refused.stderr.contains("no broker was stopped"),
        "{}",
        refused.stderr
    );
    assert_eq!(broker.end(Signal::TERM), Some(0));
}
