//! Two teams on one cluster: a consumer group setting grants no permission, and each team manages
//! its own groups.

use quorate::{Client, ErrorCode, Event, Group, Start};
use quorate_broker::InitMode;
use quorate_tests::{RunningBroker, client_builder, eventually, servers};

use crate::access::assert_denied;
use crate::world::Site;

/// Team A has the topics `a.*`, team B has `b.*`, and `report` may consume those of A.
struct Teams {
    brokers: Site,
    runs: Vec<RunningBroker>,
    admin: Client,
}

impl Teams {
    async fn start(brokers: Site, count: u16) -> Self {
        let runs = brokers.start_cluster(count).await;
        let admin = brokers.application(&runs).await;
        let rules = admin.admin().change_access().remove(1);
        let rules = rules
            .allow("client/a/*", "all", "a.*")
            .allow("client/b/*", "all", "b.*");
        rules
            .allow("client/report", "consume", "a.*")
            .await
            .unwrap();
        for topic in ["a.jobs", "a.ledger", "a.dlq", "b.orders", "control"] {
            // No broker has a replica of every partition.
            let create = admin
                .admin()
                .create_topic(topic)
                .partitions(count.into())
                .replicas(1);
            create.await.unwrap();
        }
        Self {
            brokers,
            runs,
            admin,
        }
    }

    /// Lets every client use a group.
    async fn share(&self, group: &str) {
        let change = self.admin.admin().change_access();
        let on = format!("group:{group}");
        change.allow("client/*", "consume", &on).await.unwrap();
    }

    async fn client(&self, name: &str) -> Client {
        self.brokers.application_of(&self.runs, name).await
    }

    /// Always to one partition. A member that leaves soon may give its group no position in the
    /// others.
    async fn publish(&self, topic: &str, value: &'static str) {
        let message = quorate::Message::new(value).partition(0);
        self.admin.publish(topic, message).await.unwrap();
    }

    /// Publishes a message, which a new member of a group finishes.
    async fn work(
        &self,
        member: &Client,
        group: &str,
        topic: &str,
        settings: &[(&str, &str)],
    ) -> Group {
        self.publish(topic, "job").await;
        let mut group = join(member, group, topic, settings).await.unwrap();
        let job = group.next().await.unwrap().unwrap();
        job.ack_wait().await.unwrap();
        group
    }

    async fn stored(&self, topic: &str) -> usize {
        self.admin.read(topic).await.unwrap().records.len()
    }

    /// Returns after a whole round in which records were released.
    async fn release_round(&self) {
        for _ in 0..2 {
            self.work(&self.admin, "control", "control", RELEASE)
                .await
                .close()
                .await;
            eventually("a release", async || {
                (self.stored("control").await == 0).then_some(())
            })
            .await;
        }
    }
}

const RELEASE: &[(&str, &str)] = &[("group.release", "true")];

async fn join(
    member: &Client,
    group: &str,
    topic: &str,
    settings: &[(&str, &str)],
) -> quorate::Result<Group> {
    let joining = member.group(group).topics([topic]);
    settings
        .iter()
        .fold(joining, |joining, (name, value)| joining.set(name, value))
        .await
}

fn told(group: &Group) -> String {
    let inherited: Vec<_> = group.inherited().iter().map(ToString::to_string).collect();
    inherited.join("; ")
}

