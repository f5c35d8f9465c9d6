//! Workers of every kind have the same leases behind a gateway.

use std::time::Duration;

use quorate_gateway::Limits;
use quorate_tests::{ClusterPlan, eventually};
use serde_json::{Value, json};

use crate::http_client::HttpClient;
use crate::live::client;
use crate::live::events::Reader;
use crate::live::socket::Socket;
use crate::server::TestServer;

const KINDS: [&str; 3] = ["take", "events", "socket"];

/// A worker with one slot. Its group, its topic and it have the name of its kind.
enum Worker {
    Take(HttpClient),
    Events(Box<Reader>),
    Socket(Box<Socket>, Option<Value>),
}

impl Worker {
    async fn start(server: &TestServer, kind: &str) -> Self {
        match kind {
            "take" => Self::Take(HttpClient::admin(server).await),
            "events" => {
                let path = "/v1/groups/events/take?topics=events&max=1&name=events&hold_ms=600000";
                let mut reader = Reader::follow(server, path, None).await.unwrap();
                let inherited = reader.next().await.unwrap().data;
                assert!(inherited.is_array(), "{inherited}");
                Self::Events(Box::new(reader))
            }
            _ => Self::Socket(Box::new(join(server, &[]).await), None),
        }
    }

    /// The next job. The one before it must have been taken from the worker.
    async fn next(&mut self) -> Value {
        match self {
            Self::Take(caller) => {
                let wanted = json!({"topics":["take"],"max":1,"name":"take","hold_ms":600_000});
                eventually("a job is taken", async || {
                    post(caller, "take/take", &wanted).await["records"]
                        .get(0)
                        .cloned()
                })
                .await
            }
            Self::Events(reader) => reader.next().await.unwrap().data,
            Self::Socket(socket, running) => {
                if let Some(receipt) = running {
                    expect_loss(socket, receipt).await;
                    assert_eq!(
                        socket
                            .answer(json!({"type":"settle","requeue":[receipt]}))
                            .await["type"],
                        "ack"
                    );
                }
                let job = socket.next().await;
                *running = Some(job["receipt"].clone());
                job
            }
        }
    }
}

async fn join(server: &TestServer, resume: &[&Value]) -> Socket {
    let mut socket = Socket::admin(server).await;
    let join = json!({"type":"join","group":"socket","topics":["socket"],"max":1,"name":"socket","resume":resume});
    let joined = socket.answer(join).await;
    assert_eq!(joined["lease_ms"], 10_000, "{joined}");
    socket
}

async fn expect_loss(socket: &mut Socket, receipt: &Value) {
    let notice = socket.next().await;
    assert_eq!(
        (&notice["msg"], &notice["receipt"]),
        (&json!("lost"), receipt),
        "{notice}"
    );
}

async fn post(admin: &mut HttpClient, path: &str, body: &Value) -> Value {
    let response = admin
        .post(&format!("/v1/groups/{path}"), body.to_string())
        .await;
    assert_eq!(response.status, 200, "{path}: {response:?}");
    response.json()
}

/// Creates a work queue whose jobs have one attempt.
async fn create_queue(admin: &mut HttpClient, name: &str, jobs: usize) {
    admin.put("/v1/topics/dead", "{}").await;
    admin
        .put(&format!("/v1/topics/{name}"), r#"{"partitions":1}"#)
        .await;
    let settings = r#"{"order":"none","retry_attempts_max":1,"dead_letter":"dead"}"#;
    assert_eq!(
        admin
            .put(&format!("/v1/groups/{name}"), settings)
            .await
            .status,
        201
    );

    let records = json!({"records": vec![json!({"value":"job"}); jobs]}).to_string();
    assert_eq!(
        admin
            .post(&format!("/v1/topics/{name}/records"), records)
            .await
            .status,
        200
    );
}

async fn running(admin: &mut HttpClient, group: &str) -> Vec<Value> {
    let list = admin
        .get(&format!("/v1/groups/{group}/jobs?state=running"))
        .await
        .json();
    list["jobs"].as_array().unwrap().clone()
}

#[quorate_tests::test]
async fn old_receipt_is_not_valid_for_a_repeated_attempt() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;

    for kind in KINDS {
        create_queue(&mut admin, kind, 1).await;
        let mut worker = Worker::start(&server, kind).await;
        let mut job = worker.next().await;

        let mut old = Vec::new();
        for (action, body) in [
            ("retry", json!({"record": format!("{kind}/0@0")})),
            ("reset", json!({"to":"earliest"})),
        ] {
            post(&mut admin, &format!("{kind}/{action}"), &body).await;
            old.push(job["receipt"].clone());
            job = worker.next().await;
            assert_eq!(job["attempt"], 1, "{kind} after {action}");

            let answers = json!({"ack": old, "extend": [job["receipt"]]});
            let settled = post(&mut admin, &format!("{kind}/settle"), &answers).await;
            assert_eq!(
                settled,
                json!({"settled":1,"lost":old}),
                "{kind} after {action}"
            );
        }
    }
}

