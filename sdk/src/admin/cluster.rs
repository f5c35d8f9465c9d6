//! Reads the status of the cluster, and changes its brokers and the placement of partitions.

use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use quorate_protocol::{
    Bounded, BrokerId, BrokerState as StateCode, BrokerStatus as BrokerBody,
    ClusterChange as ChangeBody, ClusterChangeKind, ClusterHealth as HealthCode,
    ClusterStatus as StatusBody, ClusterStatusRequest, ListZones, LogIndex, Offset,
    PartitionCursor, PartitionHealth as PartitionBody, PartitionId, StartingBrokers, StatusNotes,
    TaggedFields, Term, Text, ZoneList, rpc,
};

use crate::admin::zones::ZoneStatus;
use crate::admin::{Admin, LostAnswer, Repeat, malformed, valid};
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;

/// The status of the cluster, as one of its brokers sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The name of the cluster.
    pub cluster: String,
    /// The feature level that is in use.
    pub feature_level: u16,
    /// The overall health.
    pub health: ClusterHealth,
    /// The brokers.
    pub brokers: Vec<BrokerStatus>,
    /// The Raft group that stores brokers, topics and assignments.
    pub metadata: MetadataStatus,
    /// How many partitions there are, by state.
    pub partitions: PartitionCounts,
    /// Conditions that need the attention of an operator.
    pub alarms: Vec<Alarm>,
    /// The zones by name; empty if no broker has one.
    pub zones: Vec<ZoneStatus>,
    /// Whether the balancer is paused.
    pub balancer_paused: bool,
}

impl ClusterStatus {
    /// Whether the metadata and all partitions keep a majority after the loss of any one zone.
    /// `None` if no broker has a zone.
    #[must_use]
    pub fn survives_zone_loss(&self) -> Option<bool> {
        (!self.zones.is_empty()).then(|| self.zones.iter().all(ZoneStatus::loss_is_survived))
    }

    /// Converts the answer of a broker. `ask` gets the zones.
    pub(super) async fn with_zones(
        status: &StatusBody,
        fields: &TaggedFields,
        ask: impl Future<Output = Result<ZoneList>>,
    ) -> Result<Self> {
        let mut status = Self::from(status);
        status.zones = ZoneStatus::all_of(&ask.await?);

        let notes: StatusNotes = fields.get().map_err(malformed)?.unwrap_or_default();
        let starting: StartingBrokers = fields.get().map_err(malformed)?.unwrap_or_default();
        status.balancer_paused = notes.balancer_paused;
        for broker in &mut status.brokers {
            if broker.state == BrokerState::CatchingUp {
                let mut starts = starting.opened_replicas.iter();
                let start = starts.find(|(id, _)| *id == broker.id);
                broker.opened_replicas = start.map(|(_, opened)| broker.replicas.min(*opened));
            }
            broker.leaving = notes.leaving.contains(&broker.id);
            broker.cordoned = notes.cordoned.contains(&broker.id);
            let mut zones = status.zones.iter();
            broker.zone = zones
                .find(|zone| zone.brokers.contains(&broker.id))
                .and_then(|zone| zone.name.clone());
        }
        Ok(status)
    }
}

/// The overall health of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ClusterHealth {
    /// Everything works, and every partition has all its replicas in sync.
    Ok,
    /// Everything works, but a broker is missing or a partition has too few replicas in sync.
    Degraded,
    /// Some partitions or the metadata cannot be used.
    Down,
}

/// The state of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BrokerState {
    /// It answers.
    Up,
    /// It has not answered for a short time.
    Suspect,
    /// It does not answer.
    Down,
    /// It transfers its leaderships to other brokers.
    Draining,
    /// It is starting, or has not applied all committed metadata yet.
    CatchingUp,
}

