//! Walks the table of operations and all HTTP routes: allowed or denied, an operation has the same
//! answer, the same lines in the audit log and the same metric over every protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;

use bytes::Bytes;
use quorate::{Client, Storage};
use quorate_protocol::*;
use quorate_tests::{eventually, with_long_timeouts};
use rustix::process::Signal;
use serde_json::Value;

use crate::broker::home;
use crate::https::HttpsCaller;
use crate::process::{Home, JsonProcess, read};

/// One way to do something.
#[derive(Clone, Copy, Debug)]
enum Way {
    /// A request over QUIC.
    Ask(Op),
    /// One kind of `CHANGE_GROUP`.
    Change(GroupChangeKind),
    /// `SET_GROUP` that creates.
    CreateGroup,
    /// Streams over QUIC.
    Publish(&'static str),
    Subscribe,
    Read,
    Join,
    /// A method and a path of the OpenAPI document, a query, and a body.
    Http(&'static str, &'static str, &'static str),
    Events(&'static str, &'static str),
    Socket(&'static str),
}

use Way::*;

/// The ways of a row do the same. The requests that are not named here are walked too: they have no
/// route.
#[rustfmt::skip]
const ROWS: &[&[Way]] = &[
    &[Ask(Op::LIST_TOPICS), Http("GET /v1/topics", "", ""), Http("GET /topics", "", ""), Http("GET /stats", "", "")],
    &[Ask(Op::DESCRIBE_TOPIC), Ask(Op::DESCRIBE_DEDUP_WINDOW), Http("GET /v1/topics/{name}", "", ""), Http("GET /v1/topics/{name}/partition", "?key=k", "")],
    &[Ask(Op::CREATE_TOPIC), Http("PUT /v1/topics/{name}", "", "{}"), Http("POST /topics", "", r#"{"name":"walk"}"#)],
    &[Ask(Op::ALTER_TOPIC), Http("PATCH /v1/topics/{name}", "", r#"{"retention_bytes":"9999999999"}"#)],
    &[Ask(Op::DELETE_TOPIC), Http("DELETE /v1/topics/{name}", "", ""), Http("DELETE /topics/{name}", "", "")],
    &[Ask(Op::DELETE_RECORDS), Http("DELETE /v1/topics/{name}/records", "?before=latest", "")],
    &[Ask(Op::FIND_NEWEST), Http("GET /v1/topics/{name}/keys/{key}", "", "")],
    &[Ask(Op::CLUSTER_STATUS), Http("GET /v1/cluster", "", "")],
    &[Ask(Op::LIST_CLIENTS), Http("GET /v1/cluster/clients", "", "")],
    &[Http("GET /metrics", "", "")],
    &[Ask(Op::LIST_GROUP_PAGE), Http("GET /v1/groups", "", "")],
    &[Ask(Op::DESCRIBE_GROUP_WORK), Ask(Op::LIST_GROUP_MEMBERS), Ask(Op::LIST_MEMBER_PROCESSES), Ask(Op::SURVEY_GROUP), Http("GET /v1/groups/{name}", "", ""), Http("GET /v1/groups/{name}/effects", "?of=delete", "")],
    &[Ask(Op::LIST_PARKED), Http("GET /v1/groups/{name}/aside", "", "")],
    &[CreateGroup, Http("PUT /v1/groups/{name}", "", r#"{"order":"none"}"#)],
    &[Ask(Op::SET_GROUP), Http("PATCH /v1/groups/{name}", "", r#"{"order":"none"}"#)],
    &[Ask(Op::CHANGE_GROUP), Http("DELETE /v1/groups/{name}", "", "")],
    &[Ask(Op::REPLAY_GROUP), Http("POST /v1/groups/{name}/replay", "", r#"{"from":"earliest","topic":"walk"}"#)],
    &[Ask(Op::RESET_GROUP), Http("POST /v1/groups/{name}/reset", "", r#"{"to":"earliest","topic":"walk"}"#)],
    &[Change(GroupChangeKind::REDRIVE), Http("POST /v1/groups/{name}/redrive", "", r#"{"topic":"walk"}"#)],
    &[Ask(Op::DROP_PARKED), Http("POST /v1/groups/{name}/drop", "", r#"{"records":["walk/0@0"]}"#)],
    &[Ask(Op::PAUSE_GROUP), Http("POST /v1/groups/{name}/pause", "", r#"{"for_ms":1}"#)],
    &[Ask(Op::RESUME_GROUP), Http("POST /v1/groups/{name}/resume", "", "{}")],
    &[Ask(Op::LIST_JOB_DETAILS), Http("GET /v1/groups/{name}/jobs", "", "")],
    &[Ask(Op::RETRY_JOB), Http("POST /v1/groups/{name}/retry", "", r#"{"record":"walk/0@0"}"#)],
    &[Ask(Op::FINISH_JOB), Http("POST /v1/groups/{name}/done", "", r#"{"record":"walk/0@0"}"#)],
    &[Ask(Op::PARK_JOB)],
    &[Ask(Op::ANSWER_LEASES), Ask(Op::ANSWER_DELIVERIES), Http("POST /v1/groups/{name}/settle", "", r#"{"ack":["RECEIPT"]}"#)],
    &[Publish("walk"), Http("POST /v1/topics/{name}/records", "", r#"{"records":[{"value":"x"}]}"#), Http("POST /v1/topics/{name}/ingest", "", "1"), Socket(r#"{"type":"publish","topic":"walk","message":{"payload":"x"}}"#)],
    &[Publish("keys"), Http("PUT /v1/topics/{name}/keys/{key}", "", r#"{"value":"x"}"#), Http("DELETE /v1/topics/{name}/keys/{key}", "", "")],
    &[Read, Http("GET /v1/topics/{name}/records", "", "")],
    &[Subscribe, Events("GET /v1/topics/{name}/records", ""), Socket(r#"{"type":"subscribe","topic":"walk","client_id":"c"}"#)],
    &[
        Join,
        Http("POST /v1/groups/{name}/take", "", r#"{"topics":["walk"],"wait_ms":1}"#),
        Events("GET /v1/groups/{name}/take", "?topics=walk"),
        Socket(r#"{"type":"join","group":"crew","topics":["walk"]}"#),
    ],
];

/// Routes that need credentials and no permission. The requests of a WebSocket have their own.
const WITHOUT_PERMISSION: [&str; 4] = [
    "GET /openapi.json",
    "GET /v1/quotas",
    "GET /v1/ws",
    "GET /ws",
];

/// What one attempt has left behind, with `CALLER` for its principal.
#[derive(Debug, Default, PartialEq, Eq)]
struct Trace {
    refusal: Option<String>,
    /// `do`, `on` and `result`.
    audit: BTreeSet<[String; 3]>,
    /// The increase of `quorate_authz_denied_total`, by label.
    denials: BTreeMap<String, u64>,
}

struct Walk {
    home: Home,
    servers: String,
    gateway: SocketAddr,
    admin: Client,
    /// By principal. Each attempt has another one.
    traces: BTreeMap<String, Trace>,
}

async fn connect(servers: &str, identity: &std::path::Path) -> Client {
    let builder = with_long_timeouts(Client::builder())
        .servers(servers)
        .ca_file(identity.join("ca.pem"));
    let builder = builder
        .cert_file(identity.join("cert.pem"))
        .key_file(identity.join("key.pem"));
    builder.await.unwrap()
}

/// A valid body that names the topic `walk` and the group `crew`, if it names any.
fn body(way: Way, [walk, keys]: [TopicId; 2]) -> (Op, Bytes) {
    let op = match way {
        Ask(op) => op,
        CreateGroup => Op::SET_GROUP,
        _ => Op::CHANGE_GROUP,
    };
    if matches!(op, Op::RESET_GROUP | Op::REPLAY_GROUP) {
        let request = MoveGroup {
            name: Text::clipped("crew"),
            topic: Text::clipped("walk"),
            partition: None,
            start: Start::Earliest.into(),
            dry_run: false,
        };
        return (op, request.to_bytes());
    }
    let zeros = (0..256).map(|length| Bytes::from(vec![0; length]));
    let mut decoded =
        zeros.filter_map(|zeros| Some((ClientRequest::decode(op, &zeros).ok()??, zeros)));
    let (request, zeros) = decoded.next().unwrap();
    if let Some(body) = job_body(request.clone(), walk) {
        return (op, body);
    }
    let topic = Text::clipped("walk");
    let body = match request {
        ClientRequest::Metadata(r, _) => MetadataRequest {
            topics: Bounded::clipped([topic]),
            ..r
        }
        .to_bytes(),
        ClientRequest::CreateTopic(r, _) => {
            let settings = TopicSettings::default();
            CreateTopic {
                name: topic,
                partitions: 1,
                settings,
                ..r
            }
            .to_bytes()
        }
        ClientRequest::AlterTopic(r, _) => {
            let changes = Bounded::clipped([(
                Text::clipped("retention_bytes"),
                Text::clipped("9999999999"),
            )]);
            AlterTopic {
                name: topic,
                changes,
                ..r
            }
            .to_bytes()
        }
        ClientRequest::DeleteTopic(r, _) => DeleteTopic { name: topic, ..r }.to_bytes(),
        ClientRequest::DeleteRecords(r, _) => DeleteRecords {
            name: topic,
            before: Start::Latest.into(),
            ..r
        }
        .to_bytes(),
        ClientRequest::DescribeTopic(..) | ClientRequest::DescribeDedupWindow(..) => {
            DescribeTopic { name: topic }.to_bytes()
        }
        ClientRequest::FindNewest(r, _) => FindNewest { topic: keys, ..r }.to_bytes(),
        ClientRequest::FindSpool(r, _) => FindSpool { topic: walk, ..r }.to_bytes(),
        ClientRequest::FindReplica(r, _) => FindReplica { topic: walk, ..r }.to_bytes(),
        request => group_body(way, request, walk).unwrap_or(zeros),
    };
    (op, body)
}

fn job_body(request: ClientRequest, walk: TopicId) -> Option<Bytes> {
    let (topic, name) = (Text::clipped("walk"), Text::clipped("crew"));
    Some(match request {
        ClientRequest::PauseGroup(..) => PauseGroup {
            name,
            time_ms: Some(1),
        }
        .to_bytes(),
        ClientRequest::ResumeGroup(..) => ResumeGroup { name }.to_bytes(),
        ClientRequest::AddGroupTopic(..) => AddGroupTopic { name, topic }.to_bytes(),
        ClientRequest::CountRemovedJobs(r, _) => CountRemovedJobs { topic, ..r }.to_bytes(),
        ClientRequest::ListJobDetails(r, _) => ListJobs {
            name,
            limit: 1,
            ..r
        }
        .to_bytes(),
        ClientRequest::AnswerDeliveries(mut r, _) => {
            r.leases.group = name;
            r.leases.topic = walk;
            r.mode = HoldMode::TAKE;
            r.to_bytes()
        }
        ClientRequest::ListMemberProcesses(r, _) => ListGroupMembers { name, ..r }.to_bytes(),
        ClientRequest::RetryJob(r, _)
        | ClientRequest::FinishJob(r, _)
        | ClientRequest::ParkJob(r, _) => {
            let at = PartitionCursor { topic, ..r.at };
            ChangeJob { name, at, ..r }.to_bytes()
        }
        _ => return None,
    })
}

fn group_body(way: Way, request: ClientRequest, walk: TopicId) -> Option<Bytes> {
    let (topic, name) = (Text::clipped("walk"), Text::clipped("crew"));
    let setting = |name, value| GroupSetting {
        name: Text::clipped(name),
        value: Text::clipped(value),
    };
    Some(match request {
        ClientRequest::DescribeGroupWork(r, _) => DescribeGroup { name, ..r }.to_bytes(),
        ClientRequest::ListGroupMembers(r, _) => ListGroupMembers { name, ..r }.to_bytes(),
        ClientRequest::SurveyGroup(r, _) => SurveyGroup { name, ..r }.to_bytes(),
        ClientRequest::ListParked(r, _) => ListParked { name, ..r }.to_bytes(),
        ClientRequest::SetGroup(..) => {
            let settings = Bounded::clipped([setting("order", "none")]);
            SetGroup {
                name,
                settings,
                create: matches!(way, CreateGroup),
            }
            .to_bytes()
        }
        ClientRequest::ChangeGroup(r, _) => match way {
            Change(kind) => ChangeGroup {
                kind,
                name,
                topic,
                start: Start::Earliest.into(),
                ..r
            }
            .to_bytes(),
            _ => ChangeGroup {
                kind: GroupChangeKind::DELETE,
                name,
                ..r
            }
            .to_bytes(),
        },
        ClientRequest::DropParked(r, _) => DropParked {
            name,
            at: PartitionCursor { topic, ..r.at },
            dry_run: true,
            ..r
        }
        .to_bytes(),
        ClientRequest::AnswerLeases(r, _) => AnswerLeases {
            group: name,
            topic: walk,
            ..r
        }
        .to_bytes(),
        _ => return None,
    })
}

fn spec(op: Op) -> OpSpec {
    *rpc::ALL.iter().find(|spec| spec.code == op.get()).unwrap()
}

impl Walk {
    fn issue(&self, principal: &str) -> PathBuf {
        let (role, name) = principal.split_once('/').unwrap();
        let out = format!("identities/{principal}");
        self.home
            .json(&["cert", "issue", role, name, "--ca", "ca", "--out", &out]);
        self.home.path(&out)
    }

    /// Creates what earlier attempts may have deleted. Returns the ids of the two topics.
    async fn prepare(&self) -> [TopicId; 2] {
        let admin = self.admin.admin();
        let _ = admin.create_topic("walk").await;
        admin
            .create_topic("keys")
            .storage(Storage::Compacted)
            .if_not_exists()
            .await
            .unwrap();
        admin
            .create_group("crew")
            .set("order", "none")
            .await
            .unwrap();
        // This waits for the leaders.
        self.admin.read("keys").await.unwrap();
        self.admin.read("walk").await.unwrap();
        [
            admin.topic("walk").await.unwrap().summary.id,
            admin.topic("keys").await.unwrap().summary.id,
        ]
    }

    async fn denials(&self) -> BTreeMap<String, u64> {
        let admin = HttpsCaller::new(self.gateway, &self.home.path("ca/admins/admin"));
        let (_, metrics) = admin.request("GET /metrics", "").await;
        let lines = metrics
            .lines()
            .filter_map(|line| line.strip_prefix("quorate_authz_denied_total"));
        let count = |line: &str| {
            line.split_once(' ')
                .map(|(label, count)| (label.to_owned(), count.parse().unwrap()))
        };
        lines.filter_map(count).collect()
    }

    /// Returns the refusal, if the attempt is denied.
    async fn over_quic(
        &self,
        way: Way,
        identity: &std::path::Path,
        ids: [TopicId; 2],
    ) -> Option<String> {
        let client = connect(&self.servers, identity).await;
        let error = match way {
            Publish(topic) => client
                .publish(topic, quorate::Message::new("x").key("k"))
                .await
                .err(),
            Subscribe => client.subscribe("walk").await.err(),
            Read => client.read("walk").await.err(),
            Join => client.group("crew").topics(["walk"]).await.err(),
            _ => {
                let (op, body) = body(way, ids);
                client.admin().request(spec(op), body).await.err()
            }
        };
        let refusal = error.filter(|error| error.code() == ErrorCode::AUTHORIZATION_FAILED);
        refusal.map(|error| error.to_string())
    }

    async fn over_http(
        &self,
        way: Way,
        identity: &std::path::Path,
        [walk, _]: [TopicId; 2],
    ) -> Option<String> {
        let caller = HttpsCaller::new(self.gateway, identity);
        let fill = |route: &str, query: &str| {
            let route = route
                .replace("{name}/keys/{key}", "keys/keys/k")
                .replace("groups/{name}", "groups/crew");
            route.replace("{name}", "walk") + query
        };
        let (status, body) = match way {
            Http(route, query, body) => {
                let receipt = format!("r1-{}-{walk}-0-0-1-7", MemberId::new(1));
                caller
                    .request(&fill(route, query), &body.replace("RECEIPT", &receipt))
                    .await
            }
            Events(route, query) => caller.events(&fill(route, query)).await,
            Socket(request) => {
                let reply = caller.socket(request).await;
                assert!(
                    reply["type"] == "ack" || reply["error"]["code"] == "FORBIDDEN",
                    "{reply}"
                );
                return reply["error"]["message"].as_str().map(str::to_owned);
            }
            _ => unreachable!(),
        };
        // The receipt is made up.
        assert!(
            status != 400 || body.contains("no receipts"),
            "{way:?}: {body}"
        );
        let problem: Value = serde_json::from_str(&body).ok().filter(|_| status == 403)?;
        let reason = problem
            .get("detail")
            .unwrap_or_else(|| &problem["error"]["message"]);
        Some(reason.as_str().unwrap().to_owned())
    }

    /// Does something as a new principal whose name begins so, and returns that principal.
    async fn attempt(&mut self, way: Way, beginning: &str) -> String {
        let principal = format!("{beginning}/{}", self.traces.len());
        let (identity, ids) = (self.issue(&principal), self.prepare().await);
        let before = self.denials().await;
        let refusal = match way {
            Http(..) | Events(..) | Socket(_) => self.over_http(way, &identity, ids).await,
            _ => self.over_quic(way, &identity, ids).await,
        };
        let mut denials = self.denials().await;
        denials
            .iter_mut()
            .for_each(|(label, count)| *count -= before.get(label).unwrap_or(&0));
        denials.retain(|_, count| *count > 0);
        // The SDK puts the place before the broker's sentence.
        let refusal =
            refusal.map(|text| format!("CALLER{}", text.split_once(&principal).expect(&text).1));
        let trace = Trace {
            refusal,
            denials,
            ..Trace::default()
        };
        self.traces.insert(principal.clone(), trace);
        principal
    }

    fn read_audit_log(&mut self) {
        for line in read(&self.home.path("audit.log")).lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            let field = |name: &str| line[name].as_str().unwrap().to_owned();
            if let Some(trace) = self.traces.get_mut(&field("principal")) {
                trace.audit.insert(["do", "on", "result"].map(field));
            }
        }
    }
}

/// The beginnings of the principals that may do this, and of those that may not.
fn principals(way: Way) -> (Option<&'static str>, Option<&'static str>) {
    let permission = match way {
        Ask(Op::METADATA) => Permission::Describe,
        Ask(op) => spec(op).permission,
        _ => Permission::Publish,
    };
    match permission {
        Permission::Connect => (Some("client/other"), None),
        // Joining has its own tests, with tokens.
        Permission::Join => (None, Some("admin/any")),
        Permission::ManageCluster => (Some("admin/any"), Some("client/all")),
        Permission::Backup => (Some("client/backup"), Some("client/all")),
        Permission::InitProducer => (Some("client/other"), Some("gateway/any")),
        Permission::Describe => (Some("client/all"), Some("client/other")),
        Permission::DescribeGroup | Permission::ManageGroup
            if !matches!(
                way,
                Ask(Op::DROP_PARKED
                    | Op::RETRY_JOB
                    | Op::FINISH_JOB
                    | Op::PARK_JOB
                    | Op::RESET_GROUP
                    | Op::REPLAY_GROUP
                    | Op::ADD_GROUP_TOPIC)
            ) =>
        {
            (Some("client/all"), Some("client/none"))
        }
        _ if matches!(way, CreateGroup) => (Some("client/all"), Some("client/none")),
        _ => (Some("client/all"), Some("client/sees")),
    }
}

async fn start() -> (Walk, JsonProcess) {
    let home = home();
    let log = format!("logging.audit_file={}", home.text_path("audit.log"));
    let settings = [
        "gateway.listen=127.0.0.1:0",
        "logging.level=error",
        "logging.audit=access",
        &log,
    ];
    let mut serve = home.command(&["serve", "--config", "quorate.toml", "--json", "--init"]);
    let mut broker =
        JsonProcess::start(serve.args(settings.iter().flat_map(|setting| ["--set", setting])));
    let ready = broker.event("ready");
    let servers = ready["client"].as_str().unwrap().to_owned();
    let admin = connect(&servers, &home.path("ca/admins/admin")).await;
    let rules = admin
        .admin()
        .change_access()
        .remove(1)
        .allow("client/all/*", "all,monitor", "*");
    let rules = rules
        .allow("client/backup/*", "backup", "*")
        .allow("client/sees/*", "see", "*")
        .allow("client/sees/*", "all", "other");
    rules.allow("client/other/*", "all", "other").await.unwrap();
    let walk = Walk {
        gateway: ready["gateway"].as_str().unwrap().parse().unwrap(),
        traces: BTreeMap::new(),
        home,
        servers,
        admin,
    };
    (walk, broker)
}

#[quorate_tests::test]
async fn every_operation_is_decided_alike_over_every_protocol() {
    let (mut walk, mut broker) = start().await;
    let has_row = |op| {
        ROWS.concat()
            .iter()
            .any(|way| matches!(way, Ask(named) if *named == op))
    };
    let ops = rpc::ALL.iter().map(|spec| Op::new(spec.code));
    let mut rows: Vec<Vec<Way>> = ROWS.iter().map(|row| row.to_vec()).collect();
    rows.extend(ops.filter(|op| !has_row(*op)).map(|op| vec![Ask(op)]));
    let mut attempts = Vec::new();
    for row in &rows {
        let (allowed, denied) = principals(row[0]);
        for (beginning, is_allowed) in [(allowed, true), (denied, false)] {
            let Some(beginning) = beginning else { continue };
            let mut alike = Vec::new();
            for way in row {
                alike.push((*way, walk.attempt(*way, beginning).await));
            }
            attempts.push((is_allowed, alike));
        }
    }
    assert_eq!(broker.end(Signal::TERM), Some(0));
    walk.read_audit_log();
    let mut counts = [0; 2];
    for (is_allowed, alike) in &attempts {
        let first = &walk.traces[&alike[0].1];
        for (way, principal) in alike {
            assert_eq!(&walk.traces[principal], first, "{way:?} as {principal}");
        }
        let refused = first
            .audit
            .iter()
            .filter(|[.., result]| result != "ok" && !is_allowed);
        let traces = [
            u64::from(first.refusal.is_some()),
            refused.count() as u64,
            first.denials.values().sum(),
        ];
        assert_eq!(traces, [u64::from(!is_allowed); 3], "{alike:?}: {first:?}");
        counts[usize::from(*is_allowed)] += alike.len();
    }
    let (requests, [denied, allowed]) = (rpc::ALL.len(), counts);
    let summary = format!(
        "{requests} requests and {} routes: {allowed} attempts allowed, {denied} denied",
        routes().len()
    );
    writeln!(std::io::stderr(), "{summary}").unwrap();
}

/// Whether a way changes something, or shows what only an administrator may see. The ways of a row
/// do the same.
fn is_beyond_backup(way: Way) -> bool {
    match way {
        // Every client may renew its own certificate.
        Ask(Op::RENEW_CERTIFICATE) | Read | Http(..) => false,
        Ask(op) => {
            spec(op).effect != OpEffect::Read
                || [
                    Permission::ManageCluster,
                    Permission::ManageGroup,
                    Permission::Publish,
                ]
                .contains(&spec(op).permission)
        }
        _ => true,
    }
}

#[quorate_tests::test]
async fn backup_right_reads_and_is_refused_every_change() {
    let (walk, _broker) = start().await;
    let (identity, ids) = (walk.issue("client/backup/host"), walk.prepare().await);
    let requests = rpc::ALL.iter().map(|spec| vec![Ask(Op::new(spec.code))]);
    for row in ROWS.iter().map(|row| row.to_vec()).chain(requests) {
        for way in &row {
            let refusal = match way {
                Http(..) | Events(..) | Socket(_) => walk.over_http(*way, &identity, ids).await,
                _ => walk.over_quic(*way, &identity, ids).await,
            };
            let expected = is_beyond_backup(row[0]);
            assert_eq!(refusal.is_some(), expected, "{way:?}: {refusal:?}");
        }
    }
    let client = connect(&walk.servers, &identity).await;
    let partition = client.copies().partition("walk", ids[0], 0);
    partition.state_with_positions().await.unwrap();
    let refused = partition.writer().await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::AUTHORIZATION_FAILED);
    let used = walk.admin.admin().used_access().await.unwrap().used;
    assert!(used.iter().any(|used| used.on == "walk"), "{used:?}");
    assert!(used.iter().all(|used| used.action == "backup"), "{used:?}");
}

fn routes() -> BTreeSet<&'static str> {
    let route = |way| match way {
        Http(route, ..) | Events(route, _) => Some(route),
        _ => None,
    };
    ROWS.concat().into_iter().filter_map(route).collect()
}

#[quorate_tests::test]
fn walk_has_every_route_that_needs_credentials() {
    let document: Value =
        serde_json::from_str(include_str!("../../../gateway/openapi.json")).unwrap();
    let mut documented = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, route) in methods.as_object().unwrap() {
            if method != "parameters" && route["security"] != serde_json::json!([]) {
                documented.insert(format!("{} {path}", method.to_uppercase()));
            }
        }
    }
    let walked = routes().into_iter().chain(WITHOUT_PERMISSION);
    assert_eq!(
        walked.map(str::to_owned).collect::<BTreeSet<_>>(),
        documented
    );
}

#[quorate_tests::test]
async fn dead_letter_over_http_needs_the_callers_right() {
    let (walk, _broker) = start().await;
    let admin = walk.admin.admin();
    for topic in ["other", "payments"] {
        admin.create_topic(topic).await.unwrap();
    }
    let group = admin.create_group("resize").set("order", "none");
    group.set("dead_letter", "payments").await.unwrap();
    for (principal, letters) in [("client/other/worker", 0), ("client/all/worker", 1)] {
        walk.admin.publish("other", "job").await.unwrap();
        let worker = HttpsCaller::new(walk.gateway, &walk.issue(principal));
        let (_, taken) = worker
            .request("POST /v1/groups/resize/take", r#"{"topics":["other"]}"#)
            .await;
        let taken: Value = serde_json::from_str(&taken).unwrap();
        let inherited = &taken["inherited"][0];
        assert_eq!(inherited["value"], "payments", "{taken}");
        assert_eq!(inherited["ignored_because"].is_string(), letters == 0);
        let reject = serde_json::json!({"reject": [{"receipt": taken["records"][0]["receipt"]}]});
        let (status, _) = worker
            .request("POST /v1/groups/resize/settle", &reject.to_string())
            .await;
        assert_eq!(status, 200);
        assert_eq!(
            walk.admin.read("payments").await.unwrap().records.len(),
            letters
        );
    }
    let parked = admin.list_parked("resize", None).await.unwrap();
    assert!(
        format!("{parked:?}").contains("client/other/worker may not"),
        "{parked:?}"
    );
}

#[quorate_tests::test]
async fn callers_of_the_shared_producer_are_audited_too() {
    let (mut walk, mut broker) = start().await;
    let caller = HttpsCaller::new(walk.gateway, &walk.issue("client/all/first"));
    let publish = async |caller: &HttpsCaller, topic: &str| {
        let request = format!("POST /v1/topics/{topic}/records");
        caller
            .request(&request, r#"{"records":[{"value":"x"}]}"#)
            .await
            .0
    };
    walk.prepare().await;
    assert_eq!(publish(&caller, "walk").await, 200);
    // One more than have a producer of their own.
    for number in 0..128 {
        let principal = format!("client/all/{number}");
        let caller = HttpsCaller::new(walk.gateway, &walk.issue(&principal));
        assert_eq!(publish(&caller, "walk").await, 200);
        walk.traces.insert(principal, Trace::default());
    }
    walk.traces
        .insert("broker/broker-7".to_owned(), Trace::default());
    assert_eq!(broker.end(Signal::TERM), Some(0));
    walk.read_audit_log();
    let line = ["publish", "walk", "ok"].map(str::to_owned);
    for (principal, trace) in &walk.traces {
        assert!(trace.audit.contains(&line), "{principal}");
    }
}

#[quorate_tests::test]
async fn revoked_caller_learns_why_and_is_audited() {
    let (mut walk, mut broker) = start().await;
    walk.prepare().await;
    let (principal, admin) = ("client/all/stolen", walk.admin.admin());
    let identity = walk.issue(principal);
    let caller = HttpsCaller::new(walk.gateway, &identity);
    let feed = caller.follow("GET /v1/topics/walk/records").await;
    let jobs = caller.follow("GET /v1/groups/crew/take?topics=walk").await;
    let taking = caller.request(
        "POST /v1/groups/crew/take",
        r#"{"topics":["walk"],"wait_ms":60000}"#,
    );
    let revoking = async {
        eventually("two members", async || {
            (admin.group("crew").await.unwrap().members.len() >= 2).then_some(())
        })
        .await;
        admin.revoke(principal).await.unwrap();
    };
    let ((status, problem), ()) = tokio::join!(taking, revoking);
    assert!(status == 401 && problem.contains("QRT-0504"), "{problem}");
    for events in [feed.await, jobs.await] {
        assert!(
            events.contains("event: failed") && events.contains("QRT-0504"),
            "{events}"
        );
    }
    let other = "client/all/native";
    let identity = walk.issue(other);
    admin.revoke(other).ban().await.unwrap();
    let builder = with_long_timeouts(Client::builder())
        .servers(&walk.servers)
        .ca_file(identity.join("ca.pem"));
    let connecting = builder
        .cert_file(identity.join("cert.pem"))
        .key_file(identity.join("key.pem"));
    assert_eq!(connecting.await.unwrap_err().code(), ErrorCode::REVOKED);
    walk.traces = [principal, other]
        .map(|name| (name.to_owned(), Trace::default()))
        .into();
    assert_eq!(broker.end(Signal::TERM), Some(0));
    walk.read_audit_log();
    for trace in walk.traces.values() {
        assert!(
            trace.audit.iter().any(|[action, ..]| action == "connect"),
            "{trace:?}"
        );
    }
}

#[quorate_tests::test]
async fn hidden_topic_gets_the_answer_of_a_missing_one() {
    let (walk, _broker) = start().await;
    let admin = walk.admin.admin();
    admin.create_topic("other").await.unwrap();
    let caller = HttpsCaller::new(walk.gateway, &walk.issue("client/other/worker"));
    let settings = r#"{"dead_letter":"other"}"#;
    assert_eq!(caller.request("PUT /v1/groups/own", settings).await.0, 201);
    let answers = async || {
        let mut answers = Vec::new();
        for (request, body) in [
            (
                "GET /v1/groups/own/effects?of=reset&to=latest&topic=hidden",
                "",
            ),
            ("GET /v1/groups/own/aside?topic=hidden", ""),
            (
                "POST /v1/groups/own/reset",
                r#"{"to":"latest","topic":"hidden","dry_run":true}"#,
            ),
            (
                "POST /v1/groups/own/redrive",
                r#"{"topic":"hidden","dry_run":true}"#,
            ),
            (
                "POST /v1/groups/own/redrive",
                r#"{"dead_letters":true,"dry_run":true}"#,
            ),
            ("POST /v1/groups/own/drop", r#"{"records":["hidden/0@0"]}"#),
            ("GET /v1/groups/own/jobs?topic=hidden", ""),
            ("POST /v1/groups/own/retry", r#"{"record":"hidden/0@0"}"#),
            ("POST /v1/groups/own/done", r#"{"record":"hidden/0@0"}"#),
            ("POST /v1/groups/own/take", r#"{"topics":["hidden"]}"#),
        ] {
            let answer = caller.request(request, body).await;
            assert_eq!(answer.0, 403, "{request} {body}: {}", answer.1);
            answers.push(answer);
        }
        answers
    };
    let missing = answers().await;
    for topic in ["hidden", "quorate.redrives.other"] {
        admin.create_topic(topic).await.unwrap();
    }
    assert_eq!(answers().await, missing);
}
