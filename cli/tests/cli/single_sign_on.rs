//! JSON Web Tokens at the gateway of a real broker.

use std::path::Path;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp};
use quorate_tests::eventually;
use serde_json::{Value, json};

use crate::https::HttpsCaller;
use crate::machines::BrokerMachine;
use crate::process::{Home, read};

const RECORDS: &str = "GET /v1/topics/orders/records";

pub(crate) struct IssuerKey(EncodingKey);

impl IssuerKey {
    pub(crate) fn new() -> Self {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        Self(EncodingKey::from_ec_der(
            pair.to_pkcs8v1().unwrap().as_ref(),
        ))
    }

    pub(crate) fn public(&self) -> Jwk {
        Jwk::from_encoding_key(&self.0, Algorithm::ES256).unwrap()
    }

    /// Makes this the only key in the file.
    fn publish(&self, file: &Path) {
        std::fs::write(file, json!({"keys": [self.public()]}).to_string()).unwrap();
    }

    pub(crate) fn sign(&self, changes: &Value) -> String {
        jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims(changes), &self.0).unwrap()
    }
}

/// The claims of a valid token for `client/shop/anna`, with some changes.
fn claims(changes: &Value) -> Value {
    let now = get_current_timestamp();
    let mut claims = json!({
        "iss": "https://login.example.org", "aud": "quorate-prod", "iat": now, "exp": now + 3_600,
        "email": "anna@example.org", "email_verified": true, "groups": ["staff", "shop"],
    });
    let changes = changes.as_object().unwrap().clone();
    claims.as_object_mut().unwrap().extend(changes);
    claims
}

/// The configuration in the manual, with this key file.
fn settings(keys: &Path) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/single-sign-on.md");
    let page = read(&page);
    let block = page.split("```toml").nth(1).unwrap();
    let block = block.split("```").next().unwrap();
    let block = block.replace("/etc/quorate/authority", "etc/authority");
    block.replace("/etc/quorate/jwks.json", keys.to_str().unwrap())
}

/// A broker with the topic `orders`, which the team `shop` may consume.
struct SignOnBroker {
    machine: BrokerMachine,
    key: IssuerKey,
    issuer: Home,
}

impl SignOnBroker {
    /// Follows the manual, on a cluster that is running.
    fn start() -> Self {
        let (issuer, key) = (Home::new(), IssuerKey::new());
        let mut machine = BrokerMachine::create("");
        let home = &machine.home;
        home.json(&["topic", "create", "orders"]);
        home.json(&["acl", "allow", "client/shop/*", "consume", "orders"]);
        key.publish(&issuer.path("jwks.json"));
        machine.restart_with(&settings(&issuer.path("jwks.json")));
        Self {
            machine,
            key,
            issuer,
        }
    }

    fn holder(&self, token: &str) -> HttpsCaller {
        let caller = self.machine.caller_of(&self.machine);
        caller.with_header(&format!("Authorization: Bearer {token}"))
    }

    fn holder_of(&self, changes: &Value) -> HttpsCaller {
        self.holder(&self.key.sign(changes))
    }
}

#[quorate_tests::test]
async fn only_a_valid_jwt_is_accepted_until_it_ends() {
    let broker = SignOnBroker::start();
    let now = get_current_timestamp();
    let expiring = broker.holder_of(&json!({"exp": now + 5, "email": "bob@example.org"}));
    let expiring = expiring.follow(RECORDS).await;

    let anna = broker.holder_of(&json!({}));
    assert_eq!(anna.request(RECORDS, "").await.0, 200);
    assert_eq!(anna.request("GET /metrics", "").await.0, 403);
    let administrator = broker.holder_of(&json!({"groups": ["platform"]}));
    assert_eq!(administrator.request("GET /metrics", "").await.0, 200);

    let valid = claims(&json!({}));
    let secret = EncodingKey::from_secret(read(&broker.issuer.path("jwks.json")).as_bytes());
    let symmetric = jsonwebtoken::encode(&Header::default(), &valid, &secret.unwrap()).unwrap();
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let unsigned = format!("{}.{}.", part(&json!({"alg": "none"})), part(&valid));
    for (token, cause) in [
        (broker.key.sign(&json!({"aud": "other"})), "audience"),
        (broker.key.sign(&json!({"iss": "other"})), "issuer"),
        (broker.key.sign(&json!({"exp": now - 61})), "expired"),
        (broker.key.sign(&json!({"groups": []})), "groups"),
        (
            broker.key.sign(&json!({"email_verified": false})),
            "email_verified",
        ),
        (symmetric, "HS256"),
        (unsigned, "unsigned"),
    ] {
        let (status, body) = broker.holder(&token).request(RECORDS, "").await;
        assert!(status == 401 && body.contains(cause), "{cause}: {body}");
        assert!(!body.contains(&token));
    }

    let (home, typed) = (&broker.machine.home, "client/shop/Anna.O'Neil");
    let capitals = broker.holder_of(&json!({"email": "Anna.O'Neil@example.org"}));
    assert_eq!(capitals.request(RECORDS, "").await.0, 200);
    let spelling = "client/shop/_/_anna._o_27_neil";
    let refused = home.run(&["cert", "revoke", typed, "--ban"]);
    assert!(
        refused.code != 0 && refused.stderr.contains(spelling),
        "{refused:?}"
    );
    home.json(&["cert", "revoke", spelling, "--ban"]);
    assert_eq!(capitals.request(RECORDS, "").await.0, 401);

    let revoked = anna.follow(RECORDS).await;
    let of_fast_clock = broker.holder_of(&json!({"iat": get_current_timestamp() + 60}));
    broker
        .machine
        .home
        .json(&["cert", "revoke", "client/shop/anna"]);
    assert!(revoked.await.contains("was revoked"));
    assert_eq!(anna.request(RECORDS, "").await.0, 401);
    assert_eq!(of_fast_clock.request(RECORDS, "").await.0, 401);
    eventually("a token from after the revocation", async || {
        let later = broker.holder_of(&json!({"iat": get_current_timestamp() + 60}));
        (later.request(RECORDS, "").await.0 == 200).then_some(())
    })
    .await;

    assert!(expiring.await.contains("have expired"));
    assert!(get_current_timestamp() >= now + 5);
}