/// One broker of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerStatus {
    /// The id.
    pub id: BrokerId,
    /// The name.
    pub name: String,
    /// Its `node.zone`, if it has one.
    pub zone: Option<String>,
    /// The state.
    pub state: BrokerState,
    /// Whether it is being removed.
    pub leaving: bool,
    /// Whether it is cordoned, and gets no new replicas.
    pub cordoned: bool,
    /// The address for clients.
    pub client_address: String,
    /// The address for other brokers.
    pub peer_address: String,
    /// The broker's version.
    pub version: String,
    /// How many partitions it leads.
    pub leaders: u32,
    /// How many partitions it has a replica of.
    pub replicas: u32,
    /// While it is starting: how many of its `replicas` it has opened. It listens for clients after
    /// the last one.
    pub opened_replicas: Option<u32>,
    /// How far its clock is ahead of the answering broker's clock, in microseconds.
    pub clock_offset_us: i64,
    /// The possible error of `clock_offset_us`.
    pub clock_error: Duration,
    /// Free bytes on the volume of its data directory.
    pub disk_free_bytes: u64,
    /// When its certificate expires, in seconds since the Unix epoch.
    pub cert_not_after_s: u64,
    /// How long it has been running.
    pub uptime: Duration,
}

/// The metadata group, as the answering broker sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetadataStatus {
    /// The broker that leads it, if known.
    pub leader: Option<BrokerId>,
    /// The term of that leader.
    pub term: Term,
    /// The last log entry that the answering broker has applied.
    pub applied: LogIndex,
}

/// How many partitions a cluster has, by state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionCounts {
    /// All partitions.
    pub total: u32,
    /// Partitions without a leader.
    pub leaderless: u32,
    /// Partitions with fewer replicas in sync than they should have.
    pub under_replicated: u32,
}

/// A condition that needs the attention of an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Alarm {
    /// Identifies the kind of alarm. Never changes.
    pub code: String,
    /// The broker that it is about.
    pub broker: Option<BrokerId>,
    /// Human-readable description, which names the broker, topic or zone.
    pub text: String,
}

/// The state of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionHealth {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The broker that leads it, if known.
    pub leader: Option<BrokerId>,
    /// The term of that leader.
    pub term: Term,
    /// The brokers that have a replica, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The brokers whose replica has all committed records.
    pub in_sync: Vec<BrokerId>,
    /// For each replica that is behind: how many log entries it lacks.
    pub lags: Vec<(BrokerId, u64)>,
    /// The first offset that is not committed.
    pub high_watermark: Offset,
}

/// The result of a change of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterChanged {
    /// False if the cluster was in the requested state already.
    pub changed: bool,
    /// What happens next, as human-readable text.
    pub detail: String,
}

impl Admin {
    /// Returns the status of the cluster.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not authorized.
    pub async fn cluster_status(&self) -> Result<ClusterStatus> {
        let request = ClusterStatusRequest {
            partitions: false,
            after: None,
        };
        let (status, fields) = self.ask_with_fields(rpc::CLUSTER_STATUS, &request).await?;
        let zones = self.ask(rpc::LIST_ZONES, &ListZones { partitions: true });
        ClusterStatus::with_zones(&status, &fields, zones).await
    }

