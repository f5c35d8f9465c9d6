//! `[[identity]]` rules with a company's CA, whose certificates have no names of Quorate's form.

use std::fs;
use std::path::Path;

use futures_util::FutureExt;
use quorate::admin::ClusterHealth;
use quorate::{Client, ClientBuilder, ErrorCode};
use quorate_tests::{PATIENCE, eventually};
use rcgen::{DnType, SanType};
use serde_json::Value;

use crate::company_ca::{CompanyBrokers, CompanyCa, DAY, replace};
use crate::https::HttpsCaller;
use crate::process::{Home, JsonProcess, read};

/// The rules of the manual, and two more for applications.
fn rules() -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/identity.md");
    let page = read(&page);
    let (_, example) = page.split_once("```toml\n").unwrap();
    let apps = |from: &str| {
        format!(
            "[[identity]]\nfrom = '{from}'\nmatch = '{{app}}.{{team}}.svc'\nprincipal = 'client/{{team}}/{{app}}'\n"
        )
    };
    format!(
        "{}{}{}",
        example.split_once("```").unwrap().0,
        apps("dns"),
        apps("cn")
    )
}

/// Intermediate CAs of one root. The rules name the files of the first two.
struct Company<'a> {
    home: &'a Home,
    brokers: CompanyCa,
    ops: CompanyCa,
    apps: CompanyCa,
}

impl<'a> Company<'a> {
    fn new(home: &'a Home) -> Self {
        let root = CompanyCa::root("root");
        let [brokers, ops, apps] = ["brokers", "ops", "apps"].map(|name| {
            let ca = root.intermediate(name, |_| ());
            replace(&home.path(&format!("{name}-ca.pem")), &ca.chain);
            ca
        });
        let company = Self {
            home,
            brokers,
            ops,
            apps,
        };
        company.issue(&company.ops, "alice", "cn=alice.ops.example.org");
        company
    }

    /// Writes a certificate for 24 hours that has only these names, such as `dns=a.example.org`.
    fn issue(&self, ca: &CompanyCa, dir: &str, names: &str) {
        ca.issue_with(&self.home.path(dir), "", DAY, |params| {
            params.subject_alt_names.clear();
            for (kind, name) in names.split(' ').map(|name| name.split_once('=').unwrap()) {
                let alternatives = &mut params.subject_alt_names;
                match kind {
                    "cn" => params.distinguished_name.push(DnType::CommonName, name),
                    "dns" => alternatives.push(SanType::DnsName(name.try_into().unwrap())),
                    "ip" => alternatives.push(SanType::IpAddress(name.parse().unwrap())),
                    _ => alternatives.push(SanType::URI(name.try_into().unwrap())),
                }
            }
        });
    }

    fn edit(&self, broker: u16, old: &str, new: &str) {
        let file = self.home.path(&format!("broker-{broker}.toml"));
        let text = read(&file);
        assert!(text.contains(old), "{old}: {text}");
        replace(&file, &text.replace(old, new));
    }
}

fn client(brokers: &CompanyBrokers<'_>, dir: &str) -> ClientBuilder {
    brokers.client(dir).set("client.verify", "host")
}

async fn principal(client: &Client) -> String {
    client.admin().cluster().await.unwrap().principal
}

/// Waits until these are the codes of all alarms, and returns the health.
async fn alarms_are(admin: &Client, codes: &[&str]) -> ClusterHealth {
    eventually(&format!("the alarms {codes:?}"), async || {
        let status = admin.admin().cluster_status().await.unwrap();
        let mut found: Vec<_> = status
            .alarms
            .iter()
            .map(|alarm| alarm.code.as_str())
            .collect();
        found.retain(|code| *code != "thread_busy");
        found.dedup();
        (found == codes).then_some(status.health)
    })
    .await
}

