//! Access rules: what they refuse, and what happens to connections that are open when they change.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::{Client, Error, ErrorCode};
use quorate_broker::{Broker, InitMode};
use quorate_certs::Role;
use quorate_tests::{eventually, with_long_timeouts};

use crate::renewal::issue;
use crate::world::{Site, connect};

const TILL: &str = "team-a/till";
const CRM: &str = "team-b/crm";

/// A cluster with the topics `orders.eu` and `prices`, and an administrator.
async fn cluster(site: &Site) -> (Broker, Client) {
    let broker = site.start().await;
    let admin = connect(site, broker.client_address()).await;
    for topic in ["orders.eu", "prices"] {
        admin.admin().create_topic(topic).await.unwrap();
    }
    (broker, admin)
}

/// A connected client with this name.
pub(crate) async fn client(site: &Site, address: SocketAddr, name: &str) -> Client {
    let day = Duration::from_secs(24 * 3_600);
    let dir = issue(site, (Role::Client, name), (Duration::ZERO, day));
    let builder = with_long_timeouts(Client::builder())
        .servers(&format!("quorate://{address}"))
        .ca_file(dir.join("ca.pem"))
        .cert_file(dir.join("cert.pem"))
        .key_file(dir.join("key.pem"));
    builder.await.unwrap()
}

pub(crate) fn assert_denied(error: &Error, reason: &str) {
    assert_eq!(error.code(), ErrorCode::AUTHORIZATION_FAILED, "{error}");
    assert!(error.to_string().contains(reason), "{error}");
}

#[quorate_tests::test]
async fn clients_use_and_see_only_what_rules_allow() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let address = broker.client_address();
    let till = client(&site, address, TILL).await;
    let crm = client(&site, address, CRM).await;
    crm.publish("orders.eu", "as in version 0.1").await.unwrap();
    let closed = admin.admin().change_access().remove(1);
    let closed = closed.allow("client/team-a/*", "publish", "orders.*");
    closed.allow("*", "consume", "prices").await.unwrap();
    till.publish("orders.eu", "x").await.unwrap();
    admin.publish("orders.eu", "x").await.unwrap();
    let refused = crm.publish("orders.eu", "x").await.unwrap_err();
    assert_denied(&refused, "client/team-b/crm may not");
    assert_denied(&refused, "orders.eu: no rule allows it");
    let refused = till.subscribe("orders.eu").await.unwrap_err();
    assert_denied(
        &refused,
        "client/team-a/till may not subscribe to orders.eu",
    );
    // Whether a topic exists makes no difference.
    for topic in ["orders.eu", "orders.us"] {
        let refused = crm.admin().topic(topic).await.unwrap_err();
        assert_denied(&refused, &format!("client/team-b/crm may not see {topic}"));
    }
    let seen = crm.admin().topics().await.unwrap();
    let seen: Vec<_> = seen.iter().map(|topic| topic.name.as_str()).collect();
    assert_eq!(seen, ["prices"]);
    let refused = crm.admin().change_access().allow("*", "all", "*");
    assert_denied(&refused.await.unwrap_err(), "its role does not allow it");
}

#[quorate_tests::test]
async fn denial_ends_open_streams() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let till = client(&site, broker.client_address(), TILL).await;
    let producer = till.producer("orders.eu").await.unwrap();
    let mut subscription = till.subscribe("prices").await.unwrap();
    let deny = admin
        .admin()
        .change_access()
        .deny("client/team-a/*", "all", "*");
    let added = deny.note("the key was stolen").await.unwrap();
    assert_eq!(
        (added[0].id, added[0].note.as_str()),
        (2, "the key was stolen")
    );
    let ended = subscription.next().await.unwrap();
    assert_denied(&ended.unwrap_err(), "rule 2 denies it");
    let delivery = producer.send("x").await;
    let refused = match delivery {
        Ok(delivery) => delivery.await.unwrap_err(),
        Err(refused) => refused,
    };
    assert_denied(&refused, "rule 2 denies it");
    // Works again after the rule is gone.
    admin.admin().change_access().remove(2).await.unwrap();
    till.publish("orders.eu", "x").await.unwrap();
}

#[quorate_tests::test]
async fn group_consumes_only_topics_that_rules_allow() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let crm = client(&site, broker.client_address(), CRM).await;
    let closed = admin.admin().change_access().remove(1);
    closed.allow("*", "consume", "orders.*").await.unwrap();
    admin.publish("orders.eu", "first").await.unwrap();
    let mut group = crm.group("billing").topics(["orders.*"]).await.unwrap();
    let record = group.next().await.unwrap().unwrap();
    assert_eq!(record.text(), Some("first"));
    record.ack();
    let refused = match crm.group("spy").topics(["*"]).await {
        Ok(mut group) => group.next().await.unwrap().unwrap_err(),
        Err(refused) => refused,
    };
    assert_denied(&refused, "client/team-b/crm may not subscribe to *");
    let mut both = admin.group("billing").topics(["prices"]).await.unwrap();
    admin.publish("prices", "second").await.unwrap();
    both.next()
        .await
        .unwrap()
        .unwrap()
        .ack_wait()
        .await
        .unwrap();
    let refused = crm.admin().delete_group("billing").await;
    assert_denied(
        &refused.unwrap_err(),
        "a topic that this client may not consume",
    );
}

