//! Access rules: what they refuse, and what happens to connections that are open when they change.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::{Client, Error, ErrorCode};
use quorate_broker::{Broker, InitMode};
use quorate_certs::Role;

use crate::renewal::issue;
use crate::sdk::connect;
use crate::world::{Site, within};

const TILL: &str = "team-a/till";
const CRM: &str = "team-b/crm";

/// A cluster with the topics `orders.eu` and `prices`, and an administrator.
async fn cluster(site: &Site) -> (Broker, Client) {
    let broker = site.start().await;
    let admin = connect(site, broker.client_address()).await;
    for topic in ["orders.eu", "prices"] {
        within(admin.admin().create_topic(topic)).await.unwrap();
    }
    (broker, admin)
}

/// A connected client with this name.
pub(crate) async fn client(site: &Site, address: SocketAddr, name: &str) -> Client {
    let day = Duration::from_secs(24 * 3_600);
    let dir = issue(site, (Role::Client, name), (Duration::ZERO, day));
    let builder = Client::builder()
        .servers(&format!("quorate://{address}"))
        .ca_file(dir.join("ca.pem"))
        .cert_file(dir.join("cert.pem"))
        .key_file(dir.join("key.pem"));
    within(builder).await.unwrap()
}

pub(crate) fn assert_denied(error: &Error, reason: &str) {
    assert_eq!(error.code(), ErrorCode::AUTHORIZATION_FAILED, "{error}");
    assert!(error.to_string().contains(reason), "{error}");
}

#[tokio::test]
async fn clients_use_and_see_only_what_rules_allow() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let address = broker.client_address();
    let till = client(&site, address, TILL).await;
    let crm = client(&site, address, CRM).await;
    within(crm.publish("orders.eu", "as in version 0.1"))
        .await
        .unwrap();
    let closed = admin.admin().change_access().remove(1);
    let closed = closed.allow("client/team-a/*", "publish", "orders.*");
    within(closed.allow("*", "consume", "prices"))
        .await
        .unwrap();
    within(till.publish("orders.eu", "x")).await.unwrap();
    within(admin.publish("orders.eu", "x")).await.unwrap();
    let refused = within(crm.publish("orders.eu", "x")).await.unwrap_err();
    assert_denied(&refused, "client/team-b/crm may not");
    assert_denied(&refused, "orders.eu: no rule allows it");
    let refused = within(till.subscribe("orders.eu")).await.unwrap_err();
    assert_denied(
        &refused,
        "client/team-a/till may not subscribe to orders.eu",
    );
    // Whether a topic exists makes no difference.
    for topic in ["orders.eu", "orders.us"] {
        let refused = within(crm.admin().topic(topic)).await.unwrap_err();
        assert_denied(&refused, &format!("client/team-b/crm may not see {topic}"));
    }
    let seen = within(crm.admin().topics()).await.unwrap();
    let seen: Vec<_> = seen.iter().map(|topic| topic.name.as_str()).collect();
    assert_eq!(seen, ["prices"]);
    let refused = within(crm.admin().change_access().allow("*", "all", "*"));
    assert_denied(&refused.await.unwrap_err(), "its role does not allow it");
}

#[tokio::test]
async fn denial_ends_open_streams() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let till = client(&site, broker.client_address(), TILL).await;
    let producer = within(till.producer("orders.eu")).await.unwrap();
    let mut subscription = within(till.subscribe("prices")).await.unwrap();
    let deny = admin
        .admin()
        .change_access()
        .deny("client/team-a/*", "all", "*");
    let added = within(deny.note("the key was stolen")).await.unwrap();
    assert_eq!(
        (added[0].id, added[0].note.as_str()),
        (2, "the key was stolen")
    );
    let ended = within(subscription.next()).await.unwrap();
    assert_denied(&ended.unwrap_err(), "rule 2 denies it");
    let delivery = within(producer.send("x")).await;
    let refused = match delivery {
        Ok(delivery) => within(delivery).await.unwrap_err(),
        Err(refused) => refused,
    };
    assert_denied(&refused, "rule 2 denies it");
    // Works again after the rule is gone.
    within(admin.admin().change_access().remove(2))
        .await
        .unwrap();
    within(till.publish("orders.eu", "x")).await.unwrap();
}