#[quorate_tests::test]
async fn brokers_with_only_dns_names_for_a_day_are_ok() {
    let home = Home::new();
    let company = Company::new(&home);
    let names = |id: u16| format!("dns=localhost dns=broker-{id}.brokers.example.org");
    for id in 1..=3 {
        company.issue(&company.brokers, &format!("broker-{id}"), &names(id));
    }
    let brokers = CompanyBrokers::start_at(&home, 3, "localhost", &rules());
    let admin = client(&brokers, "alice").await.unwrap();
    admin
        .admin()
        .create_topic("orders")
        .replicas(3)
        .await
        .unwrap();
    admin.publish("orders", "a").await.unwrap();
    eventually("the cluster is ok", async || {
        (alarms_are(&admin, &[]).await == ClusterHealth::Ok).then_some(())
    })
    .await;

    // A client checks the broker's URI unless it is told otherwise, and the cluster's name if it
    // has one.
    let refused = brokers.client("alice").await.unwrap_err();
    assert!(refused.to_string().contains("client.verify"), "{refused}");
    let other = client(&brokers, "alice").set("client.cluster", "other");
    assert_eq!(other.await.unwrap_err().code(), ErrorCode::WRONG_CLUSTER);

    // The peer port refuses a broker's name from a sibling of the brokers' CA.
    company.issue(&company.apps, "sibling", &names(3));
    let config = read(&home.path("broker-3.toml"))
        .replace("'broker-3/", "'sibling/")
        .replace("brokers-ca.pem", "sibling/ca.pem");
    fs::write(home.path("sibling.toml"), config).unwrap();
    let mut serve = home.command(&["serve", "--json", "--init", "--config", "sibling.toml"]);
    serve.args([
        "--set",
        "listeners.client=127.0.0.1:0",
        "--set",
        "listeners.peer=127.0.0.1:0",
    ]);
    let log = home.path("sibling.log");
    let sibling = JsonProcess::start(serve.stderr(fs::File::create(&log).unwrap()));
    let is_refused = async || {
        read(&log)
            .contains("does not verify against its ca_file")
            .then_some(())
    };
    eventually("the brokers refuse the sibling", is_refused).await;
    drop(sibling);

    company.edit(2, ".svc", ".local");
    brokers.reload();
    alarms_are(&admin, &["identity_differs"]).await;
    company.edit(2, ".local", ".svc");
    brokers.reload();
    alarms_are(&admin, &[]).await;
}

#[quorate_tests::test]
async fn rules_give_one_principal_over_quic_and_http() {
    let home = Home::new();
    let company = Company::new(&home);
    company.issue(
        &company.brokers,
        "broker-1",
        "ip=127.0.0.1 dns=broker-1.brokers.example.org",
    );
    let settings = format!("[logging]\naudit_file = 'audit.log'\n{}", rules());
    let brokers = CompanyBrokers::start(&home, 1, &settings);
    let admin = client(&brokers, "alice").await.unwrap();
    assert_eq!(principal(&admin).await, "spiffe://try/admin/alice");
    each_kind_of_name_is_mapped(&company, &brokers, &admin).await;
    other_issuers_and_names_are_refused(&company, &brokers).await;
    spool_continues_after_a_renewal(&company, &brokers, &admin).await;
    commands_know_the_mapped_principal(&company, &brokers);
    reload_ends_only_what_changes(&company, &brokers, &admin).await;
}

fn https(company: &Company<'_>, brokers: &CompanyBrokers<'_>, dir: &str) -> HttpsCaller {
    HttpsCaller::new(brokers.gateways[0], &company.home.path(dir))
}

/// Waits for the line of the audit log with this action and original name.
async fn audited(home: &Home, action: &str, name: &str) -> Value {
    eventually(
        &format!("{action} of {name} in the audit log"),
        async || {
            let log = read(&home.path("audit.log"));
            let mut lines = log.lines().flat_map(serde_json::from_str::<Value>);
            lines.find(|line| line["do"] == action && line["name"] == name)
        },
    )
    .await
}

