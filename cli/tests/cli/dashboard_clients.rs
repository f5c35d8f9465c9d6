//! The dashboard's data about clients and the last hour, without a browser.

use quorate_tests::eventually;
use serde_json::{Value, json};

use crate::https::HttpsCaller;
use crate::machines::BrokerMachine;

/// The first response that has the property.
async fn until(caller: &HttpsCaller, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(path, async || {
        let (status, body) = caller.request(&format!("GET {path}"), "").await;
        assert_eq!(status, 200, "{body}");
        Some(serde_json::from_str(&body).unwrap()).filter(&holds)
    })
    .await
}

fn names(object: &Value) -> Vec<&str> {
    let names = object.as_object().unwrap().keys();
    names.map(String::as_str).collect()
}

#[quorate_tests::test]
async fn team_sees_its_own_clients_and_past_on_all_brokers() {
    let first = BrokerMachine::create("");
    let (home, second) = (&first.home, first.add(""));
    for team in ["a", "b"] {
        let principals = format!("client/{team}/*");
        home.json(&["topic", "create", team]);
        home.json(&["acl", "allow", &principals, "publish,consume", team]);
    }
    home.json(&["acl", "allow", "client/a", "consume", "a"]);
    let holder = |name, machine| {
        let token = home.json(&["gateway", "token", name]);
        let header = format!("Authorization: Bearer {}", token["token"].as_str().unwrap());
        first.caller_of(machine).with_header(&header)
    };
    let (team, administrator) = (holder("a", &first), first.caller_of(&first));
    let (web, other) = (holder("a/web", &second), holder("b/web", &second));
    let _streams = (
        web.follow("GET /v1/topics/a/records").await,
        other.follow("GET /v1/topics/b/records").await,
    );
    // Rates begin with a sample in which both brokers have answered.
    let is_connected = |charts: &Value| {
        let newest = charts["samples"].as_array().unwrap().last();
        newest.is_some_and(|sample| sample["streams"] == 2.0)
    };
    until(&administrator, "/dashboard/charts", is_connected).await;
    for (caller, topic) in [(&other, "b"), (&web, "a")] {
        let request = format!("POST /v1/topics/{topic}/records");
        let published = caller
            .request(&request, r#"{"records":[{"value":1}]}"#)
            .await;
        assert_eq!(published.0, 200, "{published:?}");
    }

    let all = until(&administrator, "/dashboard/clients", |_| true).await;
    let expected = ["admin/admin", "client/a/web", "client/b/web"];
    assert_eq!(names(&all["principals"]), expected);
    let own = until(&team, "/dashboard/clients", |own| {
        names(&own["principals"]).len() > 1
    })
    .await;
    assert_eq!(names(&own["principals"]), ["client/a", "client/a/web"]);
    let line = &own["principals"]["client/a/web"];
    assert_eq!(
        (&line["streams"], &line["brokers"]),
        (&json!(1.0), &json!([2]))
    );

    let has = |charts: &Value, field: &str| {
        let mut samples = charts["samples"].as_array().unwrap().iter();
        samples.any(|sample| sample[field].as_f64() > Some(0.0))
    };
    let is_complete = |charts: &Value| {
        let fields = ["p99", "published_bytes", "delivered_bytes"];
        names(&charts["topics"]) == ["a", "b"] && fields.iter().all(|field| has(charts, field))
    };
    until(&administrator, "/dashboard/charts", is_complete).await;
    let charts = until(&team, "/dashboard/charts", |charts| {
        has(charts, "published_bytes")
    })
    .await;
    assert_eq!(names(&charts["topics"]), ["a"]);
    assert!(
        has(&charts, "published") && !has(&charts, "p99"),
        "{charts}"
    );
    let pulse = until(&team, "/dashboard/pulse", |_| true).await;
    assert_eq!(pulse["cluster_name"], "prod");
    assert_eq!(pulse["rates"]["streams"], 1.0);
}
