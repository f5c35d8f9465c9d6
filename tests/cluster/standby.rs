//! `quorate mirror` and `quorate topic promote`: a standby takes over, and what a mirror does on a
//! bad day.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate::{Client, ErrorCode, Message};
use quorate_tests::{Brokers, ClusterPlan, ReservedPorts, copy_dir, eventually, topic};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout};
use tokio::task::JoinSet;

use crate::cluster_gone::{Site, type_sections};
use crate::operator::{Operator, Publishers, assert_stored_once, contents, rounds, stored};

const MIRROR: &str = "mirror --from prod --to standby --replicas 1";
const ONCE: &str = "mirror --from prod --to standby --replicas 1 --once";

/// Two clusters, with the contexts `prod`, which is selected, and `standby`.
struct Pair {
    operator: Operator,
    prod: Brokers,
    standby: Brokers,
    source: Client,
    target: Client,
}

impl Pair {
    async fn start(brokers: u16) -> Self {
        let (prod, standby) =
            tokio::join!(ClusterPlan::of(brokers).start(), ClusterPlan::of(1).start());
        let operator = Operator::new();
        operator.add_context("prod", &prod).await;
        operator.add_context("standby", &standby).await;
        let (source, target) = (prod.client().await, standby.client().await);
        Self {
            operator,
            prod,
            standby,
            source,
            target,
        }
    }

    async fn all_ok(&self, lines: &[&str]) {
        for line in lines {
            self.operator.ok(line).await;
        }
    }

    async fn assert_equal(&self, topic: &str) {
        assert_eq!(
            contents(&self.target, topic).await,
            contents(&self.source, topic).await
        );
    }

    fn run_mirror(&self, options: &str) -> RunningMirror {
        let mut command = self
            .operator
            .command(&format!("{MIRROR} --every 100ms --json {options}"));
        let mut process = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let rounds = BufReader::new(process.stdout.take().unwrap()).lines();
        RunningMirror { process, rounds }
    }
}

struct RunningMirror {
    process: Child,
    rounds: Lines<BufReader<ChildStdout>>,
}

impl RunningMirror {
    /// The first round that begins from now on and is as wanted.
    async fn round(&mut self, wanted: impl Fn(&Value) -> bool) -> Value {
        let now = quorate_tests::now();
        loop {
            let line = self
                .rounds
                .next_line()
                .await
                .unwrap()
                .expect("the mirror runs");
            let round: Value = serde_json::from_str(&line).unwrap();
            if began(&round) >= now && wanted(&round) {
                break round;
            }
        }
    }

    async fn complete_round(&mut self) -> Value {
        self.round(|round| round["complete"] == true).await
    }
}

fn began(round: &Value) -> SystemTime {
    quorate_json::parse_time(round["began"].as_str().unwrap()).unwrap()
}

/// Runs a member of the work queue `workers` until it is dropped, and collects the values that it
/// gets.
async fn work(client: &Client, handled: &Arc<Mutex<BTreeSet<String>>>) -> JoinSet<()> {
    let joining = client
        .group("workers")
        .topics(["orders"])
        .set("group.order", "none");
    let (mut group, handled) = (joining.await.unwrap(), Arc::clone(handled));
    let mut task = JoinSet::new();
    task.spawn(async move {
        while let Some(Ok(record)) = group.next().await {
            handled.lock().insert(record.text().unwrap().to_owned());
            record.ack();
        }
    });
    task
}

async fn fail_over_under_load() {
    let mut pair = Pair::start(3).await;
    topic::create(&pair.source, 4).await;
    let (before, after) = (Arc::default(), Arc::default());
    let mut worker = work(&pair.source, &before).await;
    let publishers = Publishers::start(&pair.source, 4).await;
    let mut killed = pair.run_mirror("");
    killed.complete_round().await;
    publishers.progress(50).await;
    killed.process.kill().await.unwrap();
    let mut mirror = pair.run_mirror("");
    let leader = pair.prod.leader(&pair.source, "orders", 0).await;
    pair.prod.kill(leader).await;
    publishers.progress(200).await;
    let round = mirror.complete_round().await;
    publishers.progress(20).await;
    pair.prod.kill_all().await;
    worker.shutdown().await;
    let mut receipts = publishers.stop().await;

    pair.operator.ok("topic promote * --context standby").await;
    receipts.retain(|(_, _, arrived)| *arrived < began(&round));
    assert!(receipts.len() >= 250);
    assert_stored_once(&pair.target, &receipts).await;
    let records = stored(&pair.target, "orders").await;
    let _worker = work(&pair.target, &after).await;
    eventually("the group has handled every record", async || {
        let (before, after) = (before.lock(), after.lock());
        let mut values = records.values().map(|record| record.text().unwrap());
        values
            .all(|value| before.contains(value) || after.contains(value))
            .then_some(())
    })
    .await;
    let described = pair.target.admin().group("workers").await.unwrap();
    assert_eq!(described.partitions.len(), 4);
    assert!(
        after.lock().len() < records.len(),
        "the group has begun again"
    );
}

