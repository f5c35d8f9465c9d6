//! Certificates and revocation lists of a company's CA. `tests/own-ca/run` types the manual's page.

use std::cell::Cell;
use std::time::Duration;

use quorate::admin::{BrokerState, ClusterHealth, ClusterStatus};
use quorate::{Client, End, ErrorCode, Message, Start};
use quorate_tests::eventually;
use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
use rcgen::{CustomExtension, DnType, GeneralSubtree, NameConstraints, SanType, date_time_ymd};

use crate::company_ca::{CompanyBrokers, CompanyCa, DAY, replace};
use crate::https::HttpsCaller;
use crate::process::Home;

const CRL_FILE: &str = "crl_file = 'crl.pem'";
/// Years in which the next update of a list is due.
const CURRENT: i32 = 3000;
const OUTDATED: i32 = 2001;

async fn status_when(
    client: &Client,
    what: &str,
    wanted: impl Fn(&ClusterStatus) -> bool,
) -> ClusterStatus {
    let look = async || Some(client.admin().cluster_status().await.unwrap()).filter(&wanted);
    eventually(what, look).await
}

/// Waits until these are all alarms, and returns their texts.
async fn alarms_are(client: &Client, codes: &[&str]) -> String {
    let is_so = |status: &ClusterStatus| {
        let found = status.alarms.iter().map(|alarm| alarm.code.as_str());
        found
            .filter(|code| *code != "thread_busy")
            .eq(codes.iter().copied())
    };
    let status = status_when(client, &format!("the alarms {codes:?}"), is_so).await;
    status
        .alarms
        .iter()
        .map(|alarm| alarm.text.as_str())
        .collect()
}

#[quorate_tests::test]
async fn listed_certificate_loses_its_open_streams() {
    let home = Home::new();
    let root = CompanyCa::root("root");
    let [apps, other] = ["apps", "other"].map(|name| root.intermediate(name, |_| ()));
    root.issue(&home.path("broker-1"), "broker/broker-1", DAY);
    apps.issue(&home.path("admin"), "admin/admin", DAY);
    other.issue(&home.path("unlisted"), "client/unlisted", DAY);
    let laptop = apps.issue(&home.path("laptop"), "client/laptop", DAY);
    let file = home.path("crl.pem");
    let empty = apps.list(&[], CURRENT);
    replace(&file, &empty);
    let brokers = CompanyBrokers::start(&home, 1, CRL_FILE);
    let load = |lists: &str| {
        replace(&file, lists);
        brokers.reload();
    };
    let admin = brokers.client("admin").await.unwrap();
    admin.admin().create_topic("orders").await.unwrap();
    let client = brokers.client("laptop").await.unwrap();
    let mut records = client.subscribe("orders").await.unwrap();
    let https = |dir| HttpsCaller::new(brokers.gateways[0], &home.path(dir));
    let events = https("laptop").open("GET /v1/topics/orders/records").await;
    let socket = https("laptop").open("GET /v1/ws").await;

    // The newer list of the CA stands behind its older one.
    load(&format!("{empty}{}", apps.list(&[&laptop.serial], CURRENT)));
    let ended = records.next().await.unwrap().unwrap_err();
    assert_eq!(ended.code(), ErrorCode::REVOKED, "{ended}");
    tokio::join!(events, socket);
    let is_refused = async |dir| {
        let refused = brokers.client(dir).await.unwrap_err();
        assert_eq!(refused.code(), ErrorCode::REVOKED, "{refused}");
        assert!(https(dir).is_refused().await, "{dir}");
    };
    is_refused("laptop").await;
    assert!(!https("unlisted").is_refused().await);

    load(empty.split_at(100).0);
    assert!(
        alarms_are(&admin, &["crl_reload"])
            .await
            .contains("cut off")
    );
    is_refused("laptop").await;

    load(&apps.list(&[&laptop.serial], OUTDATED));
    assert!(alarms_are(&admin, &["crl_stale"]).await.contains("CN=apps"));
    is_refused("laptop").await;
    brokers.client("admin").await.unwrap();

    load(&empty);
    let texts = alarms_are(&admin, &["crl_reload", "crl_stale"]).await;
    assert!(texts.contains("older than the loaded one"), "{texts}");
    is_refused("laptop").await;

    let of_root = root.list(&[&other.serial], CURRENT);
    load(&of_root);
    let is_missing = |status: &ClusterStatus| {
        status
            .alarms
            .iter()
            .any(|alarm| alarm.text.contains("CN=apps` is missing"))
    };
    status_when(&admin, "the alarm about the missing list", is_missing).await;
    is_refused("laptop").await;

    load(&format!("{of_root}{}", apps.list(&[], CURRENT)));
    alarms_are(&admin, &[]).await;
    is_refused("unlisted").await;
    brokers.client("laptop").await.unwrap();
}

