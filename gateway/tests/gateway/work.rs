//! Work queues over HTTP, for callers that keep no connection.

use quorate_gateway::Limits;
use serde_json::{Value, json};

use crate::http_client::HttpClient;
use crate::live::client;
use crate::server::TestServer;

const TAKE: &str = "/v1/groups/resize/take";
const SETTLE: &str = "/v1/groups/resize/settle";

async fn publish(admin: &mut HttpClient, jobs: &[&str]) {
    admin.put("/v1/topics/jobs", r#"{"partitions":1}"#).await;
    let records: Vec<Value> = jobs.iter().map(|job| json!({"value":job})).collect();
    let records = json!({ "records": records }).to_string();
    let published = admin.post("/v1/topics/jobs/records", records).await;
    assert_eq!(published.status, 200, "{published:?}");
}

/// Takes up to `max` records, and waits for the first one.
async fn take(caller: &mut HttpClient, max: usize) -> Vec<Value> {
    let wanted = json!({"topics":["jobs"],"max":max,"wait_ms":30_000});
    let taken = caller.post(TAKE, wanted.to_string()).await;
    assert_eq!(taken.status, 200, "{taken:?}");
    taken.json()["records"].as_array().unwrap().clone()
}

async fn settle(caller: &mut HttpClient, answers: Value) -> Value {
    let settled = caller.post(SETTLE, answers.to_string()).await;
    assert_eq!(settled.status, 200, "{settled:?}");
    settled.json()
}

#[quorate_tests::test]
async fn any_gateway_takes_the_answer_for_a_record() {
    let server = TestServer::start().await;
    let cluster = client(&server).await;
    let other = TestServer::in_front_of(Limits::default(), Some(cluster)).await;
    let mut here = HttpClient::admin(&server).await;
    let mut there = HttpClient::admin(&other).await;
    publish(&mut here, &["one"]).await;
    let first = take(&mut here, 1).await.remove(0);
    assert_eq!(
        (&first["value"], &first["attempt"]),
        (&json!("one"), &json!(1))
    );
    let nack = json!({"nack":[{"receipt":first["receipt"],"delay_ms":0,"why":"no disk"}]});
    let settled = settle(&mut there, nack.clone()).await;
    assert_eq!(settled, json!({"settled":1,"lost":[]}));
    assert_eq!(
        settle(&mut there, nack).await,
        json!({"settled":0,"lost":[first["receipt"]]})
    );
    let again = take(&mut here, 1).await.remove(0);
    assert_eq!(
        (&again["offset"], &again["attempt"]),
        (&json!(0), &json!(2))
    );
    assert_eq!(again["result_id"], first["result_id"]);
    let wanted = r#"{"topics":["jobs"],"wait_ms":30000}"#;
    let audited = here.post("/v1/groups/audit/take", wanted).await.json();
    assert_eq!(audited["records"][0]["derived_id"], first["derived_id"]);
    assert_ne!(audited["records"][0]["result_id"], first["result_id"]);
    let receipt = &again["receipt"];
    let extended = settle(&mut there, json!({"extend":[receipt]})).await;
    assert_eq!(extended, json!({"settled":1,"lost":[]}));
    let done = settle(&mut there, json!({"ack":[receipt]})).await;
    assert_eq!(done, json!({"settled":1,"lost":[]}));
    let described = here.get("/v1/groups/resize").await.json();
    assert_eq!(described["partitions"][0]["lag"], 0, "{described}");
}

#[quorate_tests::test]
async fn record_without_an_answer_is_delivered_again() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    publish(&mut admin, &["one"]).await;
    let wanted = json!({"topics":["jobs"],"hold_ms":1_000,"wait_ms":30_000}).to_string();
    let first = admin.post(TAKE, wanted.clone()).await.json();
    assert_eq!(first["records"][0]["attempt"], 1);
    let again = admin.post(TAKE, wanted).await.json();
    assert_eq!(again["records"][0]["attempt"], 2);
    let late = json!({"ack":[first["records"][0]["receipt"]]});
    assert_eq!(settle(&mut admin, late).await["settled"], 0);
}

