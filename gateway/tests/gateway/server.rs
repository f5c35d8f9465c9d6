//! A broker with real certificates and its gateway, for tests. Both have the threads of a host
//! with four cores; the tests of the command cover a gateway with one thread.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, QuotaLimit};
use quorate_broker::Broker;
use quorate_broker::auth::{AccessRules, Certificate, Principal, TrustDomain};
use quorate_broker::quotas::{Direction, Quotas, Throttle};
use quorate_gateway::{
    AccessChange, Caller, ClientsFuture, CountersFuture, Gateway, Health, Host, JwtClaims,
    JwtSettings, Limits, OverQuota, QuotaConnection, QuotaTurns, StoreFuture, TunnelHost,
};
use quorate_net::RevocationLists;
use quorate_net::clients::ClientRegistry;
use quorate_net::memory::MemoryAccount;
use quorate_protocol::{Access, Permission};
use quorate_tests::{ClusterFiles, InProcess, PATIENCE, with_long_timeouts};
use tokio::runtime::{Builder, Handle, Runtime};

/// A token of `client/till`, and its SHA-256.
pub(crate) const TOKEN: &str = "correct-horse";
const TOKEN_HASH: &str = "9dca666eb54730714630d1519264a7bf1eeaad00b8f2edc90d3ecbfad928d163";

/// A running broker and its gateway.
pub(crate) struct TestServer {
    pub(crate) broker: Broker,
    pub(crate) gateway: Gateway,
    pub(crate) files: Arc<ClusterFiles>,
}

impl TestServer {
    pub(crate) async fn start() -> Self {
        Self::with(Limits::default()).await
    }

    pub(crate) async fn with(limits: Limits) -> Self {
        Self::in_front_of(limits, None).await
    }

    /// Puts the gateway in front of the cluster of `cluster`, if given, instead of its own broker.
    pub(crate) async fn in_front_of(limits: Limits, cluster: Option<Client>) -> Self {
        let single = InProcess::single("test")
            .with_setting("node.name", "one")
            .with_setting("node.threads", "4");
        let (config, dir) = (single.config(), &single.files.dir);
        let broker = single.start().await;

        let threads = GatewayThreads::start();
        let client = with_long_timeouts(Client::builder())
            .on_dedicated_runtime()
            .servers(&broker.client_address().to_string())
            .ca_file(&config.tls.peer_ca_file)
            .cert_file(&config.tls.cert_file)
            .key_file(&config.tls.key_file);
        let client = match cluster {
            Some(client) => client,
            None => threads.spawn(client.into_future()).await.unwrap().unwrap(),
        };
        let host = Arc::new(TestHost(
            TrustDomain::parse("test").unwrap(),
            Arc::clone(broker.monitor().quotas()),
            broker.memory(),
        ));
        let material = config.tls.read().unwrap();
        let settings = quorate_gateway::Config {
            listen: ([127, 0, 0, 1], 0).into(),
            certificate: material.certificate,
            key: material.key,
            client_ca: material.client_ca,
            cluster: "test".to_owned(),
            tokens_file: Some(tokens(dir.path())),
            login_dir: Some(dir.path().join("links")),
            cors_origins: vec!["https://app.example.org".to_owned()],
            topics_in_memory: false,
            limits,
        };
        let gateway = threads
            .spawn(Gateway::start(settings, client, host))
            .await
            .unwrap();
        Self {
            broker,
            gateway: gateway.unwrap(),
            files: single.files,
        }
    }
}

impl TestServer {
    /// Stops the gateway, then the broker.
    pub(crate) async fn stop(self) {
        self.gateway.close(PATIENCE).await;
        self.broker.drain(PATIENCE).await;
    }
}

struct GatewayThreads(Option<Runtime>);

