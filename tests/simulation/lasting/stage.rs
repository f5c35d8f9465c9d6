//! The cluster of a history with lasting faults: its topics, the roles of its brokers, and the
//! clients that check it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use quorate::admin::ClusterHealth;
use quorate::{BrokerId, Client, Start};

use crate::host::Slot;
use crate::large_topic::run;
use crate::lasting::findings::Findings;
use crate::lasting::ledger::Ledger;
use crate::lasting::service::{Probes, Reader, Round, SMALL};
use crate::lasting::setup::{Kind, Setup};
use crate::lasting::status::{Condition, Watcher};
use crate::random::Random;
use crate::run::PROBING;
use crate::trace;
use crate::workload::{PAUSE, Plan};
use crate::world::{Connecting, World, id_of};
use crate::zones::zone_of;

/// The topics of the probes are on this many brokers, the first ones.
pub(super) const REPLICAS: usize = 3;
/// The records of a large partition. They fill two segments, and a part of the third.
const LARGE_RECORDS: usize = 60;
const LARGE_VALUE: usize = 40_000;
pub(super) const LARGE_BYTES: u64 = (LARGE_RECORDS * LARGE_VALUE) as u64;
/// The scrubber has then read the new replicas, and idle partitions share their heartbeats.
const REST: Duration = Duration::from_secs(5);

pub(super) struct Stage {
    pub(super) setup: Setup,
    pub(super) random: Random,
    /// The index of the broker with the fault.
    pub(super) victim: usize,
    /// The index of the broker that some faults stop, or cut the victim off from.
    pub(super) third: usize,
    /// A client of a broker that is neither of them.
    pub(super) witness: Client,
    /// The topic with the large partition, if the fault needs one.
    pub(super) target: Ledger,
    pub(super) probes: Probes,
    /// How many stuck brokers the status was checked for.
    pub(super) stuck: Arc<AtomicU64>,
    pub(super) connecting: Connecting,
    rounds: u32,
    /// The bytes that each broker has been sent by the others.
    received: BTreeMap<IpAddr, u64>,
    /// The bytes that clients have sent, up to the last call of [`Self::sent_to`].
    pub(super) from_clients: u64,
    /// The part of them that is not from the probes.
    pub(super) from_applications: u64,
}

impl Stage {
    /// Creates and fills the topics, and waits until the cluster is healthy.
    pub(super) fn new(setup: Setup, plan: &Plan, world: &mut World) -> Result<Self, String> {
        let mut random = Random::new(plan.seed, "stage");
        world.clients[PROBING].host.kill();
        let connecting = world.clients[PROBING].start(&world.network);
        let archive = Ledger::new("archive", REPLICAS as u32, 0xA1);
        let table = Ledger::new("table", 1, 0xA2);
        let looks_up = setup.kind.damages_probed_topic() && setup.first_reader == Reader::Lookup;
        let target = if looks_up { &table } else { &archive }.clone();
        let ledgers = [archive.clone(), table.clone(), target.clone()];
        let filling = fill(connecting.clone(), ledgers, setup.kind, plan.brokers);
        let (leader, metadata_leader) = run(world, "L1 the topics are not filled", filling)?;
        let (victim, third) = choose_roles(&setup, leader, metadata_leader, &mut random);
        let witness = (0..REPLICAS).find(|at| ![victim, third].contains(at));
        let witness = [&world.brokers[witness.unwrap()]];
        let roles = format!("victim {}, third {}", victim + 1, third + 1);
        trace::log("lasting", &format!("{setup:?}, {roles}"));
        let witness = connecting.clone().with_servers(&witness);
        // Readers in the zone of the victim use its replicas, also where it follows.
        let connecting = connecting.with_zone(zone_of(victim, plan.zones));
        let (veteran, topic) = (connecting.clone(), archive.topic.clone());
        let (witness, veteran, subscription) = run(world, "L1 no client connects", async move {
            let veteran = veteran.attempt().await?;
            let subscription = veteran.subscribe(&topic).from(Start::Latest).await?;
            Ok((witness.attempt().await?, veteran, subscription))
        })?;
        let probes = Probes {
            veteran,
            archive,
            table,
            followed: Arc::default(),
            findings: Findings::default(),
        };
        let following = probes.clone().follow(subscription);
        drop(world.clients[PROBING].host.spawn(following));
        world.run_for(REST);
        world.network.take_volumes();
        Ok(Self {
            setup,
            random,
            victim,
            third,
            witness,
            target,
            probes,
            stuck: Arc::default(),
            connecting,
            rounds: 0,
            received: BTreeMap::new(),
            from_clients: 0,
            from_applications: 0,
        })
    }

    pub(super) fn report(&self, what: String) {
        self.probes.findings.report(what);
    }