/// The mirror is killed once too, and so is a leader.
#[quorate_tests::test]
async fn failover_loses_only_what_follows_the_last_round() {
    for _ in 0..rounds() {
        fail_over_under_load().await;
    }
}

/// Mirrors ten records, of which a group has handled four.
async fn copy_with_rules(pair: &Pair) {
    let operator = &pair.operator;
    topic::create(&pair.source, 2).await;
    topic::publish(&pair.source, 0, 0..10, 0).await;
    pair.all_ok(&[
        "sub orders --group billing --count 4",
        "acl allow client/billing consume orders",
        ONCE,
    ])
    .await;
    assert!(
        !operator
            .ok("acl list --context standby")
            .await
            .contains("client/billing")
    );
    operator.ok(&format!("{ONCE} --rules")).await;
    assert!(
        operator
            .ok("acl list --context standby")
            .await
            .contains("client/billing")
    );
    pair.assert_equal("orders").await;
    let id = operator.json("topic describe orders").await["id"].clone();
    let copy = operator
        .json("topic describe orders --context standby")
        .await;
    assert_eq!(
        (&copy["copy_of"], &copy["read_only"]),
        (&id, &Value::Bool(true))
    );
}

#[quorate_tests::test]
async fn planned_switch_and_failback_lose_nothing() {
    let pair = Pair::start(1).await;
    let operator = &pair.operator;
    let client = async |line: &str| {
        let finished = operator.run(&format!("{line} --context standby")).await;
        finished.stdout + &finished.stderr
    };
    copy_with_rules(&pair).await;
    assert!(
        client("sub orders --from earliest --count 1")
            .await
            .contains(&topic::text(0))
    );
    assert!(client("pub orders early").await.contains("QRT-0411"));
    let waiting = "sub orders --group billing --timeout 2s --context standby";
    operator.expect(waiting, 0, &["is a read-only copy"]).await;

    operator
        .expect(
            "topic promote other --context standby",
            1,
            &["no copy matches"],
        )
        .await;
    operator
        .expect(
            "topic promote * --context standby --dry-run",
            0,
            &["would be"],
        )
        .await;
    operator
        .expect("topic promote * --context standby", 0, &["end at 10, 0"])
        .await;
    operator
        .expect("topic promote * --context standby", 0, &["before"])
        .await;
    assert!(
        client("sub orders --group billing --count 1")
            .await
            .contains(&topic::text(4))
    );
    assert!(client("pub orders late --partition 0").await.contains("10"));
    let again = topic::publish(&pair.target, 0, 9..10, 0).await;
    assert!(again[0].duplicate);

    fail_back(&pair).await;
}

async fn fail_back(pair: &Pair) {
    let operator = &pair.operator;
    let back = "mirror --from standby --to prod --once";
    operator.expect(back, 2, &["fence `prod`"]).await;
    operator.ok("cluster fence").await;
    operator
        .expect(back, 3, &["orders exists in `prod`", "delete it in `prod`"])
        .await;
    operator.ok("cluster fence --lift").await;
    pair.all_ok(&["topic delete orders", back, "topic promote orders"])
        .await;
    pair.assert_equal("orders").await;
    assert_eq!(stored(&pair.source, "orders").await.len(), 11);
    assert_eq!(
        operator
            .ok("sub orders --group billing --count 1")
            .await
            .trim(),
        topic::text(5)
    );
}