impl GatewayThreads {
    /// The threads end with the runtime of the test.
    fn start() -> Handle {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_all().build().unwrap();
        let handle = runtime.handle().clone();

        let threads = Self(Some(runtime));
        tokio::spawn(async move {
            let _threads = threads;
            std::future::pending::<()>().await;
        });
        handle
    }
}

impl Drop for GatewayThreads {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

fn tokens(dir: &Path) -> PathBuf {
    use std::os::unix::fs::OpenOptionsExt;
    let path = dir.join("tokens");
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create(true).mode(0o600).open(&path);
    let text = format!("# callers\n{TOKEN_HASH} client/till\n");
    std::io::Write::write_all(file.as_mut().unwrap(), text.as_bytes()).unwrap();
    path
}

/// Identifies callers and checks permissions with the broker's own rules, as the `quorate` program
/// does.
#[derive(Debug)]
struct TestHost(TrustDomain, Arc<Quotas>, MemoryAccount);

#[derive(Debug)]
struct TestTurns(Throttle);

impl QuotaTurns for TestTurns {
    fn delay(&mut self, bytes: u64) -> Option<Duration> {
        self.0.poll(bytes).map(|delay| delay.time)
    }
}

impl TestHost {
    fn principal(&self, name: &str) -> Result<Principal, String> {
        let uri = format!("spiffe://{}/{name}", self.0);
        Principal::parse(&uri, &self.0).map_err(|error| error.to_string())
    }
}

fn direction(limit: QuotaLimit) -> Direction {
    match limit {
        QuotaLimit::Publish => Direction::Publish,
        _ => Direction::Deliver,
    }
}

impl Host for TestHost {
    fn check_quota(&self, caller: &Caller, limit: QuotaLimit) -> Result<(), OverQuota> {
        let principal = self.principal(caller.principal()).unwrap();
        let checked = self.1.check(&principal, direction(limit));
        checked.map_err(|refusal| OverQuota {
            detail: refusal.detail,
            retry_after: refusal.retry_after,
        })
    }

    fn charge_quota(&self, caller: &Caller, limit: QuotaLimit, bytes: u64) {
        let principal = self.principal(caller.principal()).unwrap();
        self.1.charge(&principal, direction(limit), bytes);
    }

    fn memory(&self) -> Option<MemoryAccount> {
        Some(self.2.clone())
    }

    fn quota_turns(&self, caller: &Caller, limit: QuotaLimit) -> Option<Box<dyn QuotaTurns>> {
        let direction = direction(limit);
        let principal = self.principal(caller.principal()).unwrap();
        Some(Box::new(TestTurns(Throttle::new(
            &self.1,
            Some(&principal),
            direction,
            false,
        ))))
    }

    fn count_connection(&self, caller: &Caller) -> Result<QuotaConnection, OverQuota> {
        match self.1.connect(&self.principal(caller.principal()).unwrap()) {
            Ok(counted) => Ok(Box::new(counted)),
            Err(refusal) => Err(OverQuota {
                detail: refusal.detail,
                retry_after: refusal.retry_after,
            }),
        }
    }

    fn identify(&self, certificate: &[u8]) -> Result<Caller, String> {
        let certificate = Certificate::parse(certificate).unwrap();
        let principal = Principal::from_certificate(&certificate, &self.0)
            .map_err(|error| error.to_string())?;
        let name = format!("{}/{}", principal.role(), principal.name());
        Ok(Caller::new(&name, Some(certificate.not_after())))
    }

    fn named(&self, principal: &str) -> Result<Caller, String> {
        self.principal(principal)?;
        Ok(Caller::new(principal, None))
    }

    fn check(
        &self,
        caller: &Caller,
        operation: Permission,
        topic: Option<&str>,
    ) -> Result<(), String> {
        if caller.principal() == "client/stranger" && topic.is_some() {
            return Err("client/stranger may use no topic".to_owned());
        }
        let principal = self.principal(caller.principal()).unwrap();
        let checked = AccessRules::default().check(&principal, operation, topic);
        checked.map_err(|denied| denied.to_string())
    }