#[quorate_tests::test]
async fn take_returns_what_is_there_and_refuses_bad_limits() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/jobs", r#"{"partitions":1}"#).await;
    let empty = admin.post(TAKE, r#"{"topics":["jobs"],"wait_ms":0}"#).await;
    assert_eq!(empty.json(), json!({"records":[]}));
    for (path, body, named) in [
        (TAKE, r#"{"topics":[]}"#, "topics"),
        (TAKE, r#"{"topics":["jobs"],"max":0}"#, "max"),
        (TAKE, r#"{"topics":["jobs"],"hold_ms":10}"#, "hold_ms"),
        (TAKE, r#"{"topics":["jobs"],"order":"partition"}"#, "order"),
        (SETTLE, r#"{"ack":["7"]}"#, "not a receipt"),
        (SETTLE, r#"{"done":["7"]}"#, "done"),
    ] {
        let refused = admin.post(path, body).await;
        assert_eq!(refused.status, 400, "{body}: {refused:?}");
        let detail = refused.json()["detail"].to_string();
        assert!(detail.contains(named), "{body}: {detail}");
    }
}

#[quorate_tests::test]
async fn receipt_holds_after_its_gateway_has_ended() {
    let server = TestServer::start().await;
    let giver = TestServer::in_front_of(Limits::default(), Some(client(&server).await)).await;
    let (mut here, mut there) = (
        HttpClient::admin(&server).await,
        HttpClient::admin(&giver).await,
    );
    publish(&mut here, &["one", "two"]).await;
    let first = take(&mut there, 1).await.remove(0);
    drop(there);
    giver.stop().await;
    let second = take(&mut here, 9).await;
    assert_eq!((second.len(), &second[0]["value"]), (1, &json!("two")));
    for answer in ["extend", "ack"] {
        let settled = settle(&mut here, json!({ answer: [first["receipt"]] })).await;
        assert_eq!(settled, json!({"settled":1,"lost":[]}));
    }
}

#[quorate_tests::test]
async fn settle_publishes_the_dead_letter_with_its_reason() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    publish(&mut admin, &["one"]).await;
    admin.put("/v1/topics/failed", "{}").await;
    let cluster = client(&server).await;
    let creating = cluster
        .admin()
        .create_group("resize")
        .set("group.order", "key");
    creating.set("group.dead_letter", "failed").await.unwrap();
    let job = take(&mut admin, 1).await.remove(0);
    let reject = json!({"reject":[{"receipt":job["receipt"],"why":"no such image"}]});
    assert_eq!(settle(&mut admin, reject).await["settled"], 1);
    let letters = admin.get("/v1/topics/failed/records").await.json();
    let headers = &letters["records"][0]["headers"];
    assert_eq!(
        (&headers["quorate-attempts"], &headers["quorate-why"]),
        (&json!("1"), &json!("no such image"))
    );
    let described = admin.get("/v1/groups/resize").await.json();
    assert_eq!(
        (
            &described["partitions"][0]["lag"],
            &described["partitions"][0]["aside"]
        ),
        (&json!(0), &json!(0))
    );
}

#[quorate_tests::test]
async fn one_settle_answers_a_thousand_records() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    publish(&mut admin, &["job"; 1_000]).await;
    let mut answers = Vec::new();
    while answers.len() < 1_000 {
        let taken = take(&mut admin, 1_000).await.into_iter();
        answers.extend(taken.map(|job| json!({"receipt":job["receipt"],"why":"x".repeat(1_000)})));
    }
    let too_long = json!({"ack":["x".repeat(2 << 20)]}).to_string();
    assert_eq!(
        HttpClient::admin(&server)
            .await
            .post(SETTLE, too_long)
            .await
            .status,
        413
    );
    assert_eq!(
        settle(&mut admin, json!({ "reject": answers })).await["settled"],
        1_000
    );
}

#[quorate_tests::test]
async fn mistaken_names_are_reported() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    publish(&mut admin, &["one"]).await;
    let empty = admin
        .post(
            "/v1/groups/other/take",
            r#"{"topics":["jbos"],"wait_ms":0}"#,
        )
        .await
        .json();
    assert!(
        empty["warnings"][0].as_str().unwrap().contains("jbos"),
        "{empty}"
    );
    let done = json!({"ack":[take(&mut admin, 1).await[0]["receipt"]]});
    let refused = admin
        .post("/v1/groups/other/settle", done.to_string())
        .await;
    assert_eq!(refused.status, 400, "{refused:?}");
    // This group has the same record in the same attempt.
    let own = admin
        .post(
            "/v1/groups/third/take",
            r#"{"topics":["jobs"],"wait_ms":30000}"#,
        )
        .await
        .json();
    let crossed = admin
        .post("/v1/groups/third/settle", done.to_string())
        .await;
    assert_eq!(crossed.json()["lost"], done["ack"]);
    let own = &own["records"][0]["receipt"];
    let both = json!({"ack":[own],"reject":[{"receipt":own}]}).to_string();
    assert_eq!(
        admin.post("/v1/groups/third/settle", both).await.status,
        400
    );
}

#[quorate_tests::test]
async fn take_that_does_not_wait_returns_max_waiting_jobs() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let mut other = HttpClient::admin(&server).await;
    publish(&mut admin, &["job"; 45]).await;
    let count = async |caller: &mut HttpClient, max: usize| {
        let wanted = json!({"topics":["jobs"],"max":max,"wait_ms":0});
        let taken = caller.post(TAKE, wanted.to_string()).await.json();
        taken["records"].as_array().unwrap().len()
    };
    assert_eq!(count(&mut admin, 10).await, 10);
    assert_eq!(count(&mut admin, 1).await, 1);
    // Both callers have the same member.
    let together = tokio::join!(count(&mut admin, 15), count(&mut other, 15));
    assert_eq!(together, (15, 15));
    assert_eq!(count(&mut admin, 10).await, 4);
    assert_eq!(count(&mut admin, 10).await, 0);
}

#[quorate_tests::test]
async fn job_that_kills_its_caller_takes_no_neighbour_along() {
    for attempts_max in [0, 1, 3] {
        let server = TestServer::start().await;
        let mut caller = HttpClient::admin(&server).await;
        publish(&mut caller, &["deadly", "one", "two"]).await;
        let settings =
            json!({"order":"none","retry_attempts_max":attempts_max,"retry_backoff_ms":1});
        assert_eq!(
            caller
                .put("/v1/groups/resize", settings.to_string())
                .await
                .status,
            201
        );

        let mut crashes = 0;
        let mut done = 0;
        while done < 2 {
            let wanted = json!({"topics":["jobs"],"hold_ms":2_000,"wait_ms":30_000});
            let taken = caller.post(TAKE, wanted.to_string()).await.json();
            let jobs = taken["records"].as_array().unwrap();
            assert!(
                !jobs.is_empty() && crashes <= 3,
                "{crashes} crashes with the limit {attempts_max}"
            );

            if jobs.iter().any(|job| job["value"] == "deadly") {
                crashes += 1;
            } else {
                let receipts: Vec<_> = jobs.iter().map(|job| &job["receipt"]).collect();
                done += settle(&mut caller, json!({"ack":receipts})).await["settled"]
                    .as_u64()
                    .unwrap();
            }
        }
    }
}

#[quorate_tests::test]
async fn take_reports_removed_jobs_once() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    admin.put("/v1/topics/jobs", "{}").await;
    let queue = r#"{"order":"none","topics":["jobs"]}"#;
    assert_eq!(admin.put("/v1/groups/resize", queue).await.status, 201);
    publish(&mut admin, &["removed", "removed too"]).await;
    let deleted = admin.delete("/v1/topics/jobs/records?before=latest").await;
    assert_eq!(deleted.status, 200);
    let wanted = r#"{"topics":["jobs"],"wait_ms":60000}"#;

    let told = admin.post(TAKE, wanted).await.json();
    publish(&mut admin, &["new"]).await;
    let later = admin.post(TAKE, wanted).await.json();

    let gap = json!({"topic":"jobs","partition":0,"from":0,"to":2,"reason":"retention"});
    assert_eq!(told, json!({"records":[],"gaps":[gap]}));
    assert_eq!(later["records"][0]["value"], "new");
    assert_eq!(later.get("gaps"), None);
}