#[quorate_tests::test]
async fn list_of_an_old_key_outlasts_a_restart() {
    let home = Home::new();
    let root = CompanyCa::root("root");
    let [old, new] = [(); 2].map(|()| root.intermediate("issuing", |_| ()));
    root.issue(&home.path("broker-1"), "broker/broker-1", DAY);
    root.issue(&home.path("admin"), "admin/admin", DAY);
    let first = old.issue(&home.path("first"), "admin/first", DAY);
    let second = new.issue(&home.path("second"), "admin/second", DAY);
    let file = home.path("crl.pem");
    replace(&file, &old.list(&[&first.serial], CURRENT));
    let mut brokers = CompanyBrokers::start(&home, 1, CRL_FILE);
    replace(&file, &(new.list(&[&second.serial], CURRENT) + &new.chain));
    brokers.reload();
    let check = || home.run(&["serve", "--check", "--config", "broker-1.toml"]);
    for alarms in [&["crl_reload"][..], &[]] {
        if alarms.is_empty() {
            brokers.restart();
        }
        alarms_are(&brokers.client("admin").await.unwrap(), alarms).await;
        for dir in ["first", "second"] {
            let refused = brokers.client(dir).await.unwrap_err();
            assert_eq!(refused.code(), ErrorCode::REVOKED, "{refused}");
        }
        let warned = check();
        assert!(
            warned.code == 0 && warned.stderr.contains("is missing"),
            "{warned:?}"
        );
    }
    let stored = std::fs::File::create(home.path("broker-1/try-1.revoked.der")).unwrap();
    for (length, cause) in [(1, "is damaged"), ((64 << 20) + 1, "cannot be read")] {
        stored.set_len(length).unwrap();
        let refused = check();
        assert!(
            refused.code != 0 && refused.stderr.contains(cause),
            "{refused:?}"
        );
    }
}