async fn each_kind_of_name_is_mapped(
    company: &Company<'_>,
    brokers: &CompanyBrokers<'_>,
    admin: &Client,
) {
    for (kind, name) in [
        ("cn", "web.shop.svc"),
        ("dns", "WEB.shop.svc"),
        ("uri", "spiffe://example.org/ns/shop/sa/web"),
    ] {
        company.issue(&company.apps, kind, &format!("{kind}={name}"));
        let app = client(brokers, kind).await.unwrap();
        assert_eq!(principal(&app).await, "spiffe://try/client/shop/web");
        app.admin().create_topic(kind).await.unwrap();
        let topic = format!("http.{kind}");
        let request = format!("PUT /v1/topics/{topic}");
        let (status, body) = https(company, brokers, kind).request(&request, "{}").await;
        assert_eq!(status, 201, "{body}");
        let history = admin.admin().history(&topic).await.unwrap();
        assert_eq!(history[0].principal, "client/shop/web");
        let shown = company
            .home
            .json(&["cert", "show", &format!("{kind}/cert.pem")]);
        for action in ["topic.create", "gateway.authenticate"] {
            let line = audited(company.home, action, name).await;
            assert_eq!(line["principal"], "client/shop/web");
            assert_eq!(line["issuer"], "CN=apps");
            assert_eq!(line["serial"], shown["serial"]);
        }
    }
}

async fn other_issuers_and_names_are_refused(company: &Company<'_>, brokers: &CompanyBrokers<'_>) {
    let (apps, ops) = (&company.apps, &company.ops);
    for (ca, names, cause) in [
        (apps, "cn=alice.ops.example.org", "rule 2 matches"),
        (apps, "dns=broker-1.brokers.example.org", "rule 1 matches"),
        (apps, "uri=spiffe://try/admin/alice", "no [[identity]] rule"),
        (
            ops,
            "cn=a.ops.example.org.other.example",
            "no [[identity]] rule",
        ),
        (apps, "dns=a.shop.svc dns=b.shop.svc", "two principals"),
    ] {
        company.issue(ca, "refused", names);
        let refused = client(brokers, "refused").await.unwrap_err();
        assert_eq!(refused.code(), ErrorCode::IDENTITY_REJECTED, "{names}");
        assert!(refused.to_string().contains(cause), "{refused}");
        let (status, body) = https(company, brokers, "refused")
            .request("GET /v1/topics", "")
            .await;
        assert!(status == 401 && body.contains(cause), "{status} {body}");
        let shown = company.home.run(&[
            "cert",
            "show",
            "refused/cert.pem",
            "--config",
            "broker-1.toml",
        ]);
        assert!(shown.code != 0 && shown.stderr.contains(cause), "{shown:?}");
    }
}

/// The new certificate has another key, and another kind of name for the same principal.
async fn spool_continues_after_a_renewal(
    company: &Company<'_>,
    brokers: &CompanyBrokers<'_>,
    admin: &Client,
) {
    admin
        .admin()
        .create_topic("readings")
        .partitions(1)
        .await
        .unwrap();
    for names in [
        "cn=meter.shop.svc",
        "cn=meter.shop.svc",
        "dns=meter.shop.svc",
    ] {
        company.issue(&company.apps, "meter", names);
        let spool = client(brokers, "meter").spool(company.home.path("spool"), "readings");
        let spool = spool.await.unwrap();
        spool.send(names).await.unwrap();
        spool.drain(PATIENCE).await.unwrap();
        assert_eq!(spool.status().await.unwrap().maybe_repeated, 0);
        spool.close().await.unwrap();
    }
    let stored = quorate_tests::read_all(admin, "readings", 0).await.unwrap();
    assert_eq!(stored.len(), 3);
}