#[tokio::test]
async fn group_consumes_only_topics_that_rules_allow() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let crm = client(&site, broker.client_address(), CRM).await;
    let closed = admin.admin().change_access().remove(1);
    within(closed.allow("*", "consume", "orders.*"))
        .await
        .unwrap();
    within(admin.publish("orders.eu", "first")).await.unwrap();
    let mut group = within(crm.group("billing").topics(["orders.*"]))
        .await
        .unwrap();
    let record = within(group.next()).await.unwrap().unwrap();
    assert_eq!(record.text(), Some("first"));
    record.ack();
    let refused = match within(crm.group("spy").topics(["*"])).await {
        Ok(mut group) => within(group.next()).await.unwrap().unwrap_err(),
        Err(refused) => refused,
    };
    assert_denied(&refused, "client/team-b/crm may not subscribe to *");
    let mut both = within(admin.group("billing").topics(["prices"]))
        .await
        .unwrap();
    within(admin.publish("prices", "second")).await.unwrap();
    within(within(both.next()).await.unwrap().unwrap().ack_wait())
        .await
        .unwrap();
    let refused = within(crm.admin().delete_group("billing")).await;
    assert_denied(
        &refused.unwrap_err(),
        "a topic that this client may not consume",
    );
}

#[tokio::test]
async fn rules_are_changed_in_one_step_and_survive_a_restart() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let rules = within(admin.admin().access_rules()).await.unwrap();
    assert_eq!((rules.version, rules.rules.len()), (0, 1));
    assert_eq!(rules.rules[0].actions, "all,monitor");
    let change = || admin.admin().change_access();
    let both = change().remove(1).allow("client/a", "publish", "a");
    let tried = within(both.clone().dry_run()).await.unwrap();
    assert_eq!(within(both).await.unwrap(), tried);
    for (wrong, problem) in [
        (change().remove(1), "no access rule 1"),
        (
            change().allow("alice", "publish", "a"),
            "`alice` is no principal",
        ),
        (change().allow("*", "write", "a"), "`write` is not one of"),
        (change().allow("*", "publish", "a b"), "contains ' '"),
        (
            change().allow("*", "all", "*").if_version(7),
            "changed meanwhile",
        ),
    ] {
        let refused = within(wrong).await.unwrap_err().to_string();
        assert!(refused.contains(problem), "{refused}");
    }
    let before = within(admin.admin().access_rules()).await.unwrap();
    drop(admin);
    within(broker.drain(Duration::from_secs(5))).await;
    let broker = site.try_start(InitMode::Open).await.unwrap();
    let admin = connect(&site, broker.client_address()).await;
    assert_eq!(within(admin.admin().access_rules()).await.unwrap(), before);
    let manage = admin.admin();
    let tested = within(manage.test_access("client/a", "publish", "a")).await;
    assert!(tested.unwrap().allowed);
    let tested = within(manage.test_access("client/a", "consume", "a")).await;
    let tested = tested.unwrap();
    assert_eq!(
        (tested.allowed, tested.reason.as_str()),
        (false, "client/a may not subscribe to a: no rule allows it")
    );
}

#[tokio::test]
async fn rules_on_trial_end_unless_they_are_kept() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let till = client(&site, broker.client_address(), TILL).await;
    let change = || admin.admin().change_access().remove(1);
    within(change().trial(Duration::from_secs(1)))
        .await
        .unwrap();
    let refused = within(till.publish("prices", "x")).await.unwrap_err();
    assert_denied(&refused, "no rule allows it");
    assert!(
        within(admin.admin().access_trial())
            .await
            .unwrap()
            .is_some()
    );
    let other = admin.admin().change_access().allow("*", "see", "*");
    let refused = within(other).await.unwrap_err().to_string();
    assert!(refused.contains("quorate acl keep"), "{refused}");
    within(async {
        while admin.admin().access_trial().await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    within(till.publish("prices", "x")).await.unwrap();
    within(change().trial(Duration::from_secs(3_600)))
        .await
        .unwrap();
    within(admin.admin().end_access_trial(true)).await.unwrap();
    let rules = within(admin.admin().access_rules()).await.unwrap();
    assert_eq!(rules.rules, []);
    let ended = within(admin.admin().end_access_trial(false))
        .await
        .unwrap_err();
    assert!(
        ended.to_string().contains("no access rules are on trial"),
        "{ended}"
    );
}

#[tokio::test]
async fn used_access_is_what_clients_have_done() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let till = client(&site, broker.client_address(), TILL).await;
    within(till.publish("prices", "x")).await.unwrap();
    within(till.subscribe("orders.eu")).await.unwrap();
    within(admin.publish("prices", "x")).await.unwrap();
    let report = within(admin.admin().used_access()).await.unwrap();
    assert_eq!(report.unanswered, []);
    let used = report.used.iter().filter(|one| one.action != "see");
    let used: Vec<_> = used
        .map(|one| (one.principal.as_str(), one.action.as_str(), one.on.as_str()))
        .collect();
    let expected = [
        ("client/team-a/till", "consume", "orders.eu"),
        ("client/team-a/till", "publish", "prices"),
    ];
    assert_eq!(used, expected);
    let refused = within(till.admin().used_access()).await.unwrap_err();
    assert_denied(&refused, "its role does not allow it");
}