#[quorate_tests::test]
async fn release_deletes_only_for_identities_that_may_delete() {
    let teams = Teams::start(Site::of(1), 1).await;
    let (a, b, report) = (
        teams.client("a/one").await,
        teams.client("b/one").await,
        teams.client("report").await,
    );
    teams.share("workers").await;
    let refused = join(&report, "report", "a.ledger", RELEASE)
        .await
        .unwrap_err();
    assert_denied(
        &refused,
        "may not delete a.ledger: no rule allows it; group.release needs",
    );
    let create = report.admin().create_group("report");
    let refused = create.set("release", "true").await;
    assert_denied(&refused.unwrap_err(), "group.release needs");
    let create = a.admin().create_group("workers");
    create.set("release", "true").await.unwrap();
    let skip = report.admin().reset_group("workers", Start::Latest);
    assert_denied(&skip.topic("a.jobs").await.unwrap_err(), "may not");
    let own = teams.work(&a, "workers", "a.jobs", RELEASE).await;
    assert_eq!(told(&own), "");
    let mut events = b.events();
    let other = teams.work(&b, "workers", "b.orders", &[]).await;
    assert!(
        told(&other).contains("client/a/one may not delete b.orders"),
        "{}",
        told(&other)
    );
    while !matches!(
        events.next().await.unwrap(),
        Event::SettingsInherited { .. }
    ) {}
    let reader = teams.work(&report, "workers", "a.ledger", RELEASE).await;
    assert!(
        told(&reader).contains("client/report may not delete a.ledger"),
        "{}",
        told(&reader)
    );
    let skip = report
        .admin()
        .reset_group("workers", Start::Latest)
        .topic("a.jobs");
    assert_denied(&skip.await.unwrap_err(), "may not delete a.jobs");
    report
        .admin()
        .reset_group("workers", Start::Earliest)
        .topic("a.dlq")
        .await
        .unwrap();
    teams.release_round().await;
    let mut stored = Vec::new();
    for topic in ["a.jobs", "b.orders", "a.ledger"] {
        stored.push(teams.stored(topic).await);
    }
    assert_eq!(stored, [0, 1, 1]);
    // The right has effect without a new member.
    let allow = teams
        .admin
        .admin()
        .change_access()
        .allow("client/report", "delete", "a.ledger");
    allow.await.unwrap();
    eventually("a release", async || {
        (teams.stored("a.ledger").await == 0).then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn release_without_the_right_raises_an_alarm() {
    let teams = Teams::start(Site::of(1), 1).await;
    let (admin, report) = (teams.admin.admin(), teams.client("report").await);
    admin
        .create_group("workers")
        .set("release", "true")
        .await
        .unwrap();
    let producer = teams.admin.producer("a.jobs").await.unwrap();
    for _ in 0..1_000 {
        drop(producer.send("job").await.unwrap());
    }
    let mut group = join(&report, "workers", "a.jobs", &[]).await.unwrap();
    for _ in 0..1_000 {
        group.next().await.unwrap().unwrap().ack();
    }
    let alarm = eventually("the alarm", async || {
        let alarms = admin.cluster_status().await.unwrap().alarms;
        alarms
            .into_iter()
            .find(|alarm| alarm.code == "release_blocked")
    });
    let text = alarm.await.text;
    assert!(
        text.contains("client/report may not delete a.jobs"),
        "{text}"
    );
}

#[quorate_tests::test]
async fn author_outlasts_a_restart_and_gets_no_foreign_letter() {
    let mut teams = Teams::start(Site::of(1), 1).await;
    let inbox = teams
        .admin
        .admin()
        .change_access()
        .allow("client/b/*", "publish", "a.dlq");
    inbox.await.unwrap();
    teams.share("workers").await;
    let letters = [("group.dead_letter", "a.dlq"), ("group.order", "none")];
    let refused = join(&teams.client("report").await, "workers", "a.jobs", &letters).await;
    assert_denied(
        &refused.unwrap_err(),
        "may not publish to a.dlq: no rule allows it; group.dead_letter needs",
    );
    let a = teams.client("a/one").await;
    teams
        .work(&a, "workers", "a.jobs", &letters)
        .await
        .close()
        .await;
    teams.runs.pop().unwrap().kill();
    teams.runs.push(teams.brokers.begin(1, InitMode::Open, &[]));
    teams.runs[0].ready().await.unwrap();
    let (admin, b) = (
        teams.brokers.application(&teams.runs).await,
        teams.client("b/one").await,
    );
    let mut group = join(&b, "workers", "b.orders", &[]).await.unwrap();
    let told = told(&group);
    assert!(
        told.starts_with("group.order = none; group.dead_letter = a.dlq has no effect"),
        "{told}"
    );
    for _ in 0..2 {
        admin.publish("b.orders", "secret").await.unwrap();
    }
    group.next().await.unwrap().unwrap().reject("by the member");
    let receipt = group.next().await.unwrap().unwrap().into_receipt().unwrap();
    b.settle("workers")
        .reject(receipt, "by its receipt")
        .await
        .unwrap();
    eventually("both are parked", async || {
        (b.admin()
            .count_parked("workers", Some("b.orders"))
            .await
            .unwrap()
            == 2)
            .then_some(())
    })
    .await;
    assert_eq!(admin.read("a.dlq").await.unwrap().records.len(), 0);
}

async fn assert_sees_team_a_only(ops: &quorate::admin::Admin) {
    let listed = ops.groups().await.unwrap();
    let listed: Vec<_> = listed
        .iter()
        .map(|group| {
            (
                &*group.name,
                group.topics.join(","),
                group.lag,
                group.members,
            )
        })
        .collect();
    let expected = [
        ("billing", "a.jobs", 1),
        ("shared", "a.ledger", 0),
        ("unused", "", 0),
    ];
    assert_eq!(
        listed,
        expected.map(|(name, topics, lag)| (name, topics.to_owned(), lag, 0))
    );
    let shared = ops.group("shared").await.unwrap();
    assert!(shared.members.is_empty() && shared.partitions.iter().all(|at| at.topic == "a.ledger"));
}

#[quorate_tests::test]
async fn team_sees_and_changes_only_its_own_groups() {
    let teams = Teams::start(Site::of(3), 3).await;
    let (a, ops, b) = (
        teams.client("a/one").await,
        teams.client("a/ops").await.admin(),
        teams.client("b/one").await,
    );
    teams.share("shared").await;
    a.admin().create_group("unused").await.unwrap();
    teams.admin.admin().create_group("billing").await.unwrap();
    teams.work(&a, "billing", "a.jobs", &[]).await.close().await;
    teams
        .work(&a, "shared", "a.ledger", &[])
        .await
        .close()
        .await;
    let _member = teams.work(&b, "shared", "b.orders", &[]).await;
    teams.publish("a.jobs", "waiting").await;
    assert_sees_team_a_only(&ops).await;
    for group in ["billing", "unused"] {
        assert_denied(
            &b.admin().group(group).await.unwrap_err(),
            "consumes none of its topics",
        );
        assert_denied(
            &b.admin().delete_group(group).await.unwrap_err(),
            "may not change the consumer group",
        );
        let reset = b.admin().reset_group(group, Start::Earliest);
        let reset = reset.topic("b.orders");
        assert_denied(&reset.dry_run().await.unwrap_err(), "belongs to client/a");
        let change =
            |admin: &quorate::admin::Admin| admin.alter_group(group).set("retry_attempts_max", "3");
        assert_denied(
            &change(&b.admin()).await.unwrap_err(),
            "may not change the consumer group",
        );
        assert!(change(&ops).await.unwrap().changed);
    }
    let reason = "it consumes a topic that this client may not consume";
    assert_denied(&ops.delete_group("shared").await.unwrap_err(), reason);
    assert_denied(
        &ops.check_group_deletion("shared").await.unwrap_err(),
        reason,
    );
    assert_denied(
        &ops.reset_group("shared", Start::Earliest)
            .await
            .unwrap_err(),
        reason,
    );
    ops.reset_group("shared", Start::Earliest)
        .topic("a.ledger")
        .await
        .unwrap();
    assert_eq!(
        ops.reset_group("billing", Start::Earliest)
            .await
            .unwrap()
            .len(),
        3
    );
    for group in ["billing", "unused"] {
        ops.delete_group(group).await.unwrap();
    }
}

#[quorate_tests::test]
async fn reserved_name_ends_the_members_of_others() {
    let teams = Teams::start(Site::of(1), 1).await;
    let (a, b) = (teams.client("a/one").await, teams.client("b/one").await);
    let mut intruder = join(&b, "a.workers", "b.orders", &[]).await.unwrap();
    let reserve = |actions| {
        teams
            .admin
            .admin()
            .change_access()
            .allow("client/a/*", actions, "group:a.*")
    };
    assert_eq!(
        reserve("publish").await.unwrap_err().code(),
        ErrorCode::INVALID_ARGUMENT
    );
    reserve("consume").await.unwrap();
    let reason = "may not use the consumer group a.workers: rule 5 reserves its name";
    assert_denied(&intruder.next().await.unwrap().unwrap_err(), reason);
    assert_denied(
        &b.admin().delete_group("a.workers").await.unwrap_err(),
        reason,
    );
    assert_denied(
        &b.admin().create_group("a.new").await.unwrap_err(),
        "reserves its name",
    );
    assert!(b.admin().groups().await.unwrap().is_empty());
    teams.work(&a, "a.workers", "a.jobs", &[]).await;
}

#[quorate_tests::test]
async fn broker_decides_for_the_caller_that_a_gateway_names() {
    let teams = Teams::start(Site::of(1), 1).await;
    let gateway = client_builder(&teams.brokers.certificate_of(1), &servers(&teams.runs));
    let gateway = gateway.await.unwrap();
    let caller = gateway.on_behalf_of("client/a/one");
    caller.publish("a.jobs", "x").await.unwrap();
    let refusals = [
        caller.publish("b.orders", "x").await.err(),
        caller.read("b.orders").await.err(),
        caller.subscribe("b.orders").await.err(),
        join(&caller, "workers", "b.orders", &[]).await.err(),
        caller.admin().delete_topic("b.orders").await.err(),
        caller
            .admin()
            .delete_records("b.orders", Start::Latest)
            .await
            .err(),
    ];
    for refusal in refusals {
        assert_denied(&refusal.unwrap(), "client/a/one may not");
    }
    let missing = caller.read("a.orders").await.unwrap_err();
    assert!(!missing.to_string().contains("b.orders"), "{missing}");
    // A withdrawn right ends the caller's stream, and leaves the connection to the other callers.
    let mut events = gateway.events();
    let mut subscription = caller.subscribe("a.ledger").await.unwrap();
    teams
        .admin
        .admin()
        .change_access()
        .deny("client/a/one", "consume", "a.ledger")
        .await
        .unwrap();
    assert_denied(
        &subscription.next().await.unwrap().unwrap_err(),
        "denies it",
    );
    drop((caller, subscription));
    gateway.publish("b.orders", "x").await.unwrap();
    gateway
        .close(std::time::Duration::from_secs(5))
        .await
        .unwrap();
    let mut ended = 0;
    while let Some(event) = events
        .next()
        .await
        .filter(|event| !matches!(event, Event::Closed))
    {
        ended += usize::from(
            matches!(event, Event::Disconnected { error, .. } if error.code() == ErrorCode::SESSION_EXPIRED),
        );
    }
    assert_eq!(ended, 0);
    let impostor = teams.client("b/one").await.on_behalf_of("admin/admin");
    assert_denied(
        &impostor.admin().topics().await.unwrap_err(),
        "on behalf of",
    );
    assert_denied(
        &impostor.admin().groups().await.unwrap_err(),
        "on behalf of",
    );
}
