//! The right to consume a topic gives no power over the consumer group of another application.

use quorate::{Client, Error, Group, Start};
use quorate_broker::InitMode;
use quorate_protocol::GroupOwner;
use quorate_tests::RunningBroker;

use crate::access::assert_denied;
use crate::world::Site;

const GROUP: &str = "billing";
const OWNED: &str = "it belongs to client/billing";
const UNCLAIMED: &str = "it is kept for the first consumer of its topics";

/// Every client may consume `orders`. `client/ops` may also alter it, and `client/other` may do
/// everything with the topic `other`.
struct Shop {
    brokers: Site,
    runs: Vec<RunningBroker>,
    admin: Client,
}

impl Shop {
    async fn start(brokers: Site, count: u16) -> Self {
        let runs = brokers.start_cluster(count).await;
        let admin = brokers.application(&runs).await;
        let rules = admin.admin().change_access().remove(1);
        let rules = rules
            .allow("client/*", "consume", "orders")
            .deny("client/stranger", "consume", "orders")
            .allow("client/stranger", "consume", "other")
            .allow("client/other", "all", "other")
            .allow("client/ops", "alter", "orders");
        rules.await.unwrap();

        for topic in ["orders", "other"] {
            admin.admin().create_topic(topic).await.unwrap();
            admin.publish(topic, "job").await.unwrap();
        }
        Self {
            brokers,
            runs,
            admin,
        }
    }

    async fn client(&self, name: &str) -> Client {
        let (brokers, runs) = (&self.brokers, &self.runs);
        brokers.application_of(runs, name).await
    }

    async fn restart(&mut self) {
        self.runs.pop().unwrap().kill();
        self.runs.push(self.brokers.begin(1, InitMode::Open, &[]));
        self.runs[0].ready().await.unwrap();
        self.admin = self.brokers.application(&self.runs).await;
    }
}

async fn join(client: &Client, topic: &str) -> quorate::Result<Group> {
    let joining = client.group(GROUP).topics([topic]);
    joining.set("group.order", "none").await
}

/// Tries each change of the group, and deletes it last.
async fn changes(client: &Client) -> Vec<(&'static str, Option<Error>)> {
    let admin = client.admin();
    let job = "orders/0@0".parse().unwrap();
    let jobs = std::slice::from_ref(&job);
    let reset = || admin.reset_group(GROUP, Start::Earliest);
    let replay = admin.replay_group(GROUP, Start::Earliest);
    let alter = admin.alter_group(GROUP).set("retry_attempts_max", "1");
    vec![
        ("park", admin.park_jobs(GROUP, jobs).await.err()),
        ("redrive", admin.redrive_group(GROUP, None).await.err()),
        ("retry", admin.retry_job(GROUP, &job).await.err()),
        ("done", admin.finish_job(GROUP, &job).await.err()),
        ("reset", reset().await.err()),
        ("reset of a topic", reset().topic("orders").await.err()),
        ("replay", replay.topic("orders").await.err()),
        ("set", alter.await.err()),
        ("pause", admin.pause_group(GROUP, None).await.err()),
        ("resume", admin.resume_group(GROUP).await.err()),
        ("delete", admin.delete_group(GROUP).await.err()),
    ]
}

async fn assert_changes_nothing(client: &Client, reason: &str) {
    for (change, error) in changes(client).await {
        assert_denied(&error.expect(change), reason);
    }
}

async fn assert_changes_all(client: &Client) {
    for (change, error) in changes(client).await {
        assert!(error.is_none(), "{change}: {error:?}");
    }
}

#[quorate_tests::test]
async fn reader_of_the_topic_has_no_power_over_the_group() {
    let mut shop = Shop::start(Site::of(1), 1).await;
    let billing = shop.client("billing/1").await;
    let mut member = join(&billing, "orders").await.unwrap();
    let job = member.next().await.unwrap().unwrap();
    let receipt = job.into_receipt().unwrap();
    shop.restart().await;

    let page = shop.client("web/ann").await;
    let sharing = "`quorate acl allow client/web/ann consume --group billing`";
    assert_denied(&join(&page, "orders").await.unwrap_err(), sharing);
    assert_denied(&page.settle(GROUP).ack(receipt).await.unwrap_err(), OWNED);
    assert_denied(&page.admin().create_group(GROUP).await.unwrap_err(), OWNED);
    assert_changes_nothing(&page, OWNED).await;
    page.admin().group(GROUP).await.unwrap();
}

#[quorate_tests::test]
async fn looking_at_groups_suggests_no_right_that_the_client_lacks() {
    let shop = Shop::start(Site::of(1), 1).await;

    shop.client("web").await.admin().groups().await.unwrap();

    let used = shop.admin.admin().used_access().await.unwrap().used;
    assert!(used.iter().all(|one| one.action != "monitor"), "{used:?}");
}