#[quorate_tests::test]
async fn lease_names_its_worker_and_outlives_its_gateway() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;

    for kind in KINDS {
        create_queue(&mut admin, kind, 1).await;
        let cluster = client(&server).await;
        let giver = TestServer::in_front_of(Limits::default(), Some(cluster.clone())).await;
        let mut worker = Worker::start(&giver, kind).await;
        let job = worker.next().await;

        // The worker confirms no end of its connection.
        giver.gateway.close(Duration::ZERO).await;
        cluster.close(quorate_tests::PATIENCE).await.unwrap();

        let holder = running(&mut admin, kind).await.remove(0)["holder"].take();
        assert_eq!(
            (&holder["name"], &holder["by_receipt"]),
            (&json!(kind), &json!(true)),
            "{holder}"
        );
        let settled = post(
            &mut admin,
            &format!("{kind}/settle"),
            &json!({"ack":[job["receipt"]]}),
        )
        .await;
        assert_eq!(settled, json!({"settled":1,"lost":[]}), "{kind}");
    }
}

#[quorate_tests::test]
async fn worker_without_resume_has_a_stored_lease_that_ends_with_its_connection() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    create_queue(&mut admin, "socket", 1).await;
    let mut socket = Socket::admin(&server).await;

    let joined = socket
        .answer(json!({"type":"join","group":"socket","topics":["socket"]}))
        .await;
    let job = socket.next().await;
    assert_eq!(
        (&joined["lease_ms"], &job["receipt"]),
        (&Value::Null, &json!("1"))
    );

    // Only the lease has a worker without a client id.
    let holder = running(&mut admin, "socket").await.remove(0)["holder"].take();
    assert!(
        holder["client_id"].is_null() && holder["address"].is_string(),
        "{holder}"
    );

    drop(socket);
    let wanted = json!({"topics":["socket"],"wait_ms":8_000});
    let taken = post(&mut admin, "socket/take", &wanted).await;
    assert_eq!(taken["records"][0]["attempt"], 1, "{taken}");
}

#[quorate_tests::test]
async fn workers_of_one_gateway_have_their_own_addresses() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;

    for kind in KINDS {
        create_queue(&mut admin, kind, 2).await;
        let mut workers = [
            Worker::start(&server, kind).await,
            Worker::start(&server, kind).await,
        ];
        for worker in &mut workers {
            worker.next().await;
        }

        let jobs = running(&mut admin, kind).await;
        assert_ne!(
            jobs[0]["holder"]["address"], jobs[1]["holder"]["address"],
            "{kind}"
        );
    }

    for (length, status) in [(128, 200), (129, 400)] {
        let wanted = json!({"topics":["take"],"wait_ms":0,"name":"x".repeat(length)});
        assert_eq!(
            admin
                .post("/v1/groups/take/take", wanted.to_string())
                .await
                .status,
            status
        );
    }
}

