//! Issues each kind of credential.

use std::cell::RefCell;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use quorate::BrokerId;
use quorate::admin::{Admin, GatewayTokenKind};
use quorate_certs::{Authority, ClientFiles, IssueRequest, Issued, Role, SigningRequest};
use quorate_protocol::StorageId;
use quorate_tests::{PATIENCE, client_builder, now};
use rustls::ClientConfig;
use serde_json::json;

use crate::company_ca::{CompanyCa, DAY};
use crate::lockout::cells::{Credential, Row, Source, Way};
use crate::lockout::quic::{FIRST, PlayedMember, SUCCESSOR};
use crate::lockout::site::Site;

/// For how long after its `exp` a gateway accepts a JWT.
const JWT_TOLERANCE: Duration = Duration::from_secs(60);

/// A principal with a credential. Fields that its kind does not have are empty.
pub(super) struct Holder {
    pub(super) row: Row,
    /// How it will be withdrawn; `None` for a bystander.
    pub(super) way: Option<Way>,
    /// Makes its names unique. It is also the id of a broker.
    pub(super) number: u16,
    /// The directory of its certificate.
    pub(super) dir: PathBuf,
    /// The header line with its token or cookie.
    pub(super) header: RefCell<String>,
    /// Its unused login links.
    pub(super) links: RefCell<Vec<String>>,
    pub(super) join_token: Option<u64>,
    pub(super) receipt: String,
    /// The signing request that it sends with a join token, or its address as a broker.
    pub(super) wanted: String,
}

impl Holder {
    /// `lifetime` is that of the credential, if it is to expire.
    pub(super) async fn issue(
        site: &Site,
        row: Row,
        way: Option<Way>,
        foreign: &CompanyCa,
        lifetime: Duration,
    ) -> Self {
        let number = site.number();
        let mut holder = Self {
            row,
            way,
            number,
            dir: site.files.home.path(&format!("holder-{number}")),
            header: RefCell::default(),
            links: RefCell::default(),
            join_token: None,
            receipt: String::new(),
            wanted: String::new(),
        };
        let lifetime = if way == Some(Way::Expiry) {
            lifetime
        } else {
            DAY
        };
        match row.0 {
            Credential::Client | Credential::Admin | Credential::Gateway => {
                holder.certify(site, foreign, lifetime);
            }
            Credential::Broker => {
                holder.certify(site, foreign, lifetime);
                holder.wanted = silent_address(site);
                let added =
                    site.admin()
                        .add_broker(holder.broker(), &holder.name(), &holder.wanted);
                added.await.unwrap();
                holder.start_broker(site, &holder.dir, FIRST).await;
            }
            Credential::JoinToken | Credential::BrokerToken => {
                holder.create_join_token(site, lifetime).await;
            }
            Credential::Token => {
                let token = holder
                    .secret(site, GatewayTokenKind::Bearer, lifetime)
                    .await;
                holder.header.replace(bearer(&token));
            }
            Credential::Jwt => holder.sign(site, lifetime),
            Credential::Link | Credential::Login => holder.create_links(site, lifetime).await,
            Credential::Receipt => {
                holder.certify(site, foreign, DAY);
                holder.receipt = holder.take_job(site, lifetime).await;
            }
        }
        holder
    }

    async fn start_broker(&self, site: &Site, dir: &Path, storage: StorageId) {
        let holder = self;
        PlayedMember {
            holder,
            dir,
            storage,
        }
        .start(site)
        .await;
    }

    /// Starts a broker with the same name, a new key and a new data directory.
    pub(super) async fn start_successor(&self, site: &Site) {
        let dir = self.dir.with_extension("successor");
        self.issue_own(site, (Role::Broker, &self.name()), dir.clone(), DAY);
        self.start_broker(site, &dir, SUCCESSOR).await;
    }

    const fn role(&self) -> Role {
        match self.row.0 {
            Credential::Admin | Credential::Link | Credential::Login => Role::Admin,
            Credential::Gateway => Role::Gateway,
            Credential::Broker | Credential::BrokerToken => Role::Broker,
            Credential::Client
            | Credential::JoinToken
            | Credential::Token
            | Credential::Jwt
            | Credential::Receipt => Role::Client,
        }
    }

    /// Also the name of its consumer group.
    pub(super) fn name(&self) -> String {
        format!("holder-{}", self.number)
    }

    pub(super) fn principal(&self) -> String {
        format!("{}/{}", self.role(), self.name())
    }

    pub(super) const fn broker(&self) -> BrokerId {
        BrokerId::new(self.number)
    }

    /// The serial number of its certificate, in hexadecimal digits.
    pub(super) fn serial(&self) -> String {
        let report = quorate_certs::inspect(&self.dir.join("cert.pem"));
        report.unwrap().serial
    }

    /// The name of the administrator that creates its token or link, if that one is to be revoked.
    pub(super) fn author(&self) -> String {
        format!("author-{}", self.number)
    }

