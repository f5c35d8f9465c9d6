//! A CA that is not Quorate's, and brokers whose certificates it issues.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate::{Client, ClientBuilder};
use quorate_tests::{PATIENCE, ReservedPorts};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};
use rustix::process::Signal;
use rustls_pki_types::UnixTime;

use crate::process::{CommandOutput, Home, JsonProcess, kill};

pub(crate) const DAY: Duration = Duration::from_secs(86_400);
/// As Vault does.
const BACKDATED: Duration = Duration::from_secs(30);

fn now() -> Duration {
    Duration::from_secs(UnixTime::now().as_secs())
}

fn next_serial() -> SerialNumber {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    // With a high first bit, DER has a leading zero.
    SerialNumber::from(NEXT.fetch_add(1, Ordering::Relaxed) | (1 << 63))
}

/// Replaces a file at once. Only its owner may read it.
pub(crate) fn replace(path: &Path, content: &str) {
    let new = path.with_extension("new");
    fs::write(&new, content).unwrap();
    fs::set_permissions(&new, fs::Permissions::from_mode(0o600)).unwrap();
    fs::rename(new, path).unwrap();
}

pub(crate) struct CompanyCa {
    issuer: Issuer<'static, KeyPair>,
    pub(crate) serial: SerialNumber,
    /// The PEM text of the root above it, or its own.
    pub(crate) root: String,
    /// The PEM text of it and of the other CAs below the root.
    pub(crate) chain: String,
}

/// What a test needs to know of an issued certificate.
pub(crate) struct Leaf {
    pub(crate) serial: SerialNumber,
    pub(crate) not_after_s: u64,
    pub(crate) pem: String,
}