#[quorate_tests::test]
async fn resumed_job_outlasts_a_lease_that_nobody_resumes() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    create_queue(&mut admin, "socket", 2).await;

    let resumed = join(&server, &[]).await.next().await;
    let mut back = join(&server, &[&resumed["receipt"]]).await;
    let abandoned = join(&server, &[]).await.next().await;

    let mut other = join(&server, &[]).await;
    let again = other.next().await;
    assert_eq!(
        (&again["offset"], &again["attempt"]),
        (&abandoned["offset"], &json!(1))
    );

    let ack = json!({"type":"settle","ack":[resumed["receipt"]]});
    assert_eq!(back.answer(ack).await["type"], "ack");
    let mut late = join(&server, &[&abandoned["receipt"]]).await;
    expect_loss(&mut late, &abandoned["receipt"]).await;
}

#[quorate_tests::test]
async fn leases_that_a_resumed_worker_does_not_hold_end_at_once() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    create_queue(&mut admin, "socket", 3).await;
    let join_with = async |max: usize, resume: &[&Value], previous: Option<Value>| {
        let mut socket = Socket::admin(&server).await;
        let mut join =
            json!({"type":"join","group":"socket","topics":["socket"],"max":max,"resume":resume});
        if let Some(member) = previous {
            join["previous"] = member;
        }
        let joined = socket.answer(join).await;
        assert_eq!(joined["type"], "ack", "{joined}");
        (socket, joined["member"].clone())
    };
    let delivery = |job: Value| (job["offset"].clone(), job["attempt"].clone());

    // The earlier connections stay open, so none of their leases would ever expire.
    let mut other = join(&server, &[]).await;
    let of_other = other.next().await;
    let (mut first, _) = join_with(2, &[], None).await;
    let held = first.next().await;
    let missed = delivery(first.next().await);

    let (mut second, member) = join_with(2, &[&held["receipt"]], None).await;
    assert_eq!(delivery(second.next().await), missed);

    // The receipt names only the first connection, and has the number of the second one's job.
    let (mut third, _) = join_with(2, &[&held["receipt"]], Some(member)).await;
    assert_eq!(delivery(third.next().await), missed);
    let ack = json!({"type":"settle","ack":[held["receipt"]]});
    assert_eq!(third.answer(ack).await["type"], "ack");
    let ack = json!({"type":"settle","ack":[of_other["receipt"]]});
    assert_eq!(other.answer(ack).await["type"], "ack");
}

#[quorate_tests::test]
async fn thousand_resumed_jobs_are_answered_at_once() {
    const JOBS: usize = 1_000;
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    create_queue(&mut admin, "socket", JOBS).await;

    let mut first = Socket::admin(&server).await;
    let wanted = json!({"type":"join","group":"socket","topics":["socket"],"max":JOBS,"resume":[]});
    assert_eq!(first.answer(wanted).await["type"], "ack");
    let mut receipts = Vec::new();
    for _ in 0..JOBS {
        receipts.push(first.next().await["receipt"].take());
    }
    drop(first);

    let mut back = join(&server, &receipts.iter().collect::<Vec<_>>()).await;
    for receipt in &receipts {
        back.ask(json!({"type":"settle","ack":[receipt]})).await;
    }
    for _ in 0..JOBS {
        let reply = back.next().await;
        assert_eq!(reply["type"], "ack", "{reply}");
    }
    assert_eq!(running(&mut admin, "socket").await.len(), 0);
}

#[quorate_tests::test]
async fn hung_worker_keeps_its_slot_and_no_prefetched_job() {
    const JOBS: usize = 300;
    const ANSWERED: usize = 200;
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    create_queue(&mut admin, "socket", JOBS).await;

    let mut socket = join(&server, &[]).await;
    let mut jobs = Vec::new();
    let mut confirmed = 0;
    while jobs.len() <= ANSWERED || confirmed < ANSWERED {
        let message = socket.next().await;
        if message["type"] == "ack" {
            confirmed += 1;
            continue;
        }
        if jobs.len() < ANSWERED {
            socket
                .ask(json!({"type":"settle","ack":[message["receipt"]]}))
                .await;
        }
        jobs.push(message);
    }

    let hung = &jobs[ANSWERED];
    post(
        &mut admin,
        "socket/done",
        &json!({"record": format!("socket/0@{}", hung["offset"])}),
    )
    .await;
    expect_loss(&mut socket, &hung["receipt"]).await;

    let wanted = json!({"topics":["socket"],"max":JOBS,"hold_ms":600_000});
    let mut left = JOBS - ANSWERED - 1;
    while left > 0 {
        let taking = post(&mut admin, "socket/take", &wanted);
        let taken = socket.keep_alive_during(taking).await;
        left -= taken["records"].as_array().unwrap().len();
    }
    assert_eq!(socket.answer(json!({"type":"ping"})).await["type"], "pong");
}