#[quorate_tests::test]
async fn mirror_follows_changes_and_stops_at_promotion() {
    let pair = Pair::start(1).await;
    let operator = &pair.operator;
    let port = ReservedPorts::take();
    let address = format!("127.0.0.1:{port}");
    let mut mirror = pair.run_mirror(&format!("--topics orders,users --metrics-listen {address}"));
    pair.all_ok(&[
        "topic create orders",
        "topic create users --storage compacted",
        "topic create other",
    ])
    .await;
    topic::publish(&pair.source, 0, 0..10, 0).await;
    mirror.complete_round().await;
    pair.all_ok(&[
        "topic set orders --partitions 3 --retention-time 2d --ack leader --dedup-ids-max 500 -y",
        "pub orders third --partition 2",
        "pub users Ada --key one",
        "topic delete-records orders --partition 0 --before offset:4",
    ])
    .await;
    mirror.complete_round().await;
    pair.assert_equal("orders").await;
    assert_eq!(
        operator.ok("get users one --context standby").await,
        "Ada\n"
    );
    let (source, copy) = (pair.source.admin(), pair.target.admin());
    let (source, copy) = (source.topic("orders").await, copy.topic("orders").await);
    assert_eq!(
        copy.unwrap().summary.settings,
        source.unwrap().summary.settings
    );
    assert!(
        !operator
            .ok("topic list --context standby")
            .await
            .contains("other")
    );

    let mut stream = TcpStream::connect(address).await.unwrap();
    stream
        .write_all(b"GET /metrics HTTP/1.1\r\n\r\n")
        .await
        .unwrap();
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).await.unwrap();
    assert!(
        metrics.contains("quorate_copy_records_total{kind=\"mirror\"} 12\n"),
        "{metrics}"
    );

    operator.ok("topic promote users --context standby").await;
    let round = mirror.round(|round| round["complete"] == false).await;
    assert!(
        round["ended"][0]
            .as_str()
            .unwrap()
            .contains("users was promoted")
    );
    operator.ok("topic promote orders --context standby").await;
    let ended = mirror.process.wait_with_output().await.unwrap();
    assert_eq!(ended.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("QRT-040E"));
    operator.expect(ONCE, 3, &["QRT-040E"]).await;
    operator.ok("pub orders unfenced").await;
}

#[quorate_tests::test]
async fn mirror_names_what_it_cannot_copy_and_deletes_no_topic() {
    let pair = Pair::start(1).await;
    let operator = &pair.operator;
    operator
        .expect("mirror --from prod --to prod", 1, &["the same cluster"])
        .await;
    operator
        .expect(&format!("{ONCE} --topics none"), 1, &["no topic matches"])
        .await;
    topic::create(&pair.source, 1).await;
    topic::publish(&pair.source, 0, 0..5, 0).await;
    operator.ok(ONCE).await;
    topic::publish(&pair.source, 0, 5..12, 0).await;
    operator
        .ok("topic delete-records orders --before offset:8")
        .await;
    operator
        .expect(ONCE, 3, &["offsets 5 to 7 were deleted"])
        .await;
    pair.assert_equal("orders").await;

    operator.ok("topic delete orders").await;
    operator.expect(ONCE, 0, &["orders is not in `prod`"]).await;
    pair.all_ok(&[
        "topic create orders",
        "pub orders new",
        "topic create taken",
        "topic create taken --context standby",
    ])
    .await;
    pair.all_ok(&["topic create fine", "pub fine copied"]).await;
    operator
        .expect(
            ONCE,
            3,
            &[
                "orders was deleted and created again",
                "taken exists in `standby`",
            ],
        )
        .await;
    assert_eq!(stored(&pair.target, "orders").await.len(), 4);
    pair.assert_equal("fine").await;
    pair.all_ok(&[
        "topic delete orders --context standby",
        "topic delete taken",
        ONCE,
    ])
    .await;
    pair.assert_equal("orders").await;
    let wider = "topic set fine --partitions 2 --yes --context standby";
    operator.expect(wider, 1, &["read-only copy"]).await;
    let admin = pair.target.admin();
    admin.alter_topic("fine").partitions(2).await.unwrap();
    operator.expect(ONCE, 3, &["more partitions than"]).await;
}

