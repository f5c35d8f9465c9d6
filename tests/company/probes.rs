//! Watches a phase: the brokers' memory, their elections, a new client, and the operator.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_tests::https::client_tls;
use tokio::time::{Instant, sleep, timeout};

use crate::container::BROKERS;
use crate::leaders::{REPORT_PERIOD, Terms};
use crate::memory::{Gauge, load_bytes, resident_bytes};
use crate::report::{Report, Row};
use crate::site::Site;
use crate::topic::{Publisher, SMALL_BYTES, Topic};

/// The only phase in which leaders may change.
pub(crate) const RESTART: &str = "restart";
/// Three default request timeouts, because all clients and brokers share the machine's cores.
const SERVED_WITHIN: Duration = Duration::from_secs(15);
const PROBE_PAUSE: Duration = Duration::from_millis(500);
const SAMPLE_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Probes<'a> {
    site: &'a Site,
    topic: Arc<Topic>,
    terms: Terms,
    report: Report,
    /// The memory of all brokers, and of the test, before the first client.
    brokers_idle: u64,
    load_idle: u64,
}

impl<'a> Probes<'a> {
    /// All other topics must exist, so that their first elections are not counted.
    pub(crate) async fn start(site: &'a Site) -> Self {
        let topic = site.create_topic("probes", BROKERS.into()).await;
        let mut terms = Terms::default();
        let settled = terms.wait_settled(&site.operator, &site.tally, REPORT_PERIOD * 2);
        site.step("the first elections", settled).await;
        Self {
            site,
            topic,
            terms,
            report: Report::begin(site.size),
            brokers_idle: site.resident_bytes().sum(),
            load_idle: load_bytes(),
        }
    }

    /// Runs a phase and prints its row. Each probe runs at least once, and its last call ends.
    pub(crate) async fn watch(&mut self, phase: &'static str, work: impl Future<Output = ()>) {
        let site = self.site;
        let began = Instant::now();
        let done = Cell::new(false);
        let (time, peak, gauge, new_client, operator) = tokio::join!(
            async {
                work.await;
                done.set(true);
                began.elapsed()
            },
            self.peak_memory(&done),
            Box::pin(self.gauge_at_peak(&done)),
            self.slowest(&done, "a new client", || self.serve_new_client()),
            self.slowest(&done, "the operator", || self.serve_operator()),
        );
        let before = self.terms.sum();
        site.step("the status", self.terms.update(&site.operator, &site.tally))
            .await;
        let elections = self.terms.sum() - before;
        if elections > 0 && phase != RESTART {
            site.tally
                .fail(format!("{elections} elections without a restart"));
        }
        if peak > site.size.memory_bytes {
            site.tally.fail(format!(
                "a broker exceeded its container with {} MiB",
                peak >> 20
            ));
        }
        for (id, pid) in site.pids() {
            if resident_bytes(pid).is_none() {
                site.tally.fail(format!("broker {id} has ended"));
            }
        }
        let counts = site.tally.take();
        self.report.add(Row {
            phase,
            time,
            counts,
            peak,
            gauge,
            new_client,
            operator,
            elections,
        });
    }

    /// Reports the growth of memory since the start, divided by `count`.
    pub(crate) fn report_memory_of_each(&mut self, what: &str, count: u32) {
        let kib = |now: u64, idle| (now.saturating_sub(idle) / u64::from(count)) >> 10;
        let broker = kib(self.site.resident_bytes().sum(), self.brokers_idle) / u64::from(BROKERS);
        let load = kib(load_bytes(), self.load_idle);
        self.report.add_summary(format!(
            "memory per {what}: {broker} KiB on each broker, {load} KiB in the clients"
        ));
    }

    /// Checks the logs, prints the table, and fails if there are findings.
    pub(crate) async fn finish(self) {
        self.site.check_topics().await;
        self.report.finish(&self.site.tally.take());
    }

    async fn peak_memory(&self, done: &Cell<bool>) -> u64 {
        let mut peak = 0;
        loop {
            peak = self.site.resident_bytes().fold(peak, u64::max);
            if done.get() {
                return peak;
            }
            sleep(SAMPLE_PAUSE).await;
        }
    }

    /// The scrape at which a broker had the most real memory. Notes the stalls at the end.
    async fn gauge_at_peak(&self, done: &Cell<bool>) -> Gauge {
        let admin = &self.site.admin.identity;
        let tls = client_tls(&admin.ca_file, Some(&admin.dir));
        let mut highest = Gauge::default();
        loop {
            let (last, began) = (done.get(), Instant::now());
            let brokers = self
                .site
                .gateways
                .iter()
                .zip(self.site.pids().into_values());
            let scrapes = brokers
                .map(|(gateway, pid)| timeout(SERVED_WITHIN, Gauge::scrape(&tls, *gateway, pid)));
            for (id, scraped) in (1..=BROKERS).zip(join_all(scrapes).await) {
                if last
                    && let Ok(Ok(gauge)) = &scraped
                    && let Some(stalls) = gauge.stalls.text()
                {
                    self.site
                        .tally
                        .note(format!("stalls of broker {id} since its start: {stalls}"));
                }
                match scraped {
                    Ok(Ok(gauge)) if gauge.resident >= highest.resident => highest = gauge,
                    Ok(Ok(_)) => {}
                    Ok(Err(error)) => self.site.tally.error("metrics", error),
                    Err(_) => self.site.tally.fail("a scrape got no answer".to_owned()),
                }
            }
            if last {
                return highest;
            }
            // A scrape lists all UDP sockets of the machine, and here each client has one.
            let next = Instant::now() + (began.elapsed() * 30).max(PROBE_PAUSE * 2);
            while Instant::now() < next && !done.get() {
                sleep(SAMPLE_PAUSE).await;
            }
        }
    }

    async fn slowest<F: Future<Output = ()>>(
        &self,
        done: &Cell<bool>,
        what: &str,
        call: impl Fn() -> F,
    ) -> Duration {
        let mut slowest = Duration::ZERO;
        loop {
            let began = Instant::now();
            self.site
                .tally
                .within(SERVED_WITHIN, what, Box::pin(call()))
                .await;
            slowest = slowest.max(began.elapsed());
            sleep(PROBE_PAUSE).await;
            if done.get() {
                return slowest;
            }
        }
    }

    /// Connects, publishes to every broker, and reads.
    async fn serve_new_client(&self) {
        let service = self.site.service(0);
        let client = service.connect().await;
        let partitions = self.topic.partitions;
        let mut publisher = Publisher::open(&client, &self.topic, partitions).await;
        publisher.publish(partitions, SMALL_BYTES).await;
        let reading = || {
            client
                .read(self.topic.name)
                .partition(0)
                .last(1)
                .into_future()
        };
        service.tally.repeat("a new client's read", reading).await;
        // Closing is not part of the measured time.
        tokio::spawn(async move { service.close(client).await });
    }

    async fn serve_operator(&self) {
        let (admin, tally) = (self.site.operator.admin(), &self.site.tally);
        let name = self.topic.name;
        tally.repeat("status", || admin.cluster_status()).await;
        tally
            .repeat("describing a topic", || admin.topic(name))
            .await;
        // A new value, so that the metadata has to be written. A shorter time than before would
        // reopen the logs, with an election.
        let retention = format!("{}m", 100_000 + self.topic.history.applied());
        let altering = || {
            admin
                .alter_topic(name)
                .set("topic.retention_time_ms", &retention)
                .into_future()
        };
        tally.repeat("changing a topic", altering).await;
    }
}