#[quorate_tests::test]
fn name_constraint_applies_to_a_common_name() {
    let home = Home::new();
    let root = CompanyCa::root("root");
    let shop = root.intermediate("shop", |params| {
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("shop.org".to_owned())],
            excluded_subtrees: vec![GeneralSubtree::DnsName("db.shop.org".to_owned())],
        });
    });
    root.issue(&home.path("broker"), "broker/broker-1", DAY);
    replace(
        &home.path("both.pem"),
        &format!("{}{}", shop.chain, root.root),
    );
    let config = |cas: &str| {
        let text = format!(
            "identity = [{{ from = 'quorate', ca_file = 'both.pem' }}, \
             {{ from = 'cn', match = '{{app}}.{{team}}.org', principal = 'client/{{team}}/{{app}}' }}]\n\
             node = {{ id = 1, cluster = 'try' }}\n\
             listeners = {{ client = '127.0.0.1:0', peer = '127.0.0.1:0' }}\n\
             [tls]\npeer_ca_file = 'broker/ca.pem'\nclient_ca_file = '{cas}'\n\
             cert_file = 'broker/cert.pem'\nkey_file = 'broker/key.pem'"
        );
        replace(&home.path("quorate.toml"), &text);
    };
    for (name, is_permitted) in [
        ("web.shop.org", true),
        ("db.shop.org", false),
        ("web.bank.org", false),
    ] {
        let leaf = shop.issue_with(&home.path("app"), "client/app", DAY, |leaf| {
            leaf.distinguished_name.push(DnType::CommonName, name);
            leaf.subject_alt_names = vec![SanType::DnsName("web.shop.org".try_into().unwrap())];
        });
        // A holder need not present a CA that the broker trusts by itself.
        replace(&home.path("alone.pem"), &leaf.pem);
        for (cas, file) in [("broker/ca.pem", "app/cert.pem"), ("both.pem", "alone.pem")] {
            config(cas);
            let shown = home.run(&["cert", "show", file, "--config", "quorate.toml"]);
            let said = format!("{}{}", shown.stdout, shown.stderr);
            let expected = if is_permitted {
                "client/shop/web"
            } else {
                "name constraint"
            };
            assert!(said.contains(expected), "{name} {file}: {said}");
        }
    }
    let check = home.run(&["serve", "--check", "--config", "quorate.toml"]);
    assert!(
        check.stderr.contains("accepts every CA below `CN=root`"),
        "{check:?}"
    );
}

#[quorate_tests::test]
async fn listed_broker_loses_its_peers() {
    let home = Home::new();
    let ca = CompanyCa::root("root").intermediate("issuing", |_| ());
    let issue = |id| {
        ca.issue(
            &home.path(&format!("broker-{id}")),
            &format!("broker/broker-{id}"),
            DAY,
        )
    };
    let [_, _, third] = [1, 2, 3].map(issue);
    ca.issue(&home.path("admin"), "admin/admin", DAY);
    replace(&home.path("crl.pem"), &ca.list(&[], CURRENT));
    let brokers = CompanyBrokers::start(&home, 3, CRL_FILE);
    let admin = brokers.client("admin").await.unwrap();
    // Certificates for a day raise no alarm.
    let is_ok = |status: &ClusterStatus| status.health == ClusterHealth::Ok;
    status_when(&admin, "health", is_ok).await;
    replace(&home.path("crl.pem"), &ca.list(&[&third.serial], CURRENT));
    brokers.reload();
    let is_out = |status: &ClusterStatus| status.brokers[2].state == BrokerState::Down;
    let names_cause = |status: &ClusterStatus| {
        let mut refusals = status
            .alarms
            .iter()
            .filter(|alarm| alarm.code == "peer_refused");
        is_out(status)
            && refusals
                .any(|alarm| alarm.text.contains("broker 3") && alarm.text.contains("revokes"))
    };
    status_when(&admin, "the third broker to be refused", names_cause).await;
    let check = home.run(&["serve", "--check", "--config", "broker-3.toml"]);
    assert!(
        check.code != 0 && check.stderr.contains("revoked"),
        "{check:?}"
    );
    issue(3);
    brokers.reload();
    status_when(&admin, "health with a new certificate", is_ok).await;
}