#[quorate_tests::test]
async fn running_mirror_repairs_what_the_standby_has_lost() {
    let mut pair = Pair::start(1).await;
    topic::create(&pair.source, 1).await;
    topic::publish(&pair.source, 0, 0..3, 0).await;
    pair.all_ok(&["sub orders --group billing --count 1", ONCE])
        .await;
    let older = pair.standby.dir().join("older");
    pair.standby.terminate(1).await;
    copy_dir(&pair.standby.data_dir(1), &older);
    pair.standby.restart(1).await;
    pair.target = pair.standby.client().await;
    topic::publish(&pair.source, 0, 3..5, 0).await;
    pair.all_ok(&["sub orders --group audit --count 2"]).await;
    let mut mirror = pair.run_mirror("");
    mirror.complete_round().await;
    let expected = groups_and_positions(&pair.source).await;
    assert_eq!(expected.1.len(), 2);
    for change in ["delete billing --yes", "set audit retry_attempts_max=1"] {
        pair.all_ok(&[&format!("group {change} --context standby")])
            .await;
        mirror.complete_round().await;
        assert_eq!(groups_and_positions(&pair.target).await, expected);
    }

    pair.standby.kill(1).await;
    pair.standby.wipe(1);
    copy_dir(&older, &pair.standby.data_dir(1));
    pair.standby.restart(1).await;
    mirror.complete_round().await;
    pair.target = pair.standby.client().await;
    pair.assert_equal("orders").await;
    assert_eq!(groups_and_positions(&pair.target).await, expected);
}

/// The settings of all groups, and their offsets in the first partition of the only topic.
async fn groups_and_positions(client: &Client) -> (BTreeSet<String>, Vec<(String, u64)>) {
    let copies = client.copies();
    let groups = copies.groups().await.unwrap().into_iter();
    let groups = groups.map(|group| format!("{} {:?}", group.name, group.settings));
    let topic = copies.topics().await.unwrap().remove(0);
    let partition = copies.partition(&topic.name, topic.id, 0);
    let positions = partition.state_with_positions().await.unwrap().positions;
    let offsets = positions
        .into_iter()
        .map(|(group, position)| (group, position.next().get()));
    (groups.collect(), offsets.collect())
}

#[quorate_tests::test]
async fn weak_topic_stops_when_its_history_differs() {
    let mut pair = Pair::start(1).await;
    topic::create_with(
        &pair.source,
        1,
        &[
            ("topic.storage", "memory"),
            ("topic.retention_bytes", "16MiB"),
        ],
    )
    .await;
    topic::publish(&pair.source, 0, 0..5, 0).await;
    let mut mirror = pair.run_mirror("");
    mirror.complete_round().await;
    pair.standby.kill(1).await;
    pair.standby.restart(1).await;
    topic::publish(&pair.source, 0, 5..6, 0).await;
    mirror.complete_round().await;
    pair.target = pair.standby.client().await;
    pair.assert_equal("orders").await;

    let copied = contents(&pair.target, "orders").await;
    pair.prod.kill(1).await;
    pair.prod.restart(1).await;
    pair.source = pair.prod.client().await;
    topic::publish(&pair.source, 0, 10..20, 0).await;
    mirror
        .round(|round| round["lacks"].to_string().contains("delete the copy"))
        .await;
    pair.operator
        .expect(ONCE, 3, &["another record at offset 5"])
        .await;
    assert_eq!(contents(&pair.target, "orders").await, copied);
    pair.operator
        .ok("topic delete orders --context standby")
        .await;
    mirror.complete_round().await;
    pair.assert_equal("orders").await;
}

#[quorate_tests::test]
async fn compacted_copy_stops_if_it_may_have_missed_deletions() {
    let pair = Pair::start(1).await;
    pair.all_ok(&[
        "topic create users --storage compacted --retention-time 1s",
        "pub users old --key gone",
        ONCE,
    ])
    .await;
    let copied = tokio::time::sleep(Duration::from_secs(1));
    pair.source
        .publish("users", Message::empty().key("gone"))
        .await
        .unwrap();
    pair.operator
        .ok(&format!(
            "pub users {} --key same --count 100",
            "x".repeat(100_000)
        ))
        .await;
    let has_pass = async || {
        pair.prod
            .stderr(1)
            .contains("compacted a log")
            .then_some(())
    };
    eventually("a pass of compaction", has_pass).await;
    // The time for which tombstones are kept.
    copied.await;
    for _ in 0..2 {
        pair.operator
            .expect(ONCE, 3, &["deletions of keys may be missing"])
            .await;
    }
    pair.all_ok(&[
        "topic delete users --context standby",
        "topic set users --retention-time 1d --yes",
        ONCE,
    ])
    .await;
    pair.operator
        .expect("get users gone --context standby", 1, &[])
        .await;
    pair.operator.ok("get users same --context standby").await;
}

