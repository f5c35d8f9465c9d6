//! A company and the phases of its day. Numbers are those of the full size.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use quorate::Client;
use quorate_tests::could_not_run;
use tokio::time::sleep;

use crate::backup::Backup;
use crate::groups::Groups;
use crate::instances::Program;
use crate::probes::{Probes, RESTART};
use crate::site::Site;
use crate::size::{Size, selected_phases};
use crate::topic::{IMPORT, Publisher, SMALL_BYTES, Topic};
use crate::worker::{self, Worker};
use crate::{import, web};

const PHASES: [&str; 6] = ["start", "deploy", RESTART, "replay", "import", "calm"];
const MEMORY_MIB: u32 = 1024;
const INSTANCES: u32 = 1000;
const WEB_CLIENTS: u32 = 200;
const PARTITIONS: u32 = 48;
/// The fleet publishes 50 messages a second, which leaves two cores time for the phases.
const INSTANCE_PERIOD: Duration = Duration::from_secs(20);
/// Every group gets each order, and stores its acknowledgement.
const ORDER_PERIOD: Duration = Duration::from_secs(1);
const ORDER_PARTITIONS: u32 = 24;
/// The backlog is a full batch in each partition: 1.2 GB for all groups together.
const BACKLOG_RECORDS: u32 = 64 * ORDER_PARTITIONS;
const BACKLOG_RECORD_BYTES: usize = 16_000;
const DEPLOY_WAVES: usize = 10;

#[quorate_tests::test(full_load)]
async fn company_is_served_all_day_within_its_memory() {
    let phases = selected_phases(&PHASES);
    let site = match Site::start(Size::from_env(MEMORY_MIB)).await {
        Ok(site) => site,
        Err(why) => return could_not_run("a company's day", &why),
    };
    let client = site.service(0).connect().await;
    let mut company = Company::create(&site, &client).await;
    let mut probes = Probes::start(&site).await;
    for phase in phases {
        probes.watch(phase, Box::pin(company.run(phase))).await;
        if phase == "start" {
            let what = "instance, with its share of members and web clients";
            probes.report_memory_of_each(what, site.size.of(INSTANCES));
        }
    }
    company.stop().await;
    probes.finish().await;
}

struct Company<'a> {
    site: &'a Site,
    events: Program,
    orders: Program,
    web: Arc<Topic>,
    import: Arc<Topic>,
    groups: Groups,
    light: Publisher,
    backlog: Publisher,
    backup: Option<Backup>,
    instances: Vec<Worker>,
    members: Vec<Worker>,
    /// The web clients, and the publisher of orders.
    others: Vec<Worker>,
}

impl<'a> Company<'a> {
    async fn create(site: &'a Site, client: &Client) -> Self {
        let events = site.create_topic("events", PARTITIONS).await;
        let orders = site.create_topic("orders", ORDER_PARTITIONS).await;
        let light = site.create_topic("light", 3).await;
        // These two publish before the fleet does, so that their phases measure something even if
        // the brokers accept no further producers.
        let mut light = Publisher::open(client, &light, 3).await;
        light.publish(3, SMALL_BYTES).await;
        let mut backlog = Publisher::open(client, &orders, ORDER_PARTITIONS).await;
        backlog.publish(ORDER_PARTITIONS, SMALL_BYTES).await;
        Self {
            site,
            groups: Groups::new(site, &orders),
            events: Program {
                topic: events,
                spread: PARTITIONS,
                period: INSTANCE_PERIOD,
            },
            orders: Program {
                topic: orders,
                spread: ORDER_PARTITIONS,
                period: ORDER_PERIOD,
            },
            web: site.create_topic("web", 12).await,
            import: site.create_topic(IMPORT, PARTITIONS).await,
            light,
            backlog,
            backup: None,
            instances: Vec::new(),
            members: Vec::new(),
            others: Vec::new(),
        }
    }

    async fn run(&mut self, phase: &str) {
        let site = self.site;
        match phase {
            "start" => _ = site.step("the start", self.start()).await,
            "deploy" => _ = site.step("the deploy", self.deploy()).await,
            RESTART => site.restart_brokers().await,
            "replay" => self.replay().await,
            "import" => import::run(site, &self.import, &mut self.light).await,
            "calm" => sleep(site.size.seconds(15, 2)).await,
            _ => unreachable!("{phase} is not in PHASES"),
        }
    }

    async fn start(&mut self) {
        let site = self.site;
        self.backup = Some(Backup::start(site));
        self.others.push(self.orders.start(site, 0));
        self.others
            .extend((0..site.size.of(WEB_CLIENTS)).map(|_| web::start(site, &self.web)));
        self.members = self.groups.start_members(site);
        self.instances
            .extend((0..site.size.of(INSTANCES)).map(|number| self.events.start(site, number)));
        for workers in [&self.instances, &self.members, &self.others] {
            worker::wait_ready(workers).await;
        }
    }

    /// The old instances of a wave stop when their successors are ready.
    async fn deploy(&mut self) {
        let wave_size = self.instances.len().div_ceil(DEPLOY_WAVES).max(1);
        let mut numbers = 0..;
        for wave in self.instances.chunks_mut(wave_size) {
            let replaced = wave.iter_mut().zip(&mut numbers).map(|(instance, number)| {
                mem::replace(instance, self.events.start(self.site, number))
            });
            let old = replaced.collect();
            worker::wait_ready(wave).await;
            worker::stop(old).await;
        }
    }

    /// A backlog builds up while all members are down, and then they return together.
    async fn replay(&mut self) {
        let site = self.site;
        site.step(
            "the members' stop",
            worker::stop(mem::take(&mut self.members)),
        )
        .await;
        let publishing = self.backlog.publish(BACKLOG_RECORDS, BACKLOG_RECORD_BYTES);
        site.step("publishing the backlog", publishing).await;
        self.members = self.groups.start_members(site);
        let replaying = async {
            worker::wait_ready(&self.members).await;
            self.groups.wait_caught_up(site).await;
        };
        site.step("the replay", replaying).await;
    }

    async fn stop(mut self) {
        let site = self.site;
        if let Some(backup) = self.backup {
            site.step("the backup's next point", backup.finish(site))
                .await;
        }
        self.instances.append(&mut self.others);
        site.step("the publishers' stop", worker::stop(self.instances))
            .await;
        if !self.members.is_empty() {
            site.step("handling all orders", self.groups.wait_caught_up(site))
                .await;
        }
        site.step("the members' stop", worker::stop(self.members))
            .await;
    }
}