impl CompanyCa {
    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.serial_number = Some(next_serial());
        params
    }

    pub(crate) fn root(name: &str) -> Self {
        let (params, key) = (
            Self::params(name),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        );
        Self {
            root: params.self_signed(&key).unwrap().pem(),
            chain: String::new(),
            serial: params.serial_number.clone().unwrap(),
            issuer: Issuer::new(params, key),
        }
    }

    /// The CA in the files `STEM.pem` and `STEM.key`, to sign its revocation lists.
    pub(crate) fn load(stem: &Path) -> Self {
        let [root, key] =
            ["pem", "key"].map(|kind| fs::read_to_string(stem.with_extension(kind)).unwrap());
        Self {
            issuer: Issuer::from_ca_cert_pem(&root, KeyPair::from_pem(&key).unwrap()).unwrap(),
            serial: next_serial(),
            root,
            chain: String::new(),
        }
    }

    pub(crate) fn intermediate(&self, name: &str, change: impl Fn(&mut CertificateParams)) -> Self {
        let (mut params, key) = (
            Self::params(name),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        );
        change(&mut params);
        Self {
            root: self.root.clone(),
            chain: params.signed_by(&key, &self.issuer).unwrap().pem() + &self.chain,
            serial: params.serial_number.clone().unwrap(),
            issuer: Issuer::new(params, key),
        }
    }

    /// Writes `ca.pem`, a new `key.pem` and `cert.pem` for a principal of the cluster `try`.
    pub(crate) fn issue(&self, dir: &Path, principal: &str, lifetime: Duration) -> Leaf {
        self.issue_with(dir, principal, lifetime, |_| ())
    }

    pub(crate) fn issue_with(
        &self,
        dir: &Path,
        principal: &str,
        lifetime: Duration,
        change: impl Fn(&mut CertificateParams),
    ) -> Leaf {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let uri = format!("spiffe://try/{principal}").try_into().unwrap();
        params.subject_alt_names.push(SanType::URI(uri));
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        let (serial, now) = (next_serial(), now());
        params.serial_number = Some(serial.clone());
        params.not_before = date_time_ymd(1970, 1, 1) + (now - BACKDATED);
        params.not_after = date_time_ymd(1970, 1, 1) + (now + lifetime);
        change(&mut params);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let pem = params.signed_by(&key, &self.issuer).unwrap().pem();
        fs::create_dir_all(dir).unwrap();
        replace(&dir.join("ca.pem"), &self.root);
        replace(&dir.join("key.pem"), &key.serialize_pem());
        replace(&dir.join("cert.pem"), &format!("{pem}{}", self.chain));
        Leaf {
            serial,
            not_after_s: (now + lifetime).as_secs(),
            pem,
        }
    }

    /// The PEM text of a revocation list whose next update is due in this year.
    pub(crate) fn list(&self, revoked: &[&SerialNumber], due_year: i32) -> String {
        let entry = |serial: &&SerialNumber| RevokedCertParams {
            serial_number: (*serial).clone(),
            revocation_time: date_time_ymd(2000, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2000, 1, 1),
            next_update: date_time_ymd(due_year, 1, 1),
            crl_number: next_serial(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

/// Brokers with the files in the directories `broker-N` of a home.
pub(crate) struct CompanyBrokers<'a> {
    home: &'a Home,
    processes: Vec<JsonProcess>,
    pub(crate) servers: Vec<String>,
    pub(crate) gateways: Vec<SocketAddr>,
    _ports: Vec<ReservedPorts>,
}

impl<'a> CompanyBrokers<'a> {
    /// `tls`: more lines of that section.
    pub(crate) fn start(home: &'a Home, count: usize, tls: &str) -> Self {
        Self::start_at(home, count, "127.0.0.1", tls)
    }

    /// Like [`Self::start`], with the host that clients connect to.
    pub(crate) fn start_at(home: &'a Home, count: usize, host: &str, tls: &str) -> Self {
        let ports: Vec<_> = (0..count).map(|_| ReservedPorts::take()).collect();
        let numbered = || (1..).zip(ports.iter().map(ReservedPorts::first));
        let peer = |(id, port): (u16, u16)| {
            let port = port + 1;
            format!("[[peers]]\nid = {id}\nname = 'broker-{id}'\naddr = '127.0.0.1:{port}'\n")
        };
        let peers: String = numbered().map(peer).collect();
        let serve = |(id, port): (u16, u16)| {
            let (dir, peer) = (format!("broker-{id}"), port + 1);
            let config = format!(
                "[node]\nid = {id}\ncluster = 'try'\ninitial_access = 'open'\ndata_dir = '{dir}/data'\n\
                 [listeners]\nclient = '127.0.0.1:{port}'\npeer = '127.0.0.1:{peer}'\n\
                 advertise_client = '{host}:{port}'\n[gateway]\nlisten = '127.0.0.1:0'\n\
                 [tls]\npeer_ca_file = '{dir}/ca.pem'\nclient_ca_file = '{dir}/ca.pem'\ncert_file = '{dir}/cert.pem'\n\
                 key_file = '{dir}/key.pem'\n{tls}\n{peers}"
            );
            let file = format!("{dir}.toml");
            fs::write(home.path(&file), config).unwrap();
            JsonProcess::start(&mut home.command(&["serve", "--json", "--init", "--config", &file]))
        };
        let mut processes: Vec<_> = numbered().map(serve).collect();
        let addresses = processes.iter_mut().map(|process| {
            let ready = process.event("ready");
            let text = |key: &str| ready[key].as_str().unwrap().to_owned();
            (
                text("client").replace("127.0.0.1", host),
                text("gateway").parse::<SocketAddr>().unwrap(),
            )
        });
        let (servers, gateways) = addresses.unzip();
        Self {
            home,
            processes,
            servers,
            gateways,
            _ports: ports,
        }
    }

    /// Stops the only broker, and starts it again. Its gateway gets another port.
    pub(crate) fn restart(&mut self) {
        assert_eq!(self.processes[0].end(Signal::TERM), Some(0));
        let serve = ["serve", "--json", "--config", "broker-1.toml"];
        self.processes[0] = JsonProcess::start(&mut self.home.command(&serve));
        let ready = self.processes[0].event("ready");
        self.gateways[0] = ready["gateway"].as_str().unwrap().parse().unwrap();
    }

    /// Lets the brokers read their files now.
    pub(crate) fn reload(&self) {
        for process in &self.processes {
            kill(process.pid(), Signal::HUP);
        }
    }

    fn file(&self, dir: &str, name: &str) -> String {
        self.home.text_path(&format!("{dir}/{name}.pem"))
    }

    /// A client of the first broker, with the files in `dir`.
    pub(crate) fn client(&self, dir: &str) -> ClientBuilder {
        let patience = PATIENCE.as_millis().to_string();
        Client::builder()
            .servers(&self.servers[0])
            .ca_file(self.file(dir, "ca"))
            .cert_file(self.file(dir, "cert"))
            .key_file(self.file(dir, "key"))
            .set("client.request_timeout_ms", &patience)
    }

    /// Runs a command with the files in `dir`.
    pub(crate) fn run(&self, dir: &str, arguments: &[&str]) -> CommandOutput {
        let mut command = self.home.command(arguments);
        command.args(["--servers", &self.servers[0]]);
        for name in ["ca", "cert", "key"] {
            command
                .arg(format!("--{name}-file"))
                .arg(self.file(dir, name));
        }
        CommandOutput::of(&mut command)
    }
}