#[quorate_tests::test]
async fn positions_wait_for_a_partition_without_a_leader() {
    let mut pair = Pair::start(3).await;
    topic::create(&pair.source, 1).await;
    topic::publish(&pair.source, 0, 0..10, 0).await;
    pair.all_ok(&[
        "topic create results --replicas 1",
        "pub results first",
        "sub orders --group billing --count 2",
        ONCE,
    ])
    .await;
    pair.all_ok(&[
        "sub orders --group billing --count 3",
        "pub orders eleventh",
    ])
    .await;
    let holder = pair.prod.leader(&pair.source, "results", 0).await;
    pair.prod.kill(holder).await;
    pair.prod
        .leader_other_than(&pair.source, "orders", 0, holder)
        .await;
    let impatient = format!("{ONCE} --set client.request_timeout_ms=2000");
    pair.operator
        .expect(
            &impatient,
            3,
            &["results/0 is incomplete", "positions of all groups wait"],
        )
        .await;
    pair.assert_equal("orders").await;
    let target = pair.target.clone();
    let lag = async || target.admin().group("billing").await.unwrap().partitions[0].lag;
    assert_eq!(lag().await, 9);
    let unconfirmed = format!("broker {holder} has not confirmed");
    // The request about the lost partition must time out, and the others must not.
    let fence = "cluster fence --set client.request_timeout_ms=5000";
    pair.operator.expect(fence, 3, &[&unconfirmed]).await;
    pair.prod.restart(holder).await;
    pair.operator.ok(ONCE).await;
    assert_eq!(lag().await, 6);
    let unchanged = ["nothing to change"];
    pair.operator.expect("cluster fence", 0, &unchanged).await;
    let warning = ["the cluster is fenced"];
    pair.operator.expect("backup create old", 0, &warning).await;
    pair.all_ok(&[
        "group delete billing",
        ONCE,
        "topic promote * --context standby",
    ])
    .await;
    let first = pair
        .operator
        .ok("sub orders --group billing --count 1 --context standby")
        .await;
    assert_eq!(first.trim(), topic::text(0));
}

#[quorate_tests::test]
async fn page_leads_from_failover_to_failback() {
    let mut site = Site::of(["prod1", "standby1", "ops", "app"]);
    for (host, line) in [
        ("prod1", "cluster create prod --advertise prod1.example.com"),
        ("prod1", "topic create orders"),
        ("prod1", "acl allow client/billing publish,consume orders"),
        ("prod1", "cert token --name billing"),
        ("app", "join TOKEN"),
        ("app", "pub orders first --spool spool"),
        ("app", "sub orders --group billing --count 1"),
        ("app", "pub orders second --spool spool"),
    ] {
        site.type_line(host, &format!("quorate {line}")).await;
    }
    site.share_authority("prod1");
    let page = include_str!("../../docs/operations/standby.md");
    type_sections(&mut site, [page].into_iter()).await;
    let read = "quorate sub orders --from earliest --until tail --context standby";
    assert_eq!(site.type_line("ops", read).await, "first\nsecond\nthird\n");
}

#[quorate_tests::test]
async fn topics_that_are_left_out_harm_no_other() {
    let pair = Pair::start(1).await;
    let operator = &pair.operator;
    topic::create(&pair.source, 1).await;
    topic::publish(&pair.source, 0, 0..10, 0).await;
    pair.all_ok(&[
        "topic create drill",
        "topic create scratch",
        "topic create payroll",
        ONCE,
    ])
    .await;
    let marked = async |topic: &str| {
        let described = operator
            .json(&format!("topic describe {topic} --context standby"))
            .await;
        quorate_json::parse_time(described["complete_until"].as_str().unwrap()).unwrap()
    };
    let first = marked("orders").await;
    pair.all_ok(&[
        "topic promote drill --context standby",
        "topic delete scratch",
        "topic create scratch",
        "acl deny admin/* all payroll",
        "sub orders --group billing --count 6",
        "topic delete-records orders --before offset:4",
    ])
    .await;
    for (topic, lack) in [
        ("drill", "drill was promoted"),
        ("scratch", "scratch was deleted and created again"),
        ("payroll", "payroll is hidden"),
        ("paymnets", "no topic matches paymnets"),
    ] {
        operator
            .expect(&format!("{ONCE} --topics orders,{topic}"), 3, &[lack])
            .await;
        pair.assert_equal("orders").await;
        let group = pair.target.admin().group("billing").await.unwrap();
        assert_eq!(group.partitions[0].lag, 4);
        assert_eq!(marked("scratch").await, first);
    }
    assert!(marked("orders").await > first);
    operator
        .expect(
            &format!("{ONCE} --rules"),
            3,
            &["while its copy drill is promoted"],
        )
        .await;
    assert!(
        !operator
            .ok("acl list --context standby")
            .await
            .contains("payroll")
    );
}