    /// Starts to watch the status.
    pub(super) fn watch(&self, world: &World, condition: Condition, gaining: Option<&'static str>) {
        let is_healthy = |at: &usize| *at != self.victim && world.brokers[*at].host.is_up();
        let watcher = Watcher {
            admin: self.witness.admin(),
            healthy: (0..world.brokers.len())
                .filter(is_healthy)
                .map(id_of)
                .collect(),
            victim: id_of(self.victim),
            disk: Arc::clone(&world.brokers[self.victim].disk),
            condition,
            gaining,
            checked: Arc::clone(&self.stuck),
            findings: self.probes.findings.clone(),
        };
        drop(world.clients[PROBING].host.spawn(watcher.run()));
    }

    /// Starts a round of probes. Two of three have a new client with a new principal, which has the
    /// victim first in its list of brokers.
    pub(super) fn probe(
        &mut self,
        world: &mut World,
        readers: &[Reader],
        writes: bool,
    ) -> Slot<()> {
        self.rounds += 1;
        let round = Round {
            name: format!("probe-{}", self.rounds),
            readers: readers.to_vec(),
            publishes: writes,
            creates: writes && !self.setup.kind.stops_third(),
        };
        let newcomer = (self.rounds % 3 != 2).then(|| {
            let identity = world.new_principal(PROBING, &round.name);
            let mut brokers: Vec<_> = world.brokers.iter().collect();
            brokers.rotate_left(self.victim);
            let connecting = self.connecting.clone().with_identity(identity);
            connecting.with_servers(&brokers)
        });
        let probing = self.probes.clone().run(round, newcomer);
        world.clients[PROBING].host.spawn(probing)
    }

    /// The bytes that the other brokers have sent to a broker so far, without lost datagrams.
    pub(super) fn sent_to(&mut self, world: &World, at: usize) -> u64 {
        for ((from, to), volume) in world.network.take_volumes() {
            if world.brokers.iter().any(|one| one.host.address == from) {
                *self.received.entry(to).or_default() += volume.bytes;
            } else {
                self.from_clients += volume.bytes;
                if from != world.clients[PROBING].host.address {
                    self.from_applications += volume.bytes;
                }
            }
        }
        let received = self.received.get(&world.brokers[at].host.address);
        received.copied().unwrap_or(0)
    }
}

pub(super) fn index_of(id: BrokerId) -> usize {
    usize::from(id.get()) - 1
}

/// The indexes of the victim and of the third broker.
fn choose_roles(
    setup: &Setup,
    leader: usize,
    metadata_leader: usize,
    random: &mut Random,
) -> (usize, usize) {
    let mut other_than = |at: usize| (at + random.pick(&[1, 2])) % REPLICAS;
    let victim = if setup.leads {
        leader
    } else {
        other_than(leader)
    };
    match setup.kind {
        Kind::CutFromMetadata if victim == metadata_leader => (other_than(victim), victim),
        Kind::CutFromMetadata => (victim, metadata_leader),
        _ => (victim, other_than(victim)),
    }
}

/// Returns the indexes of the leaders of the large partition and of the metadata.
async fn fill(
    connecting: Connecting,
    [archive, table, target]: [Ledger; 3],
    kind: Kind,
    brokers: u16,
) -> quorate::Result<(usize, usize)> {
    let client = connecting.connect().await;
    let admin = client.admin();
    wait_until_healthy(&client).await?;
    for at in REPLICAS..brokers.into() {
        admin.cordon_broker(id_of(at)).await?;
    }
    let create = |ledger: &Ledger| {
        let topic = admin.create_topic(&ledger.topic);
        topic.partitions(ledger.partitions).replicas(3)
    };
    create(&archive).await?;
    create(&table).set("topic.storage", "compacted").await?;
    if kind.damages_probed_topic() || matches!(kind, Kind::HungIdleDisk | Kind::HungBusyDisk) {
        for number in 0..LARGE_RECORDS {
            let key = format!("large-{number}");
            target.publish(&client, 0, &key, LARGE_VALUE).await?;
        }
    }
    for ledger in [&archive, &table] {
        for partition in 0..ledger.partitions {
            ledger.publish(&client, partition, "first", SMALL).await?;
        }
    }
    wait_until_healthy(&client).await?;
    let leader = admin.topic(&target.topic).await?.partitions[0].preferred;
    let metadata_leader = admin.cluster_status().await?.metadata.leader;
    Ok((
        index_of(leader.unwrap()),
        index_of(metadata_leader.unwrap()),
    ))
}

/// Waits until the status is `ok`, so that any later alarm is caused by the fault, and until the
/// preferred leaders lead.
pub(crate) async fn wait_until_healthy(client: &Client) -> quorate::Result<()> {
    let admin = client.admin();
    loop {
        let status = admin.cluster_status().await?;
        let partitions = admin.cluster_partitions().await?;
        if status.health == ClusterHealth::Ok
            && status.feature_level == *quorate_protocol::FEATURE_LEVELS.end()
            && partitions
                .iter()
                .all(|one| one.leader.as_ref() == one.replicas.first())
        {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
}