#[quorate_tests::test]
async fn rules_are_changed_in_one_step_and_survive_a_restart() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let rules = admin.admin().access_rules().await.unwrap();
    assert_eq!((rules.version, rules.rules.len()), (0, 1));
    assert_eq!(rules.rules[0].actions, "all,monitor");
    let change = || admin.admin().change_access();
    let both = change().remove(1).allow("client/a", "publish", "a");
    let tried = both.clone().dry_run().await.unwrap();
    assert_eq!(both.await.unwrap(), tried);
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
        let refused = wrong.await.unwrap_err().to_string();
        assert!(refused.contains(problem), "{refused}");
    }
    let before = admin.admin().access_rules().await.unwrap();
    drop(admin);
    broker.drain(Duration::from_secs(5)).await;
    let broker = site.try_start(InitMode::Open).await.unwrap();
    let admin = connect(&site, broker.client_address()).await;
    assert_eq!(admin.admin().access_rules().await.unwrap(), before);
    let manage = admin.admin();
    let tested = manage.test_access("client/a", "publish", "a").await;
    assert!(tested.unwrap().allowed);
    let tested = manage.test_access("client/a", "consume", "a").await;
    let tested = tested.unwrap();
    assert_eq!(
        (tested.allowed, tested.reason.as_str()),
        (false, "client/a may not subscribe to a: no rule allows it")
    );
}

#[quorate_tests::test]
async fn rules_on_trial_end_unless_they_are_kept() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let till = client(&site, broker.client_address(), TILL).await;
    let change = || admin.admin().change_access().remove(1);
    change().trial(Duration::from_secs(1)).await.unwrap();
    let refused = till.publish("prices", "x").await.unwrap_err();
    assert_denied(&refused, "no rule allows it");
    assert!(admin.admin().access_trial().await.unwrap().is_some());
    let other = admin.admin().change_access().allow("*", "see", "*");
    let refused = other.await.unwrap_err().to_string();
    assert!(refused.contains("quorate acl keep"), "{refused}");
    eventually("the end of the trial", async || {
        let trial = admin.admin().access_trial().await.unwrap();
        trial.is_none().then_some(())
    })
    .await;
    till.publish("prices", "x").await.unwrap();
    change().trial(Duration::from_secs(3_600)).await.unwrap();
    admin.admin().end_access_trial(true).await.unwrap();
    let rules = admin.admin().access_rules().await.unwrap();
    assert_eq!(rules.rules, []);
    let ended = admin.admin().end_access_trial(false).await.unwrap_err();
    assert!(
        ended.to_string().contains("no access rules are on trial"),
        "{ended}"
    );
}

#[quorate_tests::test]
async fn used_access_is_what_clients_have_done() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let till = client(&site, broker.client_address(), TILL).await;
    till.publish("prices", "x").await.unwrap();
    till.subscribe("orders.eu").await.unwrap();
    admin.publish("prices", "x").await.unwrap();
    let report = admin.admin().used_access().await.unwrap();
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
    let refused = till.admin().used_access().await.unwrap_err();
    assert_denied(&refused, "its role does not allow it");
}

#[quorate_tests::test]
async fn refused_topic_continues_where_it_has_stopped() {
    let site = Site::new();
    let (broker, admin) = cluster(&site).await;
    let till = client(&site, broker.client_address(), TILL).await;
    let mut subscriptions = Vec::new();
    for start in ["latest", "earliest", "last:1", "-1h"] {
        for wait in [Duration::ZERO, Duration::from_millis(50)] {
            let both = till
                .subscribe_topics(["orders.*", "prices"])
                .ordered_within(wait);
            subscriptions.push(both.from(start.parse().unwrap()).await.unwrap());
        }
    }
    admin.publish("orders.eu", "before").await.unwrap();
    for both in &mut subscriptions {
        assert_eq!(both.next().await.unwrap().unwrap().text(), Some("before"));
    }

    let denial = admin
        .admin()
        .change_access()
        .deny("client/team-a/*", "consume", "orders.eu")
        .await
        .unwrap();
    for both in &mut subscriptions {
        while both.topics().len() > 1 {
            tokio::time::timeout(Duration::from_millis(20), both.next())
                .await
                .unwrap_err();
        }
    }
    admin.publish("orders.eu", "during").await.unwrap();
    admin
        .admin()
        .change_access()
        .remove(denial[0].id)
        .await
        .unwrap();
    admin.publish("orders.eu", "after").await.unwrap();

    for both in &mut subscriptions {
        for expected in ["during", "after"] {
            assert_eq!(both.next().await.unwrap().unwrap().text(), Some(expected));
        }
    }
}