#[quorate_tests::test]
async fn mirror_writes_only_into_the_standby_of_its_source() {
    let pair = Pair::start(1).await;
    let operator = &pair.operator;
    let access = async |context: &str| {
        let rules = operator.ok(&format!("acl list --context {context}")).await;
        rules
            + &operator
                .ok(&format!("cert revoke --list --context {context}"))
                .await
    };
    let (rules, swapped) = (
        format!("{ONCE} --rules"),
        "mirror --from standby --to prod --rules --once",
    );
    pair.all_ok(&[
        "acl deny client/guest all *",
        "cert revoke client/laptop --ban",
    ])
    .await;
    let before = access("prod").await;
    operator.expect(swapped, 3, &["has rules of its own"]).await;
    operator.ok("topic create orders").await;
    let refusal = ["`prod` is not the standby of `standby`"];
    operator.expect(swapped, 2, &refusal).await;
    operator.ok("topic create local --context standby").await;
    let refusal = ["such as local", "fence --context standby`", "--adopt"];
    operator.expect(ONCE, 2, &refusal).await;
    assert!(!access("standby").await.contains("laptop"));
    pair.all_ok(&[&format!("{ONCE} --adopt"), ONCE]).await;
    let copied = access("standby").await;
    assert!(
        copied.contains("laptop") && !copied.contains("guest"),
        "{copied}"
    );
    operator.expect(swapped, 2, &["swap --from and --to"]).await;
    assert_eq!(access("prod").await, before);

    pair.all_ok(&[
        "cert revoke client/laptop --undo",
        "acl allow client/visitor all * --trial 1h",
    ])
    .await;
    let notes = [
        "client/laptop is banned in `standby`",
        "--undo --context standby`",
    ];
    operator.expect(&rules, 0, &notes).await;
    let live = access("standby").await;
    assert!(
        live.contains("laptop") && live.contains("guest") && !live.contains("visitor"),
        "{live}"
    );

    // The old service starts during a failback.
    pair.source.admin().end_access_trial(true).await.unwrap();
    pair.all_ok(&[
        "topic promote * --context standby",
        "cert revoke client/other",
        "topic delete orders",
    ])
    .await;
    let service = format!("{MIRROR} --rules");
    operator.expect(&service, 2, &["it has taken over"]).await;
    operator.ok("mirror --from standby --to prod --once").await;
    operator
        .expect(&service, 2, &["read-only copy from `standby`"])
        .await;
    assert_eq!(access("standby").await, live);
}

#[quorate_tests::test]
async fn mirror_changes_own_groups_and_rules_only_after_a_yes() {
    let pair = Pair::start(1).await;
    let (operator, adopt) = (&pair.operator, format!("{ONCE} --adopt"));
    pair.all_ok(&[
        "topic create ledger --context standby",
        "pub ledger entry --context standby",
        "sub ledger --group workers --count 1 --context standby",
        "acl remove 1 --context standby",
    ])
    .await;
    operator
        .expect(
            &format!("{adopt} --rules --yes"),
            2,
            &["`prod` has none to copy"],
        )
        .await;
    pair.all_ok(&[
        "topic create jobs",
        "group create workers priority=true",
        "group create audit",
    ])
    .await;
    let before = groups_and_positions(&pair.target).await;
    let listed = [
        "workers of `standby` gets priority=true",
        "have `allow '*' all",
        "add --yes",
    ];
    operator
        .expect(&format!("{adopt} --rules"), 2, &listed)
        .await;
    assert_eq!(groups_and_positions(&pair.target).await, before);
    operator
        .expect(&format!("{adopt} --yes"), 0, &listed[..1])
        .await;
    operator
        .expect(&format!("{ONCE} --rules"), 0, &listed[1..2])
        .await;

    // A copied group is followed until it consumes one of the standby's own topics.
    pair.all_ok(&[
        "group set audit priority=true",
        ONCE,
        "sub ledger --group audit --count 1 --context standby",
        "group set audit release=true --yes",
    ])
    .await;
    operator
        .expect(ONCE, 3, &["does not get release=true", "--once --adopt"])
        .await;
    pair.all_ok(&["group delete audit --yes", "group create audit from=latest"])
        .await;
    operator.expect(ONCE, 3, &["delete it in `standby`"]).await;
    pair.all_ok(&["group delete audit --yes --context standby", ONCE])
        .await;
    assert_eq!(contents(&pair.target, "ledger").await.len(), 1);
}