fn commands_know_the_mapped_principal(company: &Company<'_>, brokers: &CompanyBrokers<'_>) {
    let home = company.home;
    let show = [
        "cert",
        "show",
        "alice/cert.pem",
        "--config",
        "broker-1.toml",
    ];
    let shown = home.json(&show);
    assert_eq!(
        (&shown["rule"], &shown["principal"]),
        (&2.into(), &"admin/alice".into())
    );
    let text = home.run(&show).stdout;
    assert!(
        text.contains("2 (file broker-1.toml:") && text.contains("admin/alice"),
        "{text}"
    );
    company.issue(&CompanyCa::root("stranger"), "stranger", "cn=web.shop.svc");
    let unknown = home.run(&[
        "cert",
        "show",
        "stranger/cert.pem",
        "--config",
        "broker-1.toml",
    ]);
    assert!(
        unknown.code != 0 && unknown.stderr.contains("tls.client_ca_file"),
        "{unknown:?}"
    );

    let add = format!(
        "ctx add try --servers {} --ca-file brokers-ca.pem --cert-file alice/cert.pem --key-file alice/key.pem \
         --set client.verify=host --set client.cluster=try",
        brokers.servers[0]
    );
    for (line, says) in [
        (add.as_str(), "added"),
        ("doctor", "accepts this client as spiffe://try/admin/alice"),
        ("cert revoke client/shop/meter", "client/shop/meter"),
    ] {
        let ran = home.run(&line.split(' ').collect::<Vec<_>>());
        assert!(ran.code == 0 && ran.stdout.contains(says), "{ran:?}");
    }
    let revoked = brokers.run("meter", &["topic", "list", "--set", "client.verify=host"]);
    assert!(
        revoked.code != 0 && revoked.stderr.contains("revoked"),
        "{revoked:?}"
    );
}

async fn reload_ends_only_what_changes(
    company: &Company<'_>,
    brokers: &CompanyBrokers<'_>,
    admin: &Client,
) {
    let home = company.home;
    let reload = || home.run(&["cluster", "reload"]);
    for (old, new, cause) in [
        ("{name}.brokers", "{name}.other", "names no broker"),
        ("\"broker/{name}\"", "\"broker/x{name}\"", "xbroker-1"),
        ("ops-ca.pem", "none.pem", "cannot read `ca_file` none.pem"),
        ("ops-ca.pem", "alice/cert.pem", "not that of a CA"),
        ("ops-ca.pem", "alice/key.pem", "holds no usable CA"),
        ("\"cn\"", "\"subject\"", "`from` is not valid"),
    ] {
        company.edit(1, old, new);
        for ran in [
            reload(),
            home.run(&["serve", "--check", "--config", "broker-1.toml"]),
        ] {
            let printed = format!("{}{}", ran.stdout, ran.stderr);
            assert!(ran.code != 0 && printed.contains(cause), "{ran:?}");
        }
        company.edit(1, new, old);
    }

    let (moved, kept) = (
        client(brokers, "uri").await.unwrap(),
        client(brokers, "dns").await.unwrap(),
    );
    let (mut moved_events, mut kept_events) = (moved.events(), kept.events());
    let stream = https(company, brokers, "uri")
        .follow("GET /v1/topics/uri/records")
        .await;
    company.edit(1, "\"client/{team}/{app}\"", "\"client/mesh/{app}\"");
    let reloaded = reload();
    assert!(
        reloaded.code == 0 && reloaded.stdout.contains("identity"),
        "{reloaded:?}"
    );
    let ended = stream.await;
    assert!(
        ended.contains("the certificate names client/mesh/web"),
        "{ended}"
    );
    while !matches!(
        moved_events.next().await.unwrap(),
        quorate::Event::Disconnected { .. }
    ) {}
    // It connects again without an error.
    assert_eq!(principal(&moved).await, "spiffe://try/client/mesh/web");
    kept.publish("dns", "a").await.unwrap();
    while let Some(Some(event)) = kept_events.next().now_or_never() {
        assert!(
            !matches!(event, quorate::Event::Disconnected { .. }),
            "{event:?}"
        );
    }

    // The files of the rules are read without a reload.
    replace(&home.path("ops-ca.pem"), "damaged");
    alarms_are(admin, &["tls_reload"]).await;
    client(brokers, "alice").await.unwrap();
    let both = format!("{}{}", company.ops.chain, company.apps.chain);
    replace(&home.path("ops-ca.pem"), &both);
    assert_eq!(reload().code, 0);
    alarms_are(admin, &[]).await;
    company.issue(&company.apps, "bob", "cn=bob.ops.example.org");
    let bob = client(brokers, "bob").await.unwrap();
    assert_eq!(principal(&bob).await, "spiffe://try/admin/bob");
}
