//! Three brokers with default settings, their topics, and the identities that use them.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::Client;
use quorate_certs::Role;
use quorate_tests::{Brokers, ClusterPlan, ReservedPorts};

use crate::container::{self, BROKERS};
use crate::leaders::{REPORT_PERIOD, Terms};
use crate::memory::resident_bytes;
use crate::size::Size;
use crate::tally::Tally;
use crate::topic::Topic;
use crate::worker::{LoadThreads, Service};

const SERVICES: u32 = 20;

pub(crate) struct Site {
    pub(crate) load: LoadThreads,
    pub(crate) size: Size,
    pub(crate) tally: Tally,
    pub(crate) dir: PathBuf,
    pub(crate) admin: Service,
    pub(crate) operator: Client,
    /// In the order of the brokers' ids.
    pub(crate) gateways: Vec<SocketAddr>,
    services: Vec<Service>,
    topics: Mutex<Vec<Arc<Topic>>>,
    /// The process of each broker that should be running.
    pids: Mutex<BTreeMap<u16, u32>>,
    brokers: tokio::sync::Mutex<Brokers>,
    _gateway_ports: ReservedPorts,
}

impl Site {
    /// No limit is raised, because those for one address do not apply to loopback. The error says
    /// what this machine lacks.
    pub(crate) async fn start(size: Size) -> Result<Self, String> {
        let mut plan = container::install(ClusterPlan::of(BROKERS), size)?;
        let ports = ReservedPorts::take();
        let gateway = |id| SocketAddr::from((Ipv4Addr::LOCALHOST, ports.first() + id));
        for id in 1..=BROKERS {
            plan.set(id, "gateway.listen", &gateway(id).to_string());
        }
        let mut brokers = plan.start().await;
        let flushed = container::flushed_bytes(brokers.dir());
        assert!(
            flushed > 0,
            "the broker ignores LD_PRELOAD; is it linked statically?"
        );
        let [(_, servers), ..] = brokers.options();
        let tally = Tally::default();
        let files = brokers.plan_mut().files();
        let issue = |role, name: &str| Service {
            identity: files.issue(role, name, |_| {}).unwrap(),
            servers: servers.clone(),
            tally: tally.clone(),
        };
        let admin = issue(Role::Admin, "operator");
        let services =
            (0..SERVICES).map(|number| issue(Role::Client, &format!("service-{number}")));
        Ok(Self {
            services: services.collect(),
            load: LoadThreads::new(),
            size,
            tally,
            dir: brokers.dir().to_owned(),
            operator: admin.connect().await,
            admin,
            gateways: (1..=BROKERS).map(gateway).collect(),
            topics: Mutex::default(),
            pids: Mutex::new((1..=BROKERS).map(|id| (id, brokers.pid(id))).collect()),
            brokers: brokers.into(),
            _gateway_ports: ports,
        })
    }

    pub(crate) fn service(&self, number: u32) -> Service {
        self.services[usize::try_from(number % SERVICES).unwrap()].clone()
    }

    /// With a multiple of three partitions, the balancer has no leaders to even out.
    pub(crate) async fn create_topic(&self, name: &'static str, partitions: u32) -> Arc<Topic> {
        let brokers = self.brokers.lock().await;
        let client = brokers.client().await;
        client
            .admin()
            .create_topic(name)
            .partitions(partitions)
            .await
            .unwrap();
        let topic = Arc::new(Topic::new(name, partitions, self.tally.clone()));
        self.topics.lock().push(Arc::clone(&topic));
        topic
    }

    pub(crate) fn pids(&self) -> BTreeMap<u16, u32> {
        self.pids.lock().clone()
    }

    /// The memory of each running broker.
    pub(crate) fn resident_bytes(&self) -> impl Iterator<Item = u64> {
        self.pids().into_values().filter_map(resident_bytes)
    }

    /// Cancels work that is stuck, which is a finding.
    pub(crate) fn step<T>(
        &self,
        what: &str,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        self.tally
            .within(self.size.step_limit(), what, Box::pin(work))
    }

    pub(crate) async fn restart_brokers(&self) {
        let mut brokers = self.brokers.lock().await;
        let (operator, tally) = (&self.operator, &self.tally);
        let mut terms = Terms::default();
        self.step("the status", terms.update(operator, tally)).await;
        for id in 1..=BROKERS {
            let status = self.step("a broker's stop", brokers.terminate(id)).await;
            if status != Some(Some(0)) {
                tally.fail(format!("broker {id} stopped with {:?}", status.flatten()));
            }
            self.step("a broker's start", brokers.restart(id)).await;
            self.pids.lock().insert(id, brokers.pid(id));
            // A leadership returns after 3 s in sync, which must not fall into the next phase.
            let quiet = REPORT_PERIOD * if id == BROKERS { 4 } else { 1 };
            let settled = terms.wait_settled(operator, tally, quiet);
            if self
                .step("the return of the leaders", settled)
                .await
                .is_none()
            {
                break;
            }
        }
    }

    /// Compares every outcome with the logs. Nothing may publish any more.
    pub(crate) async fn check_topics(&self) {
        let topics = self.topics.lock().clone();
        for topic in topics {
            let what = format!("the check of {}", topic.name);
            let checking = async {
                // Its long timeouts let a busy machine read the largest pages.
                let client = self.brokers.lock().await.client().await;
                topic.check(&client).await;
            };
            self.step(&what, checking).await;
        }
    }
}
