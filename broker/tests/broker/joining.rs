//! Join tokens: the first certificate of a program.

use std::path::Path;

use quorate::{Client, ErrorCode};
use quorate_broker::Broker;
use quorate_certs::{ClientFiles, SigningRequest};
use quorate_tests::with_long_timeouts;

use crate::world::{Site, connect};

fn site() -> Site {
    let site = Site::new();
    let dir = site.authorities().to_str().unwrap().to_owned();
    site.with_setting("authority.dir", &dir)
}

async fn connect_with(broker: &Broker, dir: &Path) -> Client {
    let builder = with_long_timeouts(Client::builder())
        .servers(&format!("quorate://{}", broker.client_address()))
        .ca_file(dir.join("ca.pem"))
        .cert_file(dir.join("cert.pem"))
        .key_file(dir.join("key.pem"));
    builder.await.unwrap()
}

/// A client that has connected with a new token.
async fn holder(site: &Site, broker: &Broker, principal: &str) -> Client {
    let admin = connect(site, broker.client_address()).await.admin();
    let request = SigningRequest::create().unwrap();
    let created = admin.create_join_token(principal, &request.request);
    let created = created.await.unwrap();
    let dir = site
        .data_dir()
        .with_file_name(format!("token-{}", created.id));
    let files = ClientFiles {
        ca: created.ca,
        certificate: created.certificate,
        key: request.key,
    };
    files.write(&dir).unwrap();
    connect_with(broker, &dir).await
}

#[quorate_tests::test]
async fn program_joins_with_a_token_once() {
    let site = site();
    let broker = site.start().await;
    let holder = holder(&site, &broker, "client/billing").await;
    let request = SigningRequest::create().unwrap();
    let joined = holder.admin().join(&request.request).await.unwrap();
    assert_eq!(joined.principal, "client/billing");
    let dir = site.data_dir().with_file_name("billing");
    let files = ClientFiles {
        ca: joined.ca,
        certificate: joined.certificate,
        key: request.key.clone(),
    };
    files.write(&dir).unwrap();
    let billing = connect_with(&broker, &dir).await;
    let principal = billing.admin().cluster().await.unwrap().principal;
    assert!(principal.ends_with("/client/billing"), "{principal}");

    // The answer may have been lost, so the same key may ask again.
    holder.admin().join(&request.request).await.unwrap();
    let other = SigningRequest::create().unwrap();
    let refused = holder.admin().join(&other.request).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::REVOKED);
    assert!(refused.to_string().contains("was used"), "{refused}");
    let refused = billing.admin().join(&other.request).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::AUTHORIZATION_FAILED);
}

#[quorate_tests::test]
async fn token_can_only_join() {
    let site = site();
    let broker = site.start().await;
    let admin = connect(&site, broker.client_address()).await.admin();
    admin.create_topic("orders").await.unwrap();
    let holder = holder(&site, &broker, "client/billing").await;
    let published = holder.publish("orders", "x").await.unwrap_err();
    assert_eq!(published.code(), ErrorCode::AUTHORIZATION_FAILED);
    let listed = holder.admin().topics().await;
    assert!(listed.is_err() || listed.is_ok_and(|topics| topics.is_empty()));
    let renewed = holder.renew_certificate().await.unwrap_err();
    assert_ne!(renewed.code(), ErrorCode::TIMEOUT, "{renewed}");
    let request = SigningRequest::create().unwrap();
    let created = holder
        .admin()
        .create_join_token("admin/me", &request.request)
        .await;
    assert_eq!(created.unwrap_err().code(), ErrorCode::AUTHORIZATION_FAILED);

    let token = admin.join_tokens().await.unwrap().remove(0);
    assert_eq!((token.uses, token.used), (1, 0));
    assert_eq!(admin.withdraw_join_token(token.id).await.unwrap(), 0);
    let refused = holder.admin().join(&request.request).await.unwrap_err();
    assert!(refused.to_string().contains("was withdrawn"), "{refused}");
}

#[quorate_tests::test]
async fn wrong_address_does_not_cost_a_broker_its_token() {
    let site = site();
    let broker = site.start().await;
    let holder = holder(&site, &broker, "broker").await;
    let admin = holder.admin();
    let refused = admin.join_as_broker("nonsense").await.unwrap_err();
    assert!(refused.to_string().contains("HOST:PORT"), "{refused}");
    let joined = admin.join_as_broker("b2.example.com:4748");
    let joined = joined.await.unwrap();
    assert_eq!(joined.members.len(), 2);
    assert!(!format!("{joined:?}").contains("PRIVATE"), "{joined:?}");
    let again = admin.join_as_broker("b3.example.com:4748").await;
    assert!(again.unwrap_err().to_string().contains("was used"));
}

#[quorate_tests::test]
async fn invalid_tokens_are_not_created() {
    let site = site();
    let broker = site.start().await;
    let admin = connect(&site, broker.client_address()).await.admin();
    let request = SigningRequest::create().unwrap().request;
    for (principal, uses, reason) in [
        ("broker/b4", 1, "client/NAME"),
        ("join/7", 1, "client/NAME"),
        ("client/../x", 1, "two dots"),
        ("client/a", 0, "1 to 100 uses"),
    ] {
        let created = admin.create_join_token(principal, &request).uses(uses);
        let refused = created.await.unwrap_err();
        assert!(refused.to_string().contains(reason), "{refused}");
    }
    let refused = admin.create_join_token("client/a", "no request").await;
    assert_eq!(refused.unwrap_err().code(), ErrorCode::INVALID_ARGUMENT);
}