    async fn creator(&self, site: &Site) -> Admin {
        if self.way != Some(Way::RevokeAuthor) {
            return site.admin();
        }
        let dir = site.files.home.path(&format!("author-{}", site.number()));
        let issued = self.issue_own(site, (Role::Admin, &self.author()), dir, DAY);
        let client = client_builder(&issued, &site.files.servers());
        client.request_timeout(PATIENCE).await.unwrap().admin()
    }

    fn issue_own(&self, site: &Site, who: (Role, &str), dir: PathBuf, ttl: Duration) -> Issued {
        let (role, name) = who;
        let host = (role == Role::Broker).then(|| "127.0.0.1".to_owned());
        let request = IssueRequest {
            role,
            name: name.to_owned(),
            sans: host.into_iter().collect(),
            ttl: Some(ttl),
            csr: None,
            out: Some(dir),
            now: now(),
        };
        let authority = Authority::load(&site.files.own.of(self.way).dir).unwrap();
        authority.issue(&request).unwrap()
    }

    fn certify(&self, site: &Site, foreign: &CompanyCa, lifetime: Duration) {
        match self.row.1 {
            Source::Cluster => {
                self.issue_own(
                    site,
                    (self.role(), &self.name()),
                    self.dir.clone(),
                    lifetime,
                );
            }
            Source::Outside => drop(foreign.issue(&self.dir, &self.principal(), lifetime)),
        }
    }

    async fn create_join_token(&mut self, site: &Site, lifetime: Duration) {
        let principal;
        (principal, self.wanted) = if self.row.0 == Credential::BrokerToken {
            ("broker".to_owned(), silent_address(site))
        } else {
            (self.principal(), SigningRequest::create().unwrap().request)
        };
        let (admin, request) = (self.creator(site).await, SigningRequest::create().unwrap());
        let token = admin.create_join_token(&principal, &request.request);
        let token = token.valid_for(lifetime).await.unwrap();
        let id = format!("{:016x}", token.id);
        if matches!(self.way, Some(Way::RemoveCa | Way::IdentityRule)) {
            // As if the token were from the time when the earlier CA signed.
            self.issue_own(site, (Role::Join, &id), self.dir.clone(), lifetime);
        } else {
            let files = ClientFiles {
                ca: token.ca,
                certificate: token.certificate,
                key: request.key,
            };
            files.write(&self.dir).unwrap();
        }
        self.join_token = Some(token.id);
    }

    /// Creates a bearer token or a login link.
    async fn secret(&self, site: &Site, kind: GatewayTokenKind, lifetime: Duration) -> String {
        let (principal, home) = (self.principal(), &site.files.home);
        let until = now().duration_since(UNIX_EPOCH).unwrap() + lifetime;
        match (self.row.1, kind) {
            (Source::Cluster, _) => {
                let (secret, hash) = quorate_gateway::new_token().unwrap();
                let admin = self.creator(site).await;
                let created = admin.create_gateway_token(kind, &principal, &hash, Some(lifetime));
                created.await.unwrap();
                secret
            }
            (Source::Outside, GatewayTokenKind::Login) => {
                quorate_gateway::make_link(&home.path("links"), &principal, until).unwrap()
            }
            (Source::Outside, _) => {
                quorate_gateway::add_token(&home.path("tokens"), &principal, Some(until)).unwrap()
            }
        }
    }

    /// A link works once, so there is one for each time that it is tried.
    async fn create_links(&mut self, site: &Site, lifetime: Duration) {
        let count = match (self.row.0, self.way) {
            (Credential::Login, _) => 1,
            (_, Some(_)) => 2,
            (_, None) => Way::ALL.len(),
        };
        for _ in 0..count {
            let link = self.secret(site, GatewayTokenKind::Login, lifetime).await;
            self.links.get_mut().push(link);
        }
    }

    /// Makes the holder of login links use the next one.
    pub(super) fn forget_login(&self) {
        if self.row.0 == Credential::Link {
            self.header.take();
        }
    }

    fn sign(&self, site: &Site, lifetime: Duration) {
        let is_unmapped = self.way == Some(Way::IdentityRule);
        let rule = if is_unmapped { "unmapped" } else { "mapped" };
        let until = now().duration_since(UNIX_EPOCH).unwrap() + lifetime;
        let claims = json!({"sub": format!("{}.{rule}", self.name()), "exp": (until - JWT_TOLERANCE).as_secs()});
        let token = site.files.keys.of(self.way).sign(&claims);
        self.header.replace(bearer(&token));
    }

    /// The TLS settings with its certificate, if it has one.
    pub(super) fn tls(&self, site: &Site, protocol: &[u8]) -> ClientConfig {
        site.tls(
            Some(self.dir.as_path()).filter(|dir| dir.exists()),
            protocol,
        )
    }
}

pub(super) fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

/// The address of a member that the test plays. Nothing answers there.
fn silent_address(site: &Site) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    site.sockets.borrow_mut().push(socket);
    address
}
