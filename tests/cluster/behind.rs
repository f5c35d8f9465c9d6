//! A broker whose metadata is behind sends its clients to the others, and gives no final answer.

use std::time::Duration;

use quorate::admin::{BrokerState, ClusterHealth, ClusterStatus};
use quorate::{BrokerId, Client, ErrorCode, Event, PartitionId};
use quorate_certs::{Authority, IssueRequest, Role};
use quorate_tests::{
    Brokers, ClusterPlan, Network, SyncFault, client_builder, could_not_run, eventually, topic,
};

const FIRST: BrokerId = BrokerId::new(1);

fn is_behind(status: &ClusterStatus) -> bool {
    let mut alarms = status.alarms.iter();
    alarms.any(|alarm| alarm.code == "metadata_behind" && alarm.broker == Some(FIRST))
}

/// Waits until the status at broker `id` is the wanted one.
async fn status_when(client: &Client, id: u16, is_wanted: impl Fn(&ClusterStatus) -> bool) {
    eventually("the wanted status", async || {
        let status = client.admin().cluster_status_at(BrokerId::new(id)).await;
        status.ok().filter(&is_wanted)
    })
    .await;
}

/// Removes the rule of a new cluster that allows everything.
async fn close(client: &Client) {
    client.admin().change_access().remove(1).await.unwrap();
}

/// Creates a topic, a group and a rule that broker 1 does not learn of. If that broker leads the
/// metadata, it may still apply the first change.
async fn create_new_topic(client: &Client) {
    for name in ["first", "new"] {
        eventually("a created topic", async || {
            let create = client.admin().create_topic(name).partitions(1);
            create.if_not_exists().await.ok()
        })
        .await;
    }
    let admin = client.admin();
    admin.create_group("new").await.unwrap();
    let allowing = admin.change_access().allow("client/app", "all", "orders");
    allowing.await.unwrap();
}

/// Connects as `client/app`, with the address of broker 1 only.
async fn application(brokers: &Brokers) -> Client {
    let authority = Authority::load(&brokers.dir().join("certificates")).unwrap();
    let issued = authority.issue(&IssueRequest {
        role: Role::Client,
        name: "app".to_owned(),
        sans: Vec::new(),
        ttl: None,
        csr: None,
        out: None,
        now: quorate_tests::now(),
    });
    let [(_, servers), ..] = brokers.options();
    let (first, _) = servers.split_once(',').unwrap();
    let builder = client_builder(&issued.unwrap(), first);
    builder.await.unwrap()
}

/// Each call is the first one of a client that knows only broker 1.
async fn use_new_topic(brokers: &Brokers) {
    let client = async || brokers.client_at(1, &[]).await;
    let describe = async { client().await.admin().topic("new").await.unwrap() };
    let publish = async { client().await.publish("new", "text").await.unwrap() };
    let read = async { client().await.read("new").await.unwrap() };
    let wrong = async { client().await.admin().topic("wrong").await.unwrap_err() };
    let group = async {
        client()
            .await
            .admin()
            .alter_group("new")
            .set("retry_attempts_max", "3")
            .await
            .unwrap()
    };
    let allowed = async {
        application(brokers)
            .await
            .publish("orders", "text")
            .await
            .unwrap()
    };
    let (.., wrong) = tokio::join!(describe, publish, read, group, allowed, wrong);
    assert_eq!(wrong.code(), ErrorCode::UNKNOWN_TOPIC, "{wrong}");
}

/// Waits until a client has lost its only connection, and returns the reason.
async fn disconnected(events: &mut quorate::Events) -> quorate::Error {
    loop {
        if let Event::Disconnected { error, .. } = events.next().await.unwrap() {
            return error;
        }
    }
}