#[quorate_tests::test]
async fn own_certificate_of_the_gateway_has_alarms_and_checks() {
    let home = Home::new();
    let [root, other] = ["root", "other"].map(CompanyCa::root);
    root.issue(&home.path("broker-1"), "broker/broker-1", DAY);
    root.issue(&home.path("admin"), "admin/admin", DAY);
    other.issue(&home.path("shop"), "client/shop", DAY);
    replace(&home.path("shop/ca.pem"), &root.root);
    let issue = |left: Duration, age: Duration| {
        root.issue_with(&home.path("web"), "gateway/web", left, |leaf| {
            leaf.not_before -= age
        });
    };
    issue(DAY, Duration::ZERO);
    let mut brokers = CompanyBrokers::start(&home, 1, "");
    let config = home.path("broker-1.toml");
    let own_files = "[gateway]\ncert_file = 'web/cert.pem'\nkey_file = 'web/key.pem'\n";
    let changed = crate::process::read(&config).replace("[gateway]\n", own_files);
    replace(&config, &changed);
    brokers.restart();
    let admin = brokers.client("admin").await.unwrap();
    let check = || home.run(&["serve", "--check", "--config", "broker-1.toml"]);
    alarms_are(&admin, &[]).await;

    // The CAs of clients reach the gateway although its own files are refused.
    std::fs::copy(home.path("shop/key.pem"), home.path("web/key.pem")).unwrap();
    replace(
        &home.path("broker-1/ca.pem"),
        &format!("{}{}", root.root, other.root),
    );
    brokers.reload();
    let texts = alarms_are(&admin, &["tls_reload"]).await;
    assert!(texts.contains("gateway.key_file"), "{texts}");
    let shop = HttpsCaller::new(brokers.gateways[0], &home.path("shop"));
    eventually("the new CA", async || {
        (!shop.is_refused().await).then_some(())
    })
    .await;

    issue(DAY, 9 * DAY);
    brokers.reload();
    let texts = alarms_are(&admin, &["certificate_expiring"]).await;
    assert!(
        texts.contains("gateway.cert_file expires within"),
        "{texts}"
    );
    let warned = check();
    assert!(
        warned.code == 0 && warned.stderr.contains("expires within"),
        "{warned:?}"
    );

    issue(Duration::ZERO, DAY);
    let refused = check();
    assert!(
        refused.code != 0 && refused.stderr.contains("has expired"),
        "{refused:?}"
    );
    brokers.reload();
    alarms_are(&admin, &["certificate_expiring", "tls_reload"]).await;
    brokers.restart();
    let admin = brokers.client("admin").await.unwrap();
    let texts = alarms_are(&admin, &["certificate_expiring"]).await;
    assert!(texts.contains("has expired"), "{texts}");

    issue(DAY, Duration::ZERO);
    brokers.reload();
    alarms_are(&admin, &[]).await;
}

#[quorate_tests::test]
fn client_and_doctor_name_what_is_wrong_with_a_chain() {
    let home = Home::new();
    let root = CompanyCa::root("root");
    root.issue(&home.path("broker-1"), "broker/broker-1", DAY);
    let ca = root.intermediate("issuing", |_| ());
    let issue = |ca: &CompanyCa, dir: &str| ca.issue(&home.path(dir), "client/app", DAY);
    issue(&ca, "good");
    replace(&home.path("alone/cert.pem"), &issue(&ca, "alone").pem);
    let reversed = format!("{}{}", ca.chain, issue(&ca, "reversed").pem);
    replace(&home.path("reversed/cert.pem"), &reversed);
    ca.issue_with(&home.path("server"), "client/app", DAY, |leaf| {
        leaf.extended_key_usages = vec![ServerAuth];
    });
    let limited = root.intermediate("limited", |params| {
        // Permits URIs with the host `try`.
        let constraint = b"\x30\x09\xa0\x07\x30\x05\x86\x03try".to_vec();
        let extension = CustomExtension::from_oid_content(&[2, 5, 29, 30], constraint);
        params.custom_extensions.push(extension);
    });
    issue(&limited, "limited");
    let ended = root.intermediate("ended", |params| {
        params.not_after = date_time_ymd(2001, 1, 1)
    });
    issue(&ended, "ended");
    let foreign = [
        (
            "domain",
            "spiffe://example.org/client/app",
            "set client.cluster",
        ),
        (
            "mesh",
            "spiffe://example.org/ns/shop/sa/app",
            "[[identity]]",
        ),
    ];
    for (dir, uri, _) in foreign {
        ca.issue_with(&home.path(dir), "client/app", DAY, |leaf| {
            leaf.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        });
    }
    let brokers = CompanyBrokers::start(&home, 1, "");
    for (dir, _, help) in foreign {
        let said = brokers.run(dir, &["topic", "list"]).stderr;
        assert!(
            said.contains("example.org") && said.contains(help),
            "{said}"
        );
    }
    let of_certificate = |dir| {
        let doctor = brokers.run(dir, &["doctor"]).stdout;
        let line = doctor.lines().find(|line| line.contains("  cert_file "));
        line.expect(&doctor).to_owned()
    };
    assert!(of_certificate("good").starts_with("ok"));
    assert!(of_certificate("ended").contains("intermediate CA `CN=ended` has expired"));
    for (dir, cause) in [
        ("alone", "intermediate CA is missing"),
        ("reversed", "wrong order"),
        ("server", "lacks the extended key usage clientAuth"),
        ("limited", "name constraint"),
    ] {
        let refused = brokers.run(dir, &["topic", "list"]);
        assert!(
            refused.code != 0 && refused.stderr.contains(cause),
            "{refused:?}"
        );
        let line = of_certificate(dir);
        assert!(line.contains(cause) && !line.starts_with("ok"), "{line}");
    }
}