#[quorate_tests::test]
async fn waiting_take_ends_when_its_gateway_stops() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let mut worker = HttpClient::admin(&server).await;
    admin.put("/v1/topics/jobs", "{}").await;

    let waiting = worker.post(
        "/v1/groups/idle/take",
        r#"{"topics":["jobs"],"wait_ms":60000}"#,
    );
    let stopping = async {
        eventually("the worker waits", async || {
            admin.get("/v1/groups/idle").await.json()["members"]
                .get(0)
                .cloned()
        })
        .await;
        server.stop().await;
    };
    let (refused, ()) = tokio::join!(waiting, stopping);
    assert_eq!(
        (refused.status.as_u16(), &refused.json()["retryable"]),
        (503, &json!(true))
    );
}

#[quorate_tests::test]
async fn rejoining_worker_creates_no_group() {
    let server = TestServer::start().await;
    let mut socket = Socket::admin(&server).await;
    let join = json!({"type":"join","group":"socket","topics":["socket"],"create":false});
    assert_eq!(socket.answer(join.clone()).await["qrt"], "QRT-0410");

    create_queue(&mut HttpClient::admin(&server).await, "socket", 1).await;
    assert_eq!(socket.answer(join).await["type"], "ack");
}

#[quorate_tests::test]
async fn rejoin_is_refused_while_no_broker_answers() {
    let brokers = ClusterPlan::of(1).start().await;
    let broker = brokers.ids()[0];
    let server = TestServer::in_front_of(Limits::default(), Some(brokers.client().await)).await;
    let mut socket = Socket::admin(&server).await;
    let join = json!({"type":"join","group":"deleted","topics":["jobs"],"create":false});

    brokers.pause(broker);
    let refusal = socket.answer(join.clone()).await;
    brokers.resume(broker);

    assert_eq!(refusal["error"]["code"], "UNAVAILABLE", "{refusal}");
    assert_eq!(refusal["retryable"], true);
    eventually("the group is still unknown", async || {
        (socket.answer(join.clone()).await["qrt"] == "QRT-0410").then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn renewed_lease_lasts_ten_seconds_beyond_the_next_renewal() {
    let server = TestServer::start().await;
    create_queue(&mut HttpClient::admin(&server).await, "socket", 1).await;
    let job = join(&server, &[]).await.next().await;
    let mut other = join(&server, &[]).await;

    let promised = tokio::time::sleep(Duration::from_secs(10 + 2));
    drop(join(&server, &[&job["receipt"]]).await);

    tokio::select! {
        biased;
        () = promised => {}
        early = other.next() => panic!("the lease has ended early: {early}"),
    }
    assert_eq!(other.next().await["offset"], job["offset"]);
}

#[quorate_tests::test]
async fn resumed_job_fails_after_the_time_limit() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    create_queue(&mut admin, "socket", 1).await;
    let receipt = join(&server, &[]).await.next().await["receipt"].take();
    let join = |limit_ms: u64| json!({"type":"join","group":"socket","topics":["socket"],"resume":[receipt],"handle_timeout_ms":limit_ms});

    let mut back = Socket::admin(&server).await;
    assert_eq!(back.answer(join(7 * 86_400_000 + 1)).await["type"], "error");
    assert_eq!(back.answer(join(300)).await["type"], "ack");
    expect_loss(&mut back, &receipt).await;

    let extend = json!({"type":"settle","extend":[receipt]});
    assert_eq!(back.answer(extend).await["type"], "error");
    let dead_letter = eventually("the only attempt has failed", async || {
        admin
            .get("/v1/topics/dead/records?from=earliest")
            .await
            .json()["records"]
            .get(0)
            .cloned()
    })
    .await;
    let reason = dead_letter["headers"]["quorate-why"].as_str().unwrap();
    assert!(reason.contains("handle_timeout_ms"), "{reason}");
}