#[quorate_tests::test]
async fn application_and_those_who_alter_its_topics_change_the_group() {
    let shop = Shop::start(Site::of(1), 1).await;
    let creator = shop.client("billing/1").await;

    for name in ["billing", "billing/2", "ops"] {
        join(&creator, "orders").await.unwrap().close().await;
        let client = shop.client(name).await;
        join(&client, "orders").await.unwrap().close().await;
        assert_changes_all(&client).await;
    }
}

#[quorate_tests::test]
async fn rights_on_another_topic_do_not_open_the_group() {
    let shop = Shop::start(Site::of(1), 1).await;
    let _member = join(&shop.client("billing").await, "orders").await.unwrap();
    let other = shop.client("other").await;

    assert_denied(&join(&other, "other").await.unwrap_err(), OWNED);
    let reset = other.admin().reset_group(GROUP, Start::Earliest);
    assert_denied(&reset.topic("other").await.unwrap_err(), OWNED);
    assert_changes_nothing(&other, OWNED).await;
}

#[quorate_tests::test]
async fn rule_shares_the_group_until_it_is_removed() {
    let shop = Shop::start(Site::of(1), 1).await;
    let billing = shop.client("billing").await;
    let helper = shop.client("helper").await;
    let _owner = join(&billing, "orders").await.unwrap();
    let admin = shop.admin.admin();

    let share = admin.change_access();
    let share = share.allow("client/helper", "consume", "group:billing");
    share.await.unwrap();
    let mut shared = join(&helper, "orders").await.unwrap();
    join(&billing, "orders").await.unwrap().close().await;

    let rule = admin.access_rules().await.unwrap().rules.pop().unwrap();
    admin.change_access().remove(rule.id).await.unwrap();
    loop {
        if let Err(error) = shared.next().await.unwrap() {
            break assert_denied(&error, OWNED);
        }
    }
}

#[quorate_tests::test]
async fn group_of_an_administrator_belongs_to_the_first_consumer_of_its_topics() {
    let mut shop = Shop::start(Site::of(1), 1).await;
    join(&shop.admin, "orders").await.unwrap().close().await;

    assert_changes_nothing(&shop.client("web/ann").await, UNCLAIMED).await;
    let stranger = shop.client("stranger").await;
    assert_denied(&join(&stranger, "other").await.unwrap_err(), UNCLAIMED);

    let billing = shop.client("billing").await;
    join(&billing, "orders").await.unwrap().close().await;
    shop.restart().await;
    let page = shop.client("web/ann").await;
    assert_denied(&join(&page, "orders").await.unwrap_err(), OWNED);
    assert_changes_all(&shop.client("billing").await).await;
}

#[quorate_tests::test]
async fn one_of_two_applications_that_start_together_gets_the_group() {
    let shop = Shop::start(Site::of(3), 3).await;
    let billing = shop.client("billing").await;
    let shipping = shop.client("shipping").await;

    for is_prepared in [false, true] {
        if is_prepared {
            shop.admin.admin().delete_group(GROUP).await.unwrap();
            join(&shop.admin, "orders").await.unwrap().close().await;
        }
        let joined = tokio::join!(join(&billing, "orders"), join(&shipping, "orders"));
        let ((Ok(member), Err(refusal)) | (Err(refusal), Ok(member))) = joined else {
            panic!("not exactly one has joined: {joined:?}");
        };
        assert_denied(&refusal, "it belongs to client/");
        member.close().await;
    }
}

/// `tests/cluster/releases.rs` checks that the stored groups of older releases have this owner.
#[quorate_tests::test]
async fn group_from_before_the_upgrade_stays_shared() {
    let mut shop = Shop::start(Site::of(1), 1).await;
    let billing = shop.client("billing").await;
    join(&billing, "orders").await.unwrap().close().await;

    let copies = shop.admin.copies();
    let sharing = copies.restore_group_owner(GROUP, &GroupOwner::Shared);
    sharing.await.unwrap();
    shop.restart().await;

    let page = shop.client("web/ann").await;
    join(&page, "orders").await.unwrap().close().await;
    assert_changes_all(&shop.client("third").await).await;
}

#[quorate_tests::test]
async fn open_cluster_remembers_who_has_used_the_group_of_another() {
    let brokers = Site::of(1);
    let runs = brokers.start_cluster(1).await;
    let admin = brokers.application(&runs).await.admin();
    admin.create_topic("orders").await.unwrap();

    for name in ["billing", "helper"] {
        let client = brokers.application_of(&runs, name).await;
        join(&client, "orders").await.unwrap().close().await;
    }

    let used = admin.used_access().await.unwrap().used;
    let of_group = used.iter().filter(|one| one.on == "group:billing");
    let principals: Vec<_> = of_group.map(|one| one.principal.as_str()).collect();
    assert_eq!(principals, ["client/helper"]);
}