#[quorate_tests::test]
async fn mirror_lifts_own_quotas_only_after_a_yes() {
    let pair = Pair::start(1).await;
    let (operator, adopt) = (&pair.operator, format!("{ONCE} --adopt --rules"));
    pair.all_ok(&[
        "topic create orders",
        "quota set client/app --publish 2MiB/s",
        "topic create own --context standby",
        "quota set topic:own --bytes 1GiB --context standby",
        "quota set client/web --publish 1MiB/s --context standby",
        "quota set client/app --publish 1MiB/s --context standby",
    ])
    .await;
    let listed = [
        "quota topic:own is removed",
        "quota client/web is removed",
        "quota client/app allows more",
    ];
    operator.expect(&adopt, 2, &listed).await;
    let quotas = "quota list --context standby";
    operator
        .expect(quotas, 0, &["topic:own", "client/web"])
        .await;
    operator.expect(&format!("{adopt} --yes"), 0, &listed).await;
    assert!(!operator.ok(quotas).await.contains("client/web"));
    operator.ok(&adopt).await;
}

#[quorate_tests::test]
async fn own_group_gets_positions_only_after_a_yes() {
    let pair = Pair::start(1).await;
    let (operator, adopt) = (&pair.operator, format!("{ONCE} --adopt"));
    let consume = "sub orders --group billing --count 1";
    let position = async || {
        let copies = pair.target.copies();
        let copy = copies.list().await.unwrap().remove(0);
        let partition = copies.partition(&copy.name, copy.id, 0);
        let positions = partition.state_with_positions().await.unwrap().positions;
        positions.get("billing").map(|at| at.next().get())
    };
    pair.all_ok(&[
        "topic create orders --partitions 1",
        "pub orders --sequence --count 5",
        "topic create own --context standby",
        "pub own entry --context standby",
        "sub own --group billing --count 1 --context standby",
        &adopt,
        consume,
    ])
    .await;
    let listed = ["billing of `standby` gets the positions"];
    operator.expect(&adopt, 2, &listed).await;
    operator
        .expect(ONCE, 3, &["does not get the positions", "--once --adopt"])
        .await;
    assert_eq!(position().await, None);
    operator.expect(&format!("{adopt} --yes"), 0, &listed).await;
    assert_eq!(position().await, Some(1));
    pair.all_ok(&[consume, ONCE]).await;
    assert_eq!(position().await, Some(2));

    pair.all_ok(&[consume, "group set billing retry_attempts_max=2 --yes"])
        .await;
    operator
        .expect(ONCE, 3, &["does not get retry_attempts_max=2"])
        .await;
    assert_eq!(position().await, Some(2));
    operator.ok("group delete billing --yes").await;
    operator
        .expect(ONCE, 0, &["loses its positions in the copies"])
        .await;
    assert_eq!(position().await, None);
}

#[quorate_tests::test]
async fn revocations_reach_the_standby_during_a_long_round() {
    let pair = Pair::start(1).await;
    let operator = &pair.operator;
    topic::create(&pair.source, 1).await;
    topic::publish(&pair.source, 0, 0..100, 10_000).await;
    let mirror = pair.run_mirror("--rate 1KiB/s");
    let admin = pair.target.admin();
    eventually("the copy exists", async || admin.topic("orders").await.ok()).await;
    operator.ok("cert revoke client/laptop").await;
    eventually("the revocation is copied", async || {
        admin.revocations().await.unwrap().pop()
    })
    .await;
    drop(mirror);

    assert_eq!(
        operator
            .json("topic describe orders --context standby")
            .await["was_complete"],
        false
    );
    operator
        .expect(
            "topic describe orders --context standby",
            0,
            &["complete_until     never"],
        )
        .await;
    let promote = "topic promote orders --context standby";
    operator
        .expect(promote, 1, &["orders was never complete", "--yes"])
        .await;
    operator.ok(&format!("{promote} --yes")).await;
}

