//! Consumer groups while brokers fail.

use std::time::Duration;

use quorate::{Client, Group, GroupRecord, Message};
use quorate_tests::workers::{JOBS, LONG_SESSION, join, publish_jobs, take};
use quorate_tests::{ClusterPlan, Network, SmallDisk, could_not_run, eventually, topic};

/// Otherwise the records that it has acknowledged last would be delivered again.
#[quorate_tests::test]
async fn leaving_member_waits_for_the_next_leader() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = publish_jobs(&brokers).await;
    let mut group = join(&client, LONG_SESSION).await;
    let jobs = take(&mut group, JOBS).await;
    let leader = brokers.leader(&client, "orders", 0).await;
    brokers.kill(leader).await;
    jobs.into_iter().for_each(GroupRecord::ack);
    group.close().await;
    let described = client.admin().group("workers").await.unwrap();
    assert_eq!(described.partitions[0].lag, 0);
}

/// An earlier leader that is only cut off may confirm the member's session for two more election
/// timeouts.
#[quorate_tests::test]
async fn jobs_wait_when_leader_and_member_end_together() {
    let session = Duration::from_secs(2);
    let election = Duration::from_secs(1);
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = publish_jobs(&brokers).await;
    let leader = brokers.leader(&client, "orders", 0).await;
    let mut lost = join(&client, session).await;
    let _jobs = take(&mut lost, JOBS).await;
    let safe_time = tokio::time::sleep(session + election * 2);
    brokers.kill(leader).await;
    client.close(Duration::ZERO).await.unwrap();

    let client = brokers.client_at(leader % 3 + 1, &[]).await;
    let mut group = join(&client, LONG_SESSION).await;
    tokio::select! {
        biased;
        () = safe_time => {}
        job = group.next() => panic!("{} came too early", job.unwrap().unwrap()),
    }
    assert_eq!(take(&mut group, JOBS).await.len(), JOBS);
}

/// The member answers for the jobs that it has, and the only other record that the group gets is a
/// new one.
async fn assert_no_job_is_repeated(
    client: &Client,
    mut members: [Group; 2],
    jobs: Vec<GroupRecord>,
) {
    let receipt = client.publish("orders", "later").await.unwrap();
    let [first, second] = &mut members;
    let next = tokio::select! {
        next = take(first, 1) => next,
        next = take(second, 1) => next,
    };
    assert_eq!(Some(next[0].offset), receipt.offset);
    for job in jobs.into_iter().chain(next) {
        job.ack_wait().await.unwrap();
    }
    for member in members {
        member.close().await;
    }
}

/// Each broker is killed in turn, so the leaders of the partition and of the metadata are among
/// them.
#[quorate_tests::test]
async fn no_job_is_repeated_and_members_join_after_any_kill() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = publish_jobs(&brokers).await;
    for id in brokers.ids() {
        let mut group = join(&client, LONG_SESSION).await;
        let mut jobs = take(&mut group, JOBS).await;
        brokers.kill(id).await;
        jobs.drain(..JOBS / 2).for_each(GroupRecord::ack);
        let other = join(&client, LONG_SESSION).await;
        assert_no_job_is_repeated(&client, [group, other], jobs).await;
        brokers.restart(id).await;
        brokers.wait_in_sync(&client, "orders").await;
        let first = usize::from(id) * JOBS;
        topic::publish(&client, 0, first..first + JOBS, 0).await;
    }
}

#[quorate_tests::test]
async fn member_takes_its_jobs_along_when_the_leader_is_cut_off() {
    let name = "member_takes_its_jobs_along_when_the_leader_is_cut_off";
    let network = match Network::build(3) {
        Ok(network) => network,
        Err(why) => return could_not_run(name, &why),
    };
    let brokers = ClusterPlan::in_network(network, 3).start().await;
    let client = publish_jobs(&brokers).await;
    let leader = brokers.leader(&client, "orders", 0).await;
    let witness = brokers.client_at(leader % 3 + 1, &[]).await;
    let mut group = join(&client, LONG_SESSION).await;
    let mut jobs = take(&mut group, JOBS).await;
    // Clients still reach it, so it gets these acknowledgements and cannot store them.
    brokers.network().isolate(leader);
    jobs.drain(..JOBS / 2).for_each(GroupRecord::ack);
    let other = join(&witness, LONG_SESSION).await;
    assert_no_job_is_repeated(&witness, [group, other], jobs).await;
}