    /// Returns the state of every partition, ordered by topic and number. Asks for several pages if
    /// there are many.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not authorized.
    pub async fn cluster_partitions(&self) -> Result<Vec<PartitionHealth>> {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let request = ClusterStatusRequest {
                partitions: true,
                after,
            };
            let status: StatusBody = self.ask(rpc::CLUSTER_STATUS, &request).await?;
            all.extend(status.partitions.iter().map(PartitionHealth::from));
            match status.partitions.last() {
                Some(last) if status.more => {
                    after = Some(PartitionCursor {
                        topic: last.topic.clone(),
                        partition: last.partition,
                    });
                }
                _ => return Ok(all),
            }
        }
    }

    /// Makes a broker transfer its leaderships to others. It gets none until it is undrained.
    pub fn drain_broker(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::DRAIN, broker)
    }

    /// Lets a drained broker lead partitions again.
    pub fn undrain_broker(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::UNDRAIN, broker)
    }

    /// Adds a broker, which other brokers reach at `peer_address`.
    pub fn add_broker(&self, broker: BrokerId, name: &str, peer_address: &str) -> ChangeCluster {
        let mut change = ChangeCluster::of_broker(self, ClusterChangeKind::ADD, broker);
        change.text(name, |change, name| change.name = name);
        change.text(peer_address, |change, address| change.address = address);
        change
    }

    /// Removes a broker and its replicas. Other brokers replace them first; it is refused if they
    /// lack the space.
    pub fn remove_broker(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::REMOVE, broker)
    }

    /// Keeps a broker whose removal is not complete. The replicas that it still has stay on it, and
    /// those that have moved stay where they are. It fails if the broker has been removed already.
    pub fn cancel_removal(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::CANCEL_REMOVAL, broker)
    }

    /// Lets a broker that has lost its disk start with an empty one.
    pub fn replace_broker(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::REPLACE, broker)
    }

    /// Transfers the leadership of a partition to this broker.
    pub fn transfer(&self, topic: &str, partition: PartitionId, broker: BrokerId) -> ChangeCluster {
        let change = ChangeCluster::of_broker(self, ClusterChangeKind::TRANSFER, broker);
        change.of_partition(topic, partition)
    }

    /// Moves a partition to these brokers, the preferred leader first. A move that puts too many
    /// replicas into one zone needs [`ChangeCluster::force`]. It is refused if a broker lacks the
    /// space, or is drained and would have the only replica.
    pub fn move_partition(
        &self,
        topic: &str,
        partition: PartitionId,
        replicas: impl IntoIterator<Item = BrokerId>,
    ) -> ChangeCluster {
        let nobody = BrokerId::new(0);
        let mut change = ChangeCluster::of_broker(self, ClusterChangeKind::MOVE, nobody)
            .of_partition(topic, partition);
        match Bounded::new(replicas.into_iter().collect()) {
            Ok(replicas) => change.body.replicas = replicas,
            Err(error) => change.mistake(format!("replicas: {error}")),
        }
        change
    }

    /// Gives a broker no new replicas, except those of new partitions that no other broker can
    /// take. It keeps the ones it has.
    pub fn cordon_broker(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::CORDON, broker)
    }

    /// Lets a cordoned broker get replicas again.
    pub fn uncordon_broker(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::UNCORDON, broker)
    }

    /// Cancels the move of a partition, which keeps its present replicas and is pinned.
    pub fn cancel_move(&self, topic: &str, partition: PartitionId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::CANCEL_MOVE, BrokerId::new(0))
            .of_partition(topic, partition)
    }

    /// Lets the balancer change a partition again that a move, a transfer or a cancellation has
    /// pinned.
    pub fn unpin_partition(&self, topic: &str, partition: PartitionId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::UNPIN, BrokerId::new(0))
            .of_partition(topic, partition)
    }

    /// Stops a broker gracefully, with exit code 75, so that its supervisor starts it again. The
    /// broker refuses if [`Self::check_broker_start`] fails.
    pub fn restart_broker(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::RESTART, broker)
    }

    /// Makes a broker check that it could start again, as `quorate serve --check` does on its
    /// machine. Returns `true` if it could, and an error if not.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The broker could not start, with the reason; it does not answer; or this client is not
    /// authorized.
    pub async fn check_broker_start(&self, broker: BrokerId) -> Result<bool> {
        let check = ChangeCluster::of_broker(self, ClusterChangeKind::CHECK_START, broker);
        Ok(check.dry_run().await?.changed)
    }

    /// Makes a broker reload its configuration and certificates. The answer names the settings that
    /// it applied, and those that need a restart.
    pub fn reload_broker(&self, broker: BrokerId) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::RELOAD, broker)
    }

    /// Makes the cluster refuse publishers, consumer groups and new topics with `ReadOnlyTopic`,
    /// because another one takes over. Administrators, readers and mirrors keep working. A broker
    /// obeys once it has the change, and then its [status](Self::cluster_status_at) has the alarm
    /// `fenced`. Writes that it has accepted before may be committed later; `quorate cluster fence`
    /// waits for them.
    pub fn fence(&self) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::FENCE, BrokerId::new(0))
    }

    /// Ends a [fence](Self::fence).
    pub fn lift_fence(&self) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::LIFT_FENCE, BrokerId::new(0))
    }

    /// Enables the features of the newest version that all brokers run.
    pub fn finalize(&self) -> ChangeCluster {
        ChangeCluster::of_broker(self, ClusterChangeKind::FINALIZE, BrokerId::new(0))
    }
}

