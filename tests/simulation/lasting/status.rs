//! Watches the status of the cluster while the faults last.
//!
//! L6: a Raft group has at most [`ELECTIONS_MAX`] elections. L7: what is stuck for [`STUCK`] makes
//! the status not `ok`, and the status names the broker; a hung disk is named as such.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate::BrokerId;
use quorate::admin::{Admin, BrokerState, ClusterHealth, ClusterStatus, PartitionHealth};

use crate::disk::Disk;
use crate::lasting::findings::Findings;
use crate::{clock, trace};

pub(super) const STUCK: Duration = Duration::from_secs(30);
/// A leadership may leave the victim and return three times: for a restart, after the first read
/// error, and for the rebuild. Two more allow for split votes.
const ELECTIONS_MAX: u64 = 8;
const INTERVAL: Duration = Duration::from_secs(1);

/// What the simulator knows about the victim.
#[derive(Clone, Copy, Debug)]
pub(super) enum Condition {
    /// It is stuck only if its replicas are, or if it keeps a bad sector that it has read.
    Working,
    HungDisk,
    /// It is stuck while this broker leads the metadata.
    CutFrom(BrokerId),
}

pub(super) struct Watcher {
    /// It is connected to a healthy broker.
    pub(super) admin: Admin,
    /// The brokers that must answer.
    pub(super) healthy: Vec<BrokerId>,
    pub(super) victim: BrokerId,
    pub(super) disk: Arc<Disk>,
    pub(super) condition: Condition,
    /// A topic whose replicas are behind but not stuck, because their gain is checked.
    pub(super) gaining: Option<&'static str>,
    /// How many stuck brokers the status was checked for.
    pub(super) checked: Arc<AtomicU64>,
    pub(super) findings: Findings,
}

impl Watcher {
    /// Runs until the process ends.
    pub(super) async fn run(self) {
        let mut first_terms = BTreeMap::new();
        let mut stuck = BTreeMap::new();
        let mut checked = BTreeSet::new();
        let mut answered = clock::now();
        loop {
            let asked =
                tokio::try_join!(self.admin.cluster_status(), self.admin.cluster_partitions());
            match asked {
                Ok((status, partitions)) => {
                    answered = clock::now();
                    self.count_elections(&mut first_terms, &status, &partitions);
                    let since = |one| stuck.get(&one).copied().unwrap_or(answered);
                    let now = self.stuck(&status, &partitions).into_iter();
                    stuck = now.map(|one| (one.clone(), since(one))).collect();
                }
                Err(error) if clock::now() - answered > STUCK / 2 => {
                    let what = format!("L7 a healthy broker gives no status: {error}");
                    return self.findings.report(what);
                }
                Err(error) => trace::log("watcher", &error.to_string()),
            }
            for ((broker, why), since) in &stuck {
                if clock::now() - *since >= STUCK && checked.insert(*broker) {
                    self.check(*broker, why).await;
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn count_elections(
        &self,
        first_terms: &mut BTreeMap<String, u64>,
        status: &ClusterStatus,
        partitions: &[PartitionHealth],
    ) {
        let led = partitions.iter().filter(|one| one.leader.is_some());
        let terms = led.map(|one| (format!("{}/{}", one.topic, one.partition), one.term));
        for (name, term) in terms.chain([("the metadata".to_owned(), status.metadata.term)]) {
            let first = *first_terms
                .entry(name.clone())
                .or_insert_with(|| term.get());
            if term.get() > first + ELECTIONS_MAX {
                let what = format!("L6 {name} has more than {ELECTIONS_MAX} elections");
                self.findings.report(what);
            }
        }
    }

    /// The brokers that are stuck now, each with a reason.
    fn stuck(
        &self,
        status: &ClusterStatus,
        partitions: &[PartitionHealth],
    ) -> Vec<(BrokerId, String)> {
        let has_read_sector = self
            .disk
            .bad_sector()
            .is_some_and(|bad| bad.first_read.is_some());
        let why = match self.condition {
            Condition::HungDisk => Some("its disk hangs"),
            Condition::CutFrom(leader) if status.metadata.leader == Some(leader) => {
                Some("it does not reach the metadata leader")
            }
            _ => has_read_sector.then_some("it keeps a bad sector that it has read"),
        };
        let mut stuck = Vec::from_iter(why.map(|why| (self.victim, why.to_owned())));
        for one in partitions {
            if one.leader.is_none() || self.gaining == Some(&one.topic) {
                continue;
            }
            for broker in one.replicas.iter().filter(|id| !one.in_sync.contains(id)) {
                let why = format!("its replica of {}/{} is behind", one.topic, one.partition);
                stuck.push((*broker, why));
            }
        }
        stuck
    }

    /// Asks every healthy broker, and the victim. A broker that the answering one does not reach is
    /// named by its state.
    async fn check(&self, stuck: BrokerId, why: &str) {
        self.checked.fetch_add(1, Relaxed);
        let has_hung_disk = stuck == self.victim && matches!(self.condition, Condition::HungDisk);
        for asked in self.healthy.iter().chain([&self.victim]) {
            let status = self.admin.cluster_status_at(*asked).await;
            let wrong = match &status {
                Ok(status) if status.health == ClusterHealth::Ok => "says `ok`".to_owned(),
                _ if *asked == self.victim => continue,
                // A hung disk soon raises other alarms too, but their advice does not help.
                Ok(status) if has_hung_disk && names_disk(status, stuck) => continue,
                Ok(status) if !has_hung_disk && names(status, stuck) => continue,
                Ok(status) => format!("has no alarm for it, only {:?}", status.alarms),
                Err(error) => format!("gives no status: {error}"),
            };
            self.findings.report(format!(
                "L7 broker {stuck} is stuck for {STUCK:?} because {why}, and broker {asked} {wrong}"
            ));
        }
    }
}

fn names_disk(status: &ClusterStatus, broker: BrokerId) -> bool {
    let mut alarms = status.alarms.iter();
    alarms.any(|alarm| alarm.broker == Some(broker) && alarm.code == "disk_stalled")
}

pub(super) fn names(status: &ClusterStatus, broker: BrokerId) -> bool {
    let mut states = status.brokers.iter().map(|one| (one.id, one.state));
    status
        .alarms
        .iter()
        .any(|alarm| alarm.broker == Some(broker))
        || states.any(|state| state == (broker, BrokerState::Down))
}