#[quorate_tests::test]
async fn acks_are_stored_while_a_full_disk_refuses_publishing() {
    let disk = match SmallDisk::mount(256) {
        Ok(disk) => disk,
        Err(why) => {
            return could_not_run("acks_are_stored_while_a_full_disk_refuses_publishing", &why);
        }
    };
    let plan = ClusterPlan::of(1).with_data(1, disk.path().join("data"));
    let brokers = plan.start().await;
    let client = publish_jobs(&brokers).await;
    let mut group = join(&client, LONG_SESSION).await;
    disk.fill();
    eventually("publishing is refused", async || {
        brokers.stderr(1).contains("disk is full").then_some(())
    })
    .await;
    for job in take(&mut group, JOBS).await {
        job.ack_wait().await.unwrap();
    }
    drop(brokers);
}

#[quorate_tests::test]
async fn member_begins_anew_with_a_topic_in_memory() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client().await;
    let in_memory = [
        ("topic.storage", "memory"),
        ("topic.retention_bytes", "16MiB"),
    ];
    topic::create_with(&client, 1, &in_memory).await;
    topic::publish(&client, 0, 0..JOBS, 0).await;
    let joining = client.group("workers").topics(["orders"]);
    let mut group = joining.session_timeout(LONG_SESSION).await.unwrap();
    take(&mut group, JOBS)
        .await
        .into_iter()
        .for_each(GroupRecord::ack);
    group.commit().await.unwrap();
    brokers.kill_all().await;
    brokers.restart_all().await;

    let other = brokers.client().await;
    let receipt = other.publish("orders", "later").await.unwrap();
    let job = take(&mut group, 1).await.remove(0);
    assert_eq!(
        (Some(job.offset), job.text()),
        (receipt.offset, Some("later"))
    );
}

/// The bytes that a process has read from files.
#[cfg(target_os = "linux")]
fn bytes_read(pid: u32) -> usize {
    let counts = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap();
    let mut lines = counts.lines();
    let bytes = lines.find_map(|line| line.strip_prefix("rchar: "));
    bytes.unwrap().parse().unwrap()
}

/// Retries and delayed jobs are spread over the log like this.
#[cfg(target_os = "linux")]
#[quorate_tests::test]
async fn jobs_that_are_leased_one_by_one_cost_no_read_of_their_whole_batch() {
    const RECORDS: usize = 800;
    const RECORD_BYTES: usize = 1_000;
    let brokers = ClusterPlan::of(1).start().await;
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    let producer = client.producer("orders").await.unwrap();
    let messages = vec![Message::new(vec![7; RECORD_BYTES]); RECORDS];
    producer.publish_atomic(messages).await.unwrap();
    let queue = client.admin().create_group("workers").set("order", "none");
    queue.await.unwrap();

    let before = bytes_read(brokers.pid(1));
    let joining = client.group("workers").topics(["orders"]).in_flight_max(1);
    let mut group = joining.await.unwrap();
    for _ in 0..RECORDS {
        group.next().await.unwrap().unwrap().ack();
    }

    // The batch is read again each second.
    let reads = (bytes_read(brokers.pid(1)) - before) / (RECORDS * RECORD_BYTES);
    assert!((1..RECORDS / 8).contains(&reads), "{reads} reads");
}

#[quorate_tests::test]
async fn next_leader_keeps_leases_and_delays() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let day = Duration::from_secs(86_400);
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    brokers.wait_in_sync(&client, "orders").await;
    let producer = client.producer("orders").await.unwrap();
    // In the year 2100.
    let later = Message::new("later").deliver_at(std::time::UNIX_EPOCH + day * 47_500);
    for message in std::iter::repeat_n(later, 10_000).chain([Message::new("now")]) {
        drop(producer.send(message).await.unwrap());
    }
    producer.flush().await.unwrap();
    let mut group = join(&client, LONG_SESSION).await;
    let receipt = take(&mut group, 1).await.remove(0).into_receipt().unwrap();
    client.settle("workers").hold(receipt, day).await.unwrap();
    group.close().await;
    let leader = brokers.leader(&client, "orders", 0).await;
    brokers.kill(leader).await;

    client.publish("orders", "next").await.unwrap();
    let mut group = join(&client, LONG_SESSION).await;
    assert_eq!(take(&mut group, 1).await[0].text(), Some("next"));
    assert_eq!(
        client.settle("workers").ack(receipt).await.unwrap().settled,
        1
    );
}