/// Changes the cluster when awaited.
///
/// Waits until the metadata leader has committed the change; moving data may take longer. If no
/// answer comes within `client.request_timeout_ms`, the outcome of the error is `Unknown`, and its
/// help says how to check. If the future is dropped, the change may still be made.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct ChangeCluster {
    admin: Admin,
    body: ChangeBody,
    error: Option<Error>,
}

impl ChangeCluster {
    fn of_broker(admin: &Admin, kind: ClusterChangeKind, broker: BrokerId) -> Self {
        Self {
            admin: admin.clone(),
            body: ChangeBody {
                kind,
                broker,
                name: Text::default(),
                address: Text::default(),
                topic: Text::default(),
                partition: PartitionId::new(0),
                replicas: Bounded::empty(),
                dry_run: false,
            },
            error: None,
        }
    }

    fn of_partition(mut self, topic: &str, partition: PartitionId) -> Self {
        match valid(topic) {
            Ok(topic) => self.body.topic = topic.to_text(),
            Err(error) => self.error = Some(error),
        }
        self.body.partition = partition;
        self
    }

    fn text<const N: usize>(&mut self, text: &str, set: impl FnOnce(&mut ChangeBody, Text<N>)) {
        match Text::try_from(text) {
            Ok(text) => set(&mut self.body, text),
            Err(error) => self.mistake(format!("`{text}`: {error}")),
        }
    }

    fn mistake(&mut self, message: String) {
        self.error.get_or_insert_with(|| Error::invalid(message));
    }

    /// Only checks whether the change is possible.
    pub fn dry_run(mut self) -> Self {
        self.body.dry_run = true;
        self
    }

    /// Moves the partition even if one zone then has too many of its replicas, or a broker is left
    /// without the space that it reserves for repairs. It does not let a disk fall below
    /// `storage.disk_warn_percent`. Has no effect on other changes.
    pub fn force(mut self) -> Self {
        if self.body.kind == ClusterChangeKind::MOVE {
            self.body.kind = ClusterChangeKind::FORCED_MOVE;
        }
        self
    }

    async fn change(self) -> Result<ClusterChanged> {
        if let Some(error) = self.error {
            return Err(error);
        }
        // A second attempt of these would be another change. The others can be repeated.
        let repeat = match self.body.kind {
            ClusterChangeKind::ADD | ClusterChangeKind::REPLACE | ClusterChangeKind::RESTART => {
                Repeat::Forbidden
            }
            _ => Repeat::Allowed,
        };
        let op = rpc::CLUSTER_CHANGE;
        let admin = &self.admin;
        let changed = if self.body.dry_run {
            admin.ask(op, &self.body).await?
        } else {
            let lost_answer = lost_answer(&self.body);
            admin.change(op, &self.body, repeat, &lost_answer).await?
        };
        Ok(ClusterChanged {
            changed: changed.changed,
            detail: changed.detail.into_string(),
        })
    }
}