#[quorate_tests::test]
async fn copy_shows_up_to_when_it_is_complete() {
    let mut pair = Pair::start(1).await;
    topic::create(&pair.source, 2).await;
    topic::publish(&pair.source, 0, 0..3, 0).await;
    let began = pair.operator.json(ONCE).await["began"].clone();
    let promoted = pair
        .operator
        .run("topic promote orders --context standby")
        .await;
    assert_eq!(promoted.stderr, "");
    assert!(
        promoted.stdout.contains(began.as_str().unwrap()),
        "{promoted:?}"
    );
    topic::publish(&pair.target, 0, 3..5, 0).await;
    pair.standby.terminate(1).await;
    pair.standby.restart(1).await;
    let ends = serde_json::json!([3, 0]);
    for options in ["", "--dry-run"] {
        let again = pair
            .operator
            .json(&format!("topic promote orders --context standby {options}"))
            .await;
        assert_eq!((&again["complete_until"], &again["ends"]), (&began, &ends));
    }
    let described = pair
        .operator
        .json("topic describe orders --context standby")
        .await;
    assert_eq!(
        (&described["complete_until"], &described["promoted_ends"]),
        (&began, &ends)
    );
}

#[quorate_tests::test]
async fn fence_refuses_writers_until_it_is_lifted() {
    let mut pair = Pair::start(1).await;
    topic::create(&pair.source, 1).await;
    let producer = pair.source.producer("orders").await.unwrap();
    let send = async || producer.send(Message::new("order")).await?.await;
    send().await.unwrap();
    let mut member = pair
        .source
        .group("billing")
        .topics(["orders"])
        .await
        .unwrap();
    member.next().await.unwrap().unwrap().ack();
    pair.operator
        .expect("cluster fence --dry-run", 0, &["would be done"])
        .await;
    pair.operator
        .expect("cluster fence", 0, &["done: the cluster is fenced"])
        .await;
    for error in [
        send().await.unwrap_err(),
        member.next().await.unwrap().unwrap_err(),
    ] {
        assert_eq!(error.code(), ErrorCode::READ_ONLY_TOPIC, "{error}");
        assert!(
            error.to_string().contains("the cluster is fenced"),
            "{error}"
        );
    }

    pair.prod.kill(1).await;
    pair.prod
        .plan_mut()
        .set(1, "limits.auto_create_partitions", "1");
    pair.prod.restart(1).await;
    let operator = &pair.operator;
    for line in [
        "pub orders late",
        "sub orders --group other",
        "group reset billing --to earliest --yes",
        "topic create new",
        "pub new late",
    ] {
        operator
            .expect(line, 1, &["QRT-0411", "the cluster is fenced"])
            .await;
    }
    pair.all_ok(&[
        &format!("{ONCE} --rules"),
        "topic promote * --context standby",
        "pub orders moved --context standby",
    ])
    .await;
    operator
        .expect("cluster status", 0, &["the cluster is fenced"])
        .await;
    operator.ok("acl deny admin/* all orders").await;
    operator
        .expect("cluster fence", 3, &["rules hide topics"])
        .await;
    pair.all_ok(&["acl remove 2", "cluster fence"]).await;
    pair.all_ok(&["cluster fence --lift", "pub orders back"])
        .await;
    assert!(!operator.ok("cluster status").await.contains("fenced"));
}

#[quorate_tests::test]
async fn mirror_waits_for_a_source_that_is_down_at_its_start() {
    let mut pair = Pair::start(1).await;
    topic::create(&pair.source, 1).await;
    pair.prod.kill(1).await;
    let mut mirror = pair.run_mirror("");
    let mut warnings = BufReader::new(mirror.process.stderr.take().unwrap()).lines();
    while !warnings
        .next_line()
        .await
        .unwrap()
        .unwrap()
        .contains("QRT-0801")
    {}
    pair.prod.restart(1).await;
    mirror.complete_round().await;
}

#[quorate_tests::test]
async fn released_jobs_do_not_count_as_missed() {
    let pair = Pair::start(1).await;
    topic::create(&pair.source, 1).await;
    topic::publish(&pair.source, 0, 0..1, 0).await;
    pair.all_ok(&["group create workers release=true", ONCE])
        .await;
    topic::publish(&pair.source, 0, 1..10, 0).await;
    // What the broker does within ten seconds.
    pair.all_ok(&[
        "sub orders --group workers --count 5",
        "topic delete-records orders --before offset:5",
        ONCE,
    ])
    .await;
    pair.assert_equal("orders").await;
    topic::publish(&pair.source, 0, 10..20, 0).await;
    pair.all_ok(&[
        "group set workers release=false",
        "sub orders --group workers --count 10",
        "topic delete-records orders --before offset:15",
    ])
    .await;
    pair.operator
        .expect(ONCE, 3, &["offsets 10 to 14 were deleted"])
        .await;
}