#[quorate_tests::test]
async fn clients_leave_a_broker_whose_disk_hangs() {
    let plan = ClusterPlan::of(3);
    let fault = match SyncFault::prepare(plan.dir()) {
        Ok(fault) => fault,
        Err(why) => return could_not_run("clients_leave_a_broker_whose_disk_hangs", &why),
    };
    let brokers = fault.install_on(plan, 1).start().await;
    let (idle, witness) = (
        brokers.client_at(1, &[]).await,
        brokers.client_at(2, &[]).await,
    );
    let mut events = idle.events();
    close(&witness).await;
    topic::create(&witness, 3).await;
    brokers.wait_in_sync(&witness, "orders").await;
    fault.hold();
    create_new_topic(&witness).await;
    // The producer id is newer than the metadata of broker 1, which may still lead a partition.
    for partition in 0..3 {
        topic::publish(&witness, partition, 0..1, 0).await;
    }
    use_new_topic(&brokers).await;

    let reason = disconnected(&mut events).await;
    assert_eq!(reason.code(), ErrorCode::SESSION_EXPIRED, "{reason}");
    let listed = brokers.client_at(1, &[]).await.admin().topics().await;
    assert!(listed.unwrap().iter().any(|topic| topic.name == "new"));
    for id in [1, 2] {
        status_when(&witness, id, |status| {
            is_behind(status) && status.brokers[0].state != BrokerState::Up
        })
        .await;
    }
    fault.deactivate();
    status_when(&witness, 1, |status| status.health == ClusterHealth::Ok).await;
}

#[quorate_tests::test]
async fn broker_refuses_nothing_for_good_right_after_a_cut() {
    let network = match Network::build(3) {
        Ok(network) => network,
        Err(why) => {
            return could_not_run("broker_refuses_nothing_for_good_right_after_a_cut", &why);
        }
    };
    let brokers = ClusterPlan::in_network(network, 3).start().await;
    let witness = brokers.client_at(2, &[]).await;
    close(&witness).await;
    topic::create(&witness, 1).await;
    brokers.wait_in_sync(&witness, "orders").await;
    brokers.network().isolate(1);
    create_new_topic(&witness).await;
    use_new_topic(&brokers).await;
    // Broker 1 knows this topic, but not its leader.
    let client = brokers.client_at(1, &[]).await;
    client.read("orders").await.unwrap();
}

#[quorate_tests::test]
async fn silence_limit_counts_from_the_applied_metadata() {
    let mut plan = ClusterPlan::of(3);
    plan.set(1, "limits.metadata_silence_ms_max", "5000");
    let fault = match SyncFault::prepare(plan.dir()) {
        Ok(fault) => fault,
        Err(why) => return could_not_run("silence_limit_counts_from_the_applied_metadata", &why),
    };
    let brokers = fault.install_on(plan, 1).start().await;
    let (idle, witness) = (
        brokers.client_at(1, &[]).await,
        brokers.client_at(2, &[]).await,
    );
    let mut events = idle.events();
    fault.hold();
    create_new_topic(&witness).await;
    let reason = disconnected(&mut events).await;
    assert_eq!(reason.code(), ErrorCode::LEADER_UNKNOWN, "{reason}");
    fault.deactivate();
    status_when(&witness, 1, |status| status.health == ClusterHealth::Ok).await;
}

#[quorate_tests::test]
async fn streams_continue_while_no_broker_is_current() {
    let mut brokers = ClusterPlan::of(2).start().await;
    let client = brokers.client_at(1, &[]).await;
    let admin = client.admin();
    admin
        .create_topic("orders")
        .partitions(1)
        .replicas(1)
        .await
        .unwrap();
    eventually("an accepted move", async || {
        let moving = admin.move_partition("orders", PartitionId::new(0), [FIRST]);
        moving.await.ok()
    })
    .await;
    status_when(&client, 1, |status| {
        status.brokers[0].leaders == 1 && status.brokers[1].replicas == 0
    })
    .await;
    let mut subscription = client.subscribe("orders").await.unwrap();
    client.publish("orders", "before").await.unwrap();
    let mut events = client.events();
    brokers.kill(2).await;
    status_when(&client, 1, is_behind).await;
    client.publish("orders", "after").await.unwrap();
    for text in ["before", "after"] {
        let record = subscription.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some(text));
    }
    while let Ok(Some(event)) = tokio::time::timeout(Duration::ZERO, events.next()).await {
        assert!(!matches!(event, Event::Draining { .. }), "{event:?}");
    }

    let impatient = brokers
        .client_at(1, &[("client.request_timeout_ms", "4000")])
        .await;
    impatient.read("orders").await.unwrap();
    // On a loaded machine the time may end before the first answer.
    let says_why = |error: &quorate::Error| {
        assert!(error.is_retryable(), "{error}");
        error.to_string().contains("there is no topic wrong")
    };
    eventually("errors that name the topic", async || {
        let admin = impatient.admin();
        let (described, read) = tokio::join!(admin.topic("wrong"), impatient.read("wrong"));
        (says_why(&described.unwrap_err()) && says_why(&read.unwrap_err())).then_some(())
    })
    .await;
}