/// The error text and the help if no answer to this change comes.
fn lost_answer(change: &ChangeBody) -> LostAnswer {
    let ChangeBody {
        kind,
        broker,
        topic,
        partition,
        ..
    } = change;
    let place = format!("{}/{partition}", topic.as_str());
    let maybe_done = match *kind {
        ClusterChangeKind::DRAIN => format!("broker {broker} may have been drained"),
        ClusterChangeKind::UNDRAIN => format!("broker {broker} may lead partitions again"),
        ClusterChangeKind::ADD => format!("broker {broker} may have been added"),
        ClusterChangeKind::REMOVE => format!("broker {broker} may have been removed"),
        ClusterChangeKind::CANCEL_REMOVAL => {
            format!("the removal of broker {broker} may have been cancelled")
        }
        ClusterChangeKind::REPLACE => format!("broker {broker} may have been replaced"),
        ClusterChangeKind::RELOAD => format!("broker {broker} may have reloaded its settings"),
        ClusterChangeKind::RESTART => format!("broker {broker} may restart"),
        ClusterChangeKind::TRANSFER => format!("broker {broker} may lead {place} now"),
        ClusterChangeKind::MOVE | ClusterChangeKind::FORCED_MOVE => {
            format!("the replicas of {place} may be moving")
        }
        _ => "the change may have been made".to_owned(),
    };
    let check_with = if topic.is_empty() {
        "see what was done: quorate cluster status".to_owned()
    } else {
        format!(
            "see what was done: quorate topic describe {}",
            topic.as_str()
        )
    };
    LostAnswer {
        maybe_done,
        check_with,
    }
}

impl IntoFuture for ChangeCluster {
    type Output = Result<ClusterChanged>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.change()))
    }
}

impl From<&StatusBody> for ClusterStatus {
    fn from(status: &StatusBody) -> Self {
        Self {
            cluster: status.cluster.as_str().to_owned(),
            feature_level: status.feature_level,
            health: match status.health {
                HealthCode::OK => ClusterHealth::Ok,
                HealthCode::DOWN => ClusterHealth::Down,
                _ => ClusterHealth::Degraded,
            },
            brokers: status.brokers.iter().map(BrokerStatus::from).collect(),
            metadata: MetadataStatus {
                leader: status.metadata_leader,
                term: status.metadata_term,
                applied: status.metadata_applied,
            },
            partitions: PartitionCounts {
                total: status.total,
                leaderless: status.leaderless,
                under_replicated: status.under_replicated,
            },
            alarms: status
                .alarms
                .iter()
                .map(|alarm| Alarm {
                    code: alarm.code.as_str().to_owned(),
                    broker: alarm.broker,
                    text: alarm.text_with_broker(),
                })
                .collect(),
            zones: Vec::new(),
            balancer_paused: false,
        }
    }
}

impl From<&BrokerBody> for BrokerStatus {
    fn from(status: &BrokerBody) -> Self {
        Self {
            id: status.id,
            name: status.name.as_str().to_owned(),
            zone: None,
            leaving: false,
            cordoned: false,
            opened_replicas: None,
            state: match status.state {
                StateCode::UP => BrokerState::Up,
                StateCode::DOWN => BrokerState::Down,
                StateCode::DRAINING => BrokerState::Draining,
                StateCode::CATCHING_UP => BrokerState::CatchingUp,
                _ => BrokerState::Suspect,
            },
            client_address: status.client_address.as_str().to_owned(),
            peer_address: status.peer_address.as_str().to_owned(),
            version: status.version.as_str().to_owned(),
            leaders: status.leaders,
            replicas: status.replicas,
            clock_offset_us: status.clock_offset_us,
            clock_error: Duration::from_micros(status.clock_error_us),
            disk_free_bytes: status.disk_free_bytes,
            cert_not_after_s: status.cert_not_after_s,
            uptime: Duration::from_secs(status.uptime_s),
        }
    }
}

impl From<&PartitionBody> for PartitionHealth {
    fn from(health: &PartitionBody) -> Self {
        Self {
            topic: health.topic.as_str().to_owned(),
            partition: health.partition,
            leader: health.leader,
            term: health.term,
            replicas: health.replicas.to_vec(),
            in_sync: health.in_sync.to_vec(),
            lags: health.lags.to_vec(),
            high_watermark: health.high_watermark,
        }
    }
}