    fn access_changed(&self) -> AccessChange {
        AccessChange::new(std::future::pending())
    }

    fn identify_chain(&self, chain: &[Vec<u8>]) -> Result<Caller, String> {
        self.identify(chain.first().ok_or("the chain has no certificate")?)
    }

    fn identity_version(&self) -> u64 {
        0
    }

    fn stored_token(&self, _hash: &str) -> Option<Caller> {
        None
    }

    fn use_login_link<'a>(&'a self, _hash: &'a str) -> StoreFuture<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    fn end_login<'a>(&'a self, _login: &'a str, _expires: Duration) -> StoreFuture<'a, ()> {
        Box::pin(async { Err("this host stores no logouts".to_owned()) })
    }

    fn login_has_ended(&self, _login: &str) -> bool {
        false
    }

    fn has_login(&self, _link: &str) -> bool {
        true
    }

    fn remove_login<'a>(&'a self, _link: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn time_task(
        &self,
        task: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        task
    }

    fn note_panic(&self, task: &'static str, is_lasting: bool) {
        tracing::error!(task, is_lasting, "a task panicked; see standard error");
    }

    fn jwt_settings(&self) -> Option<JwtSettings> {
        None
    }

    fn identify_jwt(&self, _claims: &JwtClaims) -> Result<Caller, String> {
        Err("this host maps no claims to principals".to_owned())
    }

    fn check_revocation(&self, _caller: &Caller) -> Result<(), String> {
        Ok(())
    }

    fn authorize(&self, caller: &Caller, _action: &str, access: Access<'_>) -> Result<(), String> {
        let (permission, topic) = match access {
            Access {
                permission: Permission::DescribeGroup,
                ..
            } => (Permission::DescribeCluster, None),
            Access {
                permission: Permission::ManageGroup,
                topic: None,
                group: Some(_),
            } => (Permission::ManageGroup, Some("*")),
            Access {
                permission: Permission::Connect,
                ..
            } => (Permission::Describe, None),
            Access {
                permission, topic, ..
            } => (permission, topic),
        };
        self.check(caller, permission, topic)
    }

    fn authorize_stream(&self, caller: &Caller, access: Access<'_>) -> Result<(), String> {
        self.authorize(caller, access.permission.name(), access)
    }

    fn confirm_current(&self) -> StoreFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn why_cut_off(&self) -> Option<String> {
        None
    }

    fn rules_version(&self) -> u64 {
        0
    }

    fn cannot_reach(&self, _topic: &str) -> bool {
        false
    }

    fn reason_to_move(&self, _topics: &[&str]) -> Option<String> {
        None
    }

    fn revocation_lists(&self) -> RevocationLists {
        RevocationLists::default()
    }

    fn admit_socket(&self) -> Option<Box<dyn Send + Sync>> {
        Some(Box::new(()))
    }

    fn asks_for_certificates(&self) -> bool {
        true
    }

    fn tunnels(&self) -> Option<Arc<dyn TunnelHost>> {
        None
    }

    fn was_in_sync(&self) -> bool {
        true
    }

    fn clients(&self) -> ClientsFuture<'_> {
        Box::pin(async { BTreeMap::new() })
    }

    fn client_registry(&self) -> ClientRegistry {
        ClientRegistry::default()
    }

    fn count_request(&self, _caller: &Caller) {}

    fn count_error(&self, _status: u16, _is_token_refused: bool) {}

    fn count_publish_error(&self, _status: u16) {}

    fn health(&self) -> Health {
        Health {
            live: true,
            ready: true,
            reasons: Vec::new(),
        }
    }

    fn metrics(&self) -> String {
        "quorate_build_info 1\n".to_owned()
    }

    fn counters(&self) -> CountersFuture<'_> {
        Box::pin(std::future::ready(Vec::new()))
    }
}