/// With `QUORATE_RENEWAL_FULL=1`, the files are replaced after two thirds of their lifetime and
/// without a signal, so the earlier certificates expire under load. That takes seven minutes.
#[quorate_tests::test]
async fn short_certificates_are_replaced_under_load() {
    let is_full = std::env::var_os("QUORATE_RENEWAL_FULL").is_some();
    let home = Home::new();
    let ca = CompanyCa::root("root").intermediate("issuing", |_| ());
    let issue_all = |round: u64| {
        // Each round has another time of expiry, also within one second.
        let lifetime = Duration::from_secs(120 + round);
        ca.issue(&home.path("admin"), "admin/admin", lifetime);
        let names = ["broker-1", "broker-2", "broker-3"];
        names.map(|name| {
            ca.issue(&home.path(name), &format!("broker/{name}"), lifetime)
                .not_after_s
        })
    };
    issue_all(0);
    let mut renewals = tokio::time::interval(Duration::from_secs(80));
    renewals.tick().await;
    let brokers = CompanyBrokers::start(&home, 3, "");
    let client = brokers.client("admin").await.unwrap();
    client
        .admin()
        .create_topic("orders")
        .partitions(3)
        .await
        .unwrap();
    let producer = client.producer("orders").await.unwrap();
    let (is_done, receipts) = (Cell::new(false), Cell::new(0_u64));
    let publish = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(20));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !is_done.get() {
            ticks.tick().await;
            let mut deliveries = Vec::new();
            for number in receipts.get()..receipts.get() + 6 {
                let message = Message::new(number.to_string()).key(number.to_string());
                deliveries.push(producer.send(message).await.unwrap());
            }
            for delivery in deliveries {
                delivery.await.unwrap();
                receipts.set(receipts.get() + 1);
            }
        }
    };
    let renew = async {
        for round in 1..=5 {
            if is_full {
                renewals.tick().await;
            }
            let (expiries, before) = (issue_all(round), receipts.get());
            if !is_full {
                brokers.reload();
            }
            let is_renewed = |status: &ClusterStatus| {
                let in_use = status.brokers.iter().map(|broker| broker.cert_not_after_s);
                in_use.eq(expiries) && status.health == ClusterHealth::Ok && receipts.get() > before
            };
            status_when(&client, "the new certificates", is_renewed).await;
        }
        is_done.set(true);
    };
    tokio::join!(publish, renew);
    let all = client.subscribe("orders").from(Start::Earliest);
    let mut records = all.until(End::Tail).await.unwrap();
    let mut stored = Vec::new();
    while let Some(record) = records.next().await {
        stored.push(record.unwrap().text().unwrap().parse::<u64>().unwrap());
    }
    stored.sort_unstable();
    assert_eq!(stored, Vec::from_iter(0..receipts.get()));
}