#[quorate_tests::test]
async fn keys_for_jwts_change_without_a_restart() {
    let broker = SignOnBroker::start();
    let (file, next) = (broker.issuer.path("jwks.json"), IssuerKey::new());
    let (old, new) = (
        broker.holder_of(&json!({})),
        broker.holder(&next.sign(&json!({}))),
    );
    let (status, body) = new.request(RECORDS, "").await;
    assert!(
        status == 401 && body.contains(r#""retryable":true"#),
        "{body}"
    );
    let stream = old.follow(RECORDS).await;

    std::fs::write(&file, "<html>").unwrap();
    let alarm_is = async |raised: bool| {
        let check = async || {
            let (_, status) = broker
                .machine
                .caller_of(&broker.machine)
                .request("GET /v1/cluster", "")
                .await;
            (status.contains("jwt_keys_reload") == raised).then_some(())
        };
        eventually("the alarm follows the file", check).await;
    };
    alarm_is(true).await;
    assert!(read(&broker.machine.home.path("log")).contains("it is not JSON"));
    assert_eq!(old.request(RECORDS, "").await.0, 200);

    next.publish(&file);
    assert!(
        stream
            .await
            .contains("was removed from gateway.jwt.keys_file")
    );
    assert_eq!(new.request(RECORDS, "").await.0, 200);
    assert_eq!(old.request(RECORDS, "").await.0, 401);
    alarm_is(false).await;
}

#[quorate_tests::test]
fn check_finds_mistakes_in_the_single_sign_on() {
    let home = Home::new();
    let created = home.json(&[
        "cluster",
        "create",
        "prod",
        "--dir",
        "etc",
        "--advertise",
        "127.0.0.1",
    ]);
    let (config, keys) = (created["config"].as_str().unwrap(), home.path("jwks.json"));
    IssuerKey::new().publish(&keys);
    std::fs::write(home.path("empty.json"), r#"{"keys":[]}"#).unwrap();
    let (base, good) = (read(Path::new(config)), settings(&keys));
    let check = |settings: &str| {
        std::fs::write(config, format!("{base}\n{settings}")).unwrap();
        let ports = [
            "--set=listeners.client=127.0.0.1:0",
            "--set=gateway.listen=127.0.0.1:0",
        ];
        home.run(&[&["serve", "--check", "--config", config][..], &ports].concat())
    };
    let accepted = check(&good);
    assert_eq!(accepted.code, 0, "{}", accepted.stderr);
    let mixed = json!({"keys": [{}, IssuerKey::new().public()]});
    std::fs::write(home.path("mixed.json"), mixed.to_string()).unwrap();
    let warned = check(&good.replace("jwks.json", "mixed.json"));
    assert!(
        warned.code == 0 && warned.stderr.contains("ignored: key 1"),
        "{warned:?}"
    );
    let (section, rules) = good.split_at(good.find("[[identity]]").unwrap());
    for (settings, cause) in [
        (good.replace("audience", "#"), "needs gateway.jwt.audience"),
        (
            good.replace("audience", "audiense"),
            "`gateway.jwt.audience`?",
        ),
        (good.replace("quorate-prod", ""), "a text of 1 to 256 bytes"),
        (good.replace("quorate-prod", &"x".repeat(257)), "1 to 256"),
        (good.replace("jwks.json", "absent.json"), "No such file"),
        (good.replace("jwks.json", "empty.json"), "no key for RS256"),
        (section.to_owned(), "needs an [[identity]] rule"),
        (rules.to_owned(), "needs the section [gateway.jwt]"),
    ] {
        let refused = check(&settings);
        assert!(
            refused.code == 2 && refused.stderr.contains(cause),
            "{cause}: {}",
            refused.stderr
        );
    }
}
