//! What was created, used and deleted costs nothing afterwards, also with unfinished work and with
//! clients that stay connected.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt;
use quorate::admin::GatewayTokenKind;
use quorate::{Client, Group, Producer, Storage, Subscription};
use quorate_broker::Broker;
use quorate_certs::SigningRequest;
use quorate_tests::{InProcess, eventually};

use crate::{HEAP, TURN, connect, join};

/// Fills what a broker keeps up to a fixed size, such as the last 1,000 changes of the cluster.
const FIRST_ROUNDS: u64 = 75;
/// `QUORATE_FULL_SIZE=1` runs five times as many.
const ROUNDS: u64 = 200;
const AT_ONCE: usize = 6;
/// The rounds whose handles the application keeps at a time.
const WAVE: usize = 25;
/// Tables may have doubled their capacity, and the logs that stay have longer indexes.
const HEAP_SLACK: usize = 96 << 10;
/// The record in each topic that is deleted.
const RECORD_BYTES: usize = 32 << 10;
/// What a round may add to the logs that stay, until retention removes it.
const LOGGED_BYTES_MAX: u64 = 16 << 10;
/// The broker begins its journal when it needs one.
const JOURNAL_FILES: usize = 2;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// These samples span a run of each periodic task of the broker.
const FIRST_SAMPLES: usize = 50;
const ORDERS: [&str; 3] = ["partition", "none", "key"];

/// What the process uses. It runs the broker and its clients.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Resources {
    heap_bytes: usize,
    tasks: usize,
    descriptors: usize,
    /// The series that name something that was created in a round.
    series: usize,
    disk_bytes: u64,
}

/// What an application still holds of a deleted topic.
type IdleHandles = (Producer, Subscription, Group);

struct Churn {
    site: InProcess,
    broker: Broker,
    client: Client,
    signing_request: String,
}

fn bytes_in(dir: &Path) -> u64 {
    // The broker may remove a file meanwhile.
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(file) if file.is_file() => file.len(),
        _ => bytes_in(&entry.path()),
    });
    bytes.sum()
}

impl Churn {
    async fn start() -> Self {
        let site = InProcess::single("test");
        let site = site.with_setting(
            "authority.dir",
            site.files.certificates.dir.to_str().unwrap(),
        );
        // With fewer, the client would open further connections.
        let site = site.with_setting("limits.streams_per_connection_max", "256");
        let broker = site.start().await;
        let client = connect(&site, &broker).await;
        client.admin().create_topic("lasting").await.unwrap();
        client.publish("lasting", "x").await.unwrap();
        // A connection remembers up to 4,096 names whose changes it wants, unless it wants all.
        drop(client.subscribe_topics(["*"]).await.unwrap());
        Self {
            site,
            broker,
            client,
            signing_request: SigningRequest::create().unwrap().request,
        }
    }

    fn resources(&self) -> Resources {
        let metrics = self.broker.monitor().metrics();
        let series = metrics.matches("passing-").count();
        drop(metrics);
        let heap = HEAP.stats();
        Resources {
            heap_bytes: heap.bytes_allocated - heap.bytes_deallocated,
            tasks: tokio::runtime::Handle::current()
                .metrics()
                .num_alive_tasks(),
            descriptors: fs::read_dir("/dev/fd").unwrap().count(),
            series,
            // The journal and the state logs beside the replicas have a fixed limit.
            disk_bytes: bytes_in(&self.site.files.data_dir(1).join("g")),
        }
    }

    async fn use_credentials_and_limits(&self, name: &str) {
        let (admin, principal) = (self.client.admin(), &format!("client/{name}"));
        let token = admin.create_join_token(principal, &self.signing_request);
        admin
            .withdraw_join_token(token.await.unwrap().id)
            .await
            .unwrap();
        let hash = format!(
            "{:0<64}",
            format!("{:08x}", quorate_protocol::crc32c(name.as_bytes()))
        );
        let token = admin.create_gateway_token(GatewayTokenKind::Bearer, principal, &hash, None);
        admin
            .withdraw_gateway_token(&token.await.unwrap().token.id)
            .await
            .unwrap();
        admin.revoke(principal).await.unwrap();
        admin.undo_revocation(principal).await.unwrap();
        let rules = admin
            .change_access()
            .allow(principal, "all", name)
            .await
            .unwrap();
        let rule = rules.iter().find(|rule| rule.on == name).unwrap();
        admin.change_access().remove(rule.id).await.unwrap();
        admin.set_quota(principal).publish(1 << 20).await.unwrap();
        admin.remove_quota(principal).await.unwrap();
    }

    /// Leaves a job unfinished in each group. One group loses its member before it is deleted, one
    /// while it is deleted, and one after its topic.
    async fn use_groups(&self, name: &str, number: u64) -> Group {
        let (client, admin) = (&self.client, self.client.admin());
        let mut orders = ORDERS
            .into_iter()
            .cycle()
            .skip(usize::try_from(number % 3).unwrap());
        let [left, stopped] = ["left", "stopped"].map(|end| format!("{name}-{end}"));
        let mut member = join(client, &left, "lasting", orders.next().unwrap()).await;
        member.next().await.unwrap().unwrap().requeue();
        member.close().await;
        admin.delete_group(&left).await.unwrap();

        let joining = client.group(&stopped).topics(["lasting"]).member(name);
        let mut member = joining
            .set("group.order", orders.next().unwrap())
            .await
            .unwrap();
        let _running = member.next().await.unwrap().unwrap();
        admin.delete_group(&stopped).await.unwrap();

        let mut member = join(client, name, name, orders.next().unwrap()).await;
        member.next().await.unwrap().unwrap().reject("a reason");
        member
    }

    async fn round(&self, number: u64) -> IdleHandles {
        let (client, admin) = (&self.client, self.client.admin());
        let name = &format!("passing-{number:04}");
        admin.set_topic_quota(name).topics(1).await.unwrap();
        let storage = if number.is_multiple_of(4) {
            Storage::Memory
        } else {
            Storage::File
        };
        let creating = admin.create_topic(name).storage(storage);
        creating.retention_bytes(1 << 20).await.unwrap();
        let subscription = client.subscribe(name).await.unwrap();
        let producer = client
            .producer(name)
            .name(name)
            .set("producer.compression", "none");
        let producer = producer.await.unwrap();
        let delivery = producer.send("x".repeat(RECORD_BYTES)).await.unwrap();
        delivery.await.unwrap();
        let member = self.use_groups(name, number).await;
        self.use_credentials_and_limits(name).await;
        admin.delete_topic(name).await.unwrap();
        admin.delete_group(name).await.unwrap();
        admin.remove_topic_quota(name).await.unwrap();
        admin.delete_producer_names(None, name).await.unwrap();
        (producer, subscription, member)
    }

    /// Runs rounds, and waits until descriptors and series are as `before`, although the
    /// application keeps its handles.
    async fn run(&self, rounds: Range<u64>, before: Resources) {
        let last = rounds.end - 1;
        for wave in Vec::from_iter(rounds).chunks(WAVE) {
            // Series go only every few seconds.
            let is_last = wave.contains(&last);
            let wave = futures_util::stream::iter(wave).map(|number| Box::pin(self.round(*number)));
            let _idle: Vec<_> = wave.buffer_unordered(AT_ONCE).collect().await;
            let admin = self.client.admin();
            admin.delete_producer_names(None, "member-*").await.unwrap();
            let is_freed = |now: Resources| {
                now.descriptors <= before.descriptors && (now.series == 0 || !is_last)
            };
            self.until(before, is_freed).await;
        }
    }

    #[expect(
        clippy::print_stderr,
        reason = "a test that hangs shows what is not freed"
    )]
    async fn until(&self, most: Resources, is_reached: impl Fn(Resources) -> bool) {
        let mut samples = 0;
        eventually(&format!("at most {most:?}"), async || {
            let now = self.resources();
            samples += 1;
            if is_reached(now) || samples % FIRST_SAMPLES == 0 {
                eprintln!("{now:?}");
            }
            is_reached(now).then_some(())
        })
        .await;
    }

    /// The resources at the smallest heap, once the periodic tasks have run.
    async fn at_rest(&self) -> Resources {
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        let mut least = self.resources();
        for _ in 0..FIRST_SAMPLES {
            ticks.tick().await;
            least = std::cmp::min_by_key(least, self.resources(), |sample| sample.heap_bytes);
        }
        least
    }
}

#[quorate_tests::test]
async fn deleted_things_cost_nothing() {
    let _turn = TURN.lock().await;
    let churn = Churn::start().await;
    let mut first = churn.resources();
    first.descriptors += JOURNAL_FILES;
    churn.run(0..FIRST_ROUNDS, first).await;
    let mut most = churn.at_rest().await;
    println!("after the first rounds: {most:?}");
    most.descriptors = first.descriptors;
    let rounds = ROUNDS
        * if std::env::var_os("QUORATE_FULL_SIZE").is_some() {
            5
        } else {
            1
        };
    churn.run(FIRST_ROUNDS..FIRST_ROUNDS + rounds, most).await;
    most.heap_bytes += HEAP_SLACK;
    most.disk_bytes += rounds * LOGGED_BYTES_MAX;
    let has_returned = |now: Resources| {
        now.heap_bytes <= most.heap_bytes
            && now.tasks <= most.tasks
            && now.disk_bytes <= most.disk_bytes
    };
    churn.until(most, has_returned).await;
}
