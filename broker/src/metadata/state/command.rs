//! The commands in the log of group 0.
//!
//! A command carries every value that could differ between brokers, random bits included: applying
//! it needs only the state.

use quorate_protocol::{
    BrokerId, ByteSize, ChangeTopicQuota, ClusterId, FEATURE_LEVELS, GroupId, Growths,
    ProducerEpoch, ProducerId, ReplicaId, TopicId, TopicName, TopicSettings,
};

use crate::auth::PrincipalKey;
use crate::config::PeerSeed;
use crate::metadata::access::state::AccessCommand;
use crate::metadata::access::trial::TrialCommand;
use crate::metadata::balancer::command::BalanceCommand;
use crate::metadata::boundaries::state::{decode_growths, encode_growths};
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::consumer_groups::state::GroupCommand;
use crate::metadata::copies::marks::MarkCommand;
use crate::metadata::gateway_tokens::state::GatewayCommand;
use crate::metadata::history::state::HistoryEntry;
use crate::metadata::join_tokens::state::JoinTokenCommand;
use crate::metadata::placement::conditions::{BrokerConditions, decode_brokers, encode_brokers};
use crate::metadata::producers::names::{NameCommand, decode_producer_name};
use crate::metadata::quotas::state::QuotaCommand;
use crate::metadata::quotas::topic_state::{decode_topic_quota_change, encode_topic_quota_change};
use crate::metadata::revocations::credentials::CredentialCommand;
use crate::metadata::revocations::state::RevocationCommand;
use crate::metadata::state::encoding::{
    decode_ids, decode_name, decode_registration, decode_report, decode_seeds, decode_settings,
    encode_ids, encode_registration, encode_report, encode_seeds, encode_settings,
};
use crate::metadata::state::topology::Registration;
use crate::metadata::topics::change::TopicChange;
use crate::partition::codec::{CodecError, Reader, Writer};

const REGISTER_BROKER: u8 = 1;
const CREATE_TOPIC: u8 = 2;
const DELETE_TOPIC: u8 = 3;
const REPLICAS_CREATED: u8 = 4;
const REPLICAS_REMOVED: u8 = 5;
const ALLOCATE_PRODUCER_IDS: u8 = 6;
const CLAIM_PRODUCER_NAME: u8 = 7;
const INIT_CLUSTER: u8 = 8;
const RESUME_PRODUCER: u8 = 9;
const PLAN: u8 = 10;
const RAISE_LEVEL: u8 = 11;
const GROUP: u8 = 12;
const ALTER_TOPIC: u8 = 13;
const ACCESS: u8 = 14;
const JOIN_TOKEN: u8 = 15;
const ACCESS_TRIAL: u8 = 16;
const REVOCATION: u8 = 17;
const NOTED: u8 = 18;
const CREDENTIAL: u8 = 19;
const QUOTA: u8 = 20;
const SET_CLUSTER_ID: u8 = 21;
const PLACED: u8 = 23;
const GATEWAY: u8 = 27;
const CREATE_COPY: u8 = 30;
const PROMOTE_COPY: u8 = 31;
const BALANCE: u8 = 34;
const MARK_COPIES: u8 = 35;
const SET_FENCE: u8 = 36;
const TOPIC_QUOTA: u8 = 37;
const PRODUCER_NAME: u8 = 41;
/// As `CREATE_TOPIC`, with the setting `store_publisher`. Needs feature level 10.
const CREATE_PUBLISHER_TOPIC: u8 = 42;
const SET_GROWTHS: u8 = 43;

/// Identifies a command. A command that is sent again keeps its id, so it is applied once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommandId {
    pub(crate) broker: BrokerId,
    /// How many times the broker's data directory was opened.
    pub(crate) incarnation: u64,
    /// Increases with each command of an incarnation.
    pub(crate) sequence: u64,
}

/// A command with its id, as encoded in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoggedCommand {
    pub(crate) command_id: CommandId,
    pub(crate) command: Command,
}

impl LoggedCommand {
    pub(crate) fn encode(command_id: CommandId, command: &Command) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.u16(command_id.broker.get());
        writer.u64(command_id.incarnation);
        writer.u64(command_id.sequence);
        command.encode_fields(&mut writer);
        writer.into_bytes()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let command_id = CommandId {
            broker: BrokerId::new(reader.u16()?),
            incarnation: reader.u64()?,
            sequence: reader.u64()?,
        };
        let command = Command::decode_fields(&mut reader)?;
        reader.finish()?;
        Ok(Self {
            command_id,
            command,
        })
    }
}

/// One change of the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Command {
    /// Sets the first voters of group 0 and the bootstrap brokers. Does nothing if that has
    /// happened before.
    InitCluster {
        voters: Vec<ReplicaId>,
        seeds: Vec<PeerSeed>,
    },
    /// Gives the cluster its id. Does nothing if it has one. Needs feature level 3.
    SetClusterId(ClusterId),
    /// Records the name, addresses and data directory of a member.
    RegisterBroker {
        id: BrokerId,
        registration: Registration,
    },
    /// Creates a topic. `replicas` = 0: one per broker, at most 3.
    CreateTopic {
        id: TopicId,
        name: TopicName,
        partitions: u32,
        replicas: u32,
        settings: TopicSettings,
        segment_bytes: ByteSize,
    },
    /// Carries out a `CreateTopic`, whose topic is a read-only copy of `source`. Needs feature
    /// level 3.
    CreateCopy { source: TopicId, topic: Box<Self> },
    /// Ends the read-only state of a copy. Needs feature level 3.
    PromoteCopy(TopicId),
    /// Stores up to when copies are complete. Needs feature level 4.
    MarkCopies(MarkCommand),
    /// Fences the cluster, or lifts the fence. Needs feature level 4.
    SetFence(bool),
    /// Deletes a topic.
    DeleteTopic { name: TopicName },
    /// A broker reports that it has created these replicas.
    ReplicasCreated {
        broker: BrokerId,
        replicas: Vec<(GroupId, ReplicaId)>,
    },
    /// A broker reports that it has removed these replicas.
    ReplicasRemoved {
        broker: BrokerId,
        replicas: Vec<(GroupId, ReplicaId)>,
    },
    /// Gives a block of producer ids to a principal.
    AllocateProducerIds { principal: PrincipalKey },
    /// Gives a named producer its next epoch. A new name gets the candidate as its id.
    ClaimProducerName {
        principal: PrincipalKey,
        name: String,
        candidate: ProducerId,
    },
    /// Opens a named producer, or deletes names. Needs feature level 5.
    ProducerName(NameCommand),
    /// Checks that a producer may continue with its id and epoch. Changes nothing.
    ResumeProducer {
        principal: PrincipalKey,
        name: Option<String>,
        producer: ProducerId,
        epoch: ProducerEpoch,
    },
    /// Changes members, or plans moves of replicas.
    Plan(PlanCommand),
    /// Steers the balancer, or takes its steps. Needs feature level 3.
    Balance(BalanceCommand),
    /// Raises the cluster's feature level. Does nothing if the level is not lower.
    RaiseLevel { level: u16 },
    /// Creates, changes or deletes a consumer group.
    Group(GroupCommand),
    /// Changes a topic. Replicas on brokers that are `down` are removed first if the replica count
    /// drops. Needs feature level 2.
    AlterTopic {
        id: TopicId,
        change: TopicChange,
        down: Vec<BrokerId>,
    },
    /// Stores the boundaries of a topic. Needs feature level 10.
    SetGrowths { id: TopicId, growths: Growths },
    /// Changes the access rules. Needs feature level 2.
    Access(AccessCommand),
    /// Creates, uses or withdraws a join token. Needs feature level 2.
    JoinToken(JoinTokenCommand),
    /// Begins or ends a trial of access rules. Needs feature level 2.
    AccessTrial(TrialCommand),
    /// Revokes certificates, or accepts them again. Needs feature level 2.
    Revocation(RevocationCommand),
    /// Changes the tokens or logouts of the HTTP gateways. Needs feature level 3.
    Gateway(GatewayCommand),
    /// Issues or revokes credentials. Needs feature level 3.
    Credential(CredentialCommand),
    /// Creates, changes or removes a quota. Needs feature level 3.
    Quota(QuotaCommand),
    /// Creates, changes or removes a topic quota. Needs feature level 4.
    TopicQuota(ChangeTopicQuota),
    /// Carries out the command, and places its new replicas by the rule of feature level 3, which
    /// it needs.
    Placed {
        conditions: BrokerConditions,
        command: Box<Self>,
    },
    /// Carries out the command. If it succeeds, the entry is added to the history. Needs feature
    /// level 2.
    Noted {
        entry: HistoryEntry,
        command: Box<Self>,
    },
}

impl Command {
    /// The same command with an entry for the history.
    pub(crate) fn noted(self, entry: Option<&HistoryEntry>) -> Self {
        match entry {
            Some(entry) => Self::Noted {
                entry: entry.clone(),
                command: Box::new(self),
            },
            None => self,
        }
    }

    const fn tag(&self) -> u8 {
        match self {
            Self::InitCluster { .. } => INIT_CLUSTER,
            Self::SetClusterId(_) => SET_CLUSTER_ID,
            Self::RegisterBroker { .. } => REGISTER_BROKER,
            Self::CreateTopic { settings, .. } if settings.store_publisher => {
                CREATE_PUBLISHER_TOPIC
            }
            Self::CreateTopic { .. } => CREATE_TOPIC,
            Self::DeleteTopic { .. } => DELETE_TOPIC,
            Self::CreateCopy { .. } => CREATE_COPY,
            Self::PromoteCopy(_) => PROMOTE_COPY,
            Self::MarkCopies(_) => MARK_COPIES,
            Self::SetFence(_) => SET_FENCE,
            Self::ReplicasCreated { .. } => REPLICAS_CREATED,
            Self::ReplicasRemoved { .. } => REPLICAS_REMOVED,
            Self::AllocateProducerIds { .. } => ALLOCATE_PRODUCER_IDS,
            Self::ClaimProducerName { .. } => CLAIM_PRODUCER_NAME,
            Self::ResumeProducer { .. } => RESUME_PRODUCER,
            Self::ProducerName(_) => PRODUCER_NAME,
            Self::Plan(_) => PLAN,
            Self::Balance(_) => BALANCE,
            Self::RaiseLevel { .. } => RAISE_LEVEL,
            Self::AlterTopic { .. } => ALTER_TOPIC,
            Self::SetGrowths { .. } => SET_GROWTHS,
            Self::Group(_) => GROUP,
            Self::Access(_) => ACCESS,
            Self::JoinToken(_) => JOIN_TOKEN,
            Self::AccessTrial(_) => ACCESS_TRIAL,
            Self::Revocation(_) => REVOCATION,
            Self::Gateway(_) => GATEWAY,
            Self::Credential(_) => CREDENTIAL,
            Self::Quota(_) => QUOTA,
            Self::TopicQuota(_) => TOPIC_QUOTA,
            Self::Placed { .. } => PLACED,
            Self::Noted { .. } => NOTED,
        }
    }

    fn encode_fields(&self, writer: &mut Writer) {
        writer.u8(self.tag());
        match self {
            Self::InitCluster { voters, seeds } => {
                encode_ids(writer, voters);
                encode_seeds(writer, seeds);
            }
            Self::SetClusterId(id) => writer.u128(id.get()),
            Self::RegisterBroker { id, registration } => encode_register(writer, *id, registration),
            Self::CreateTopic {
                id,
                name,
                partitions,
                replicas,
                settings,
                segment_bytes,
            } => {
                writer.u128(id.get());
                writer.text(name.as_str());
                writer.u32(*partitions);
                writer.u32(*replicas);
                encode_settings(writer, settings);
                writer.u64(segment_bytes.get());
            }
            Self::CreateCopy { source, topic } => {
                writer.u128(source.get());
                topic.encode_fields(writer);
            }
            Self::PromoteCopy(id) => writer.u128(id.get()),
            Self::MarkCopies(change) => change.encode(writer),
            Self::SetFence(fenced) => writer.u8(u8::from(*fenced)),
            Self::DeleteTopic { name } => writer.text(name.as_str()),
            Self::ReplicasCreated { broker, replicas }
            | Self::ReplicasRemoved { broker, replicas } => {
                encode_report(writer, *broker, replicas)
            }
            Self::AllocateProducerIds { .. }
            | Self::ClaimProducerName { .. }
            | Self::ResumeProducer { .. } => self.encode_producer_fields(writer),
            Self::ProducerName(change) => change.encode(writer),
            Self::Plan(change) => change.encode(writer),
            Self::Balance(change) => change.encode(writer),
            Self::RaiseLevel { level } => writer.u16(*level),
            Self::Group(change) => change.encode(writer),
            Self::Access(change) => change.encode(writer),
            Self::JoinToken(change) => change.encode(writer),
            Self::AccessTrial(change) => change.encode(writer),
            Self::Revocation(change) => change.encode(writer),
            Self::Gateway(change) => change.encode(writer),
            Self::Credential(change) => change.encode(writer),
            Self::Quota(change) => change.encode(writer),
            Self::TopicQuota(change) => encode_topic_quota_change(writer, change),
            Self::Placed {
                conditions,
                command,
            } => {
                conditions.encode(writer);
                command.encode_fields(writer);
            }
            Self::Noted { entry, command } => {
                entry.encode(writer);
                command.encode_fields(writer);
            }
            Self::AlterTopic { id, change, down } => {
                writer.u128(id.get());
                change.encode(writer);
                encode_brokers(writer, down);
            }
            Self::SetGrowths { id, growths } => {
                writer.u128(id.get());
                encode_growths(writer, growths);
            }
        }
    }

    /// The fields of the commands about producers.
    fn encode_producer_fields(&self, writer: &mut Writer) {
        match self {
            Self::AllocateProducerIds { principal } => writer.u64(principal.get()),
            Self::ClaimProducerName {
                principal,
                name,
                candidate,
            } => {
                writer.u64(principal.get());
                writer.text(name);
                writer.u64(candidate.get());
            }
            Self::ResumeProducer {
                principal,
                name,
                producer,
                epoch,
            } => {
                writer.u64(principal.get());
                // An empty name means `None`: no producer has one.
                writer.text(name.as_deref().unwrap_or_default());
                writer.u64(producer.get());
                writer.u32(epoch.get());
            }
            _ => {}
        }
    }

    fn decode_fields(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        match reader.u8()? {
            NOTED => {
                let entry = HistoryEntry::decode(reader)?;
                let command = Box::new(Self::decode_placed(reader.u8()?, reader)?);
                Ok(Self::Noted { entry, command })
            }
            tag => Self::decode_placed(tag, reader),
        }
    }

    fn decode_placed(tag: u8, reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        match tag {
            PLACED => Ok(Self::Placed {
                conditions: BrokerConditions::decode(reader)?,
                command: Box::new(Self::decode_tagged(reader.u8()?, reader)?),
            }),
            tag => Self::decode_tagged(tag, reader),
        }
    }

    fn decode_copy(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let source = TopicId::new(reader.u128()?);
        let topic = match reader.u8()? {
            CREATE_TOPIC => Box::new(Self::decode_tagged(CREATE_TOPIC, reader)?),
            _ => return Err(CodecError::Invalid("a copy is not a new topic")),
        };
        Ok(Self::CreateCopy { source, topic })
    }

    fn decode_tagged(tag: u8, reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match tag {
            INIT_CLUSTER => Self::InitCluster {
                voters: decode_ids(reader)?,
                seeds: decode_seeds(reader)?,
            },
            SET_CLUSTER_ID => Self::SetClusterId(ClusterId::new(reader.u128()?)),
            REGISTER_BROKER => Self::RegisterBroker {
                id: BrokerId::new(reader.u16()?),
                registration: decode_registration(reader)?,
            },
            CREATE_TOPIC | CREATE_PUBLISHER_TOPIC => Self::CreateTopic {
                id: TopicId::new(reader.u128()?),
                name: decode_name(reader)?,
                partitions: reader.u32()?,
                replicas: reader.u32()?,
                settings: TopicSettings {
                    store_publisher: tag == CREATE_PUBLISHER_TOPIC,
                    ..decode_settings(reader)?
                },
                segment_bytes: ByteSize::new(reader.u64()?),
            },
            CREATE_COPY => Self::decode_copy(reader)?,
            PROMOTE_COPY => Self::PromoteCopy(TopicId::new(reader.u128()?)),
            MARK_COPIES => Self::MarkCopies(MarkCommand::decode(reader)?),
            SET_FENCE => Self::SetFence(reader.flag()?),
            DELETE_TOPIC => Self::DeleteTopic {
                name: decode_name(reader)?,
            },
            REPLICAS_CREATED => {
                let (broker, replicas) = decode_report(reader)?;
                Self::ReplicasCreated { broker, replicas }
            }
            REPLICAS_REMOVED => {
                let (broker, replicas) = decode_report(reader)?;
                Self::ReplicasRemoved { broker, replicas }
            }
            ALLOCATE_PRODUCER_IDS => Self::AllocateProducerIds {
                principal: PrincipalKey::new(reader.u64()?),
            },
            CLAIM_PRODUCER_NAME => Self::ClaimProducerName {
                principal: PrincipalKey::new(reader.u64()?),
                name: decode_producer_name(reader)?,
                candidate: ProducerId::new(reader.u64()?),
            },
            RESUME_PRODUCER => Self::ResumeProducer {
                principal: PrincipalKey::new(reader.u64()?),
                name: Some(decode_producer_name(reader)?).filter(|name| !name.is_empty()),
                producer: ProducerId::new(reader.u64()?),
                epoch: ProducerEpoch::new(reader.u32()?),
            },
            PRODUCER_NAME => Self::ProducerName(NameCommand::decode(reader)?),
            PLAN => Self::Plan(PlanCommand::decode(reader)?),
            BALANCE => Self::Balance(BalanceCommand::decode(reader)?),
            RAISE_LEVEL => Self::RaiseLevel {
                level: decode_level(reader)?,
            },
            GROUP => Self::Group(GroupCommand::decode(reader)?),
            ACCESS => Self::Access(AccessCommand::decode(reader)?),
            JOIN_TOKEN => Self::JoinToken(JoinTokenCommand::decode(reader)?),
            ACCESS_TRIAL => Self::AccessTrial(TrialCommand::decode(reader)?),
            REVOCATION => Self::Revocation(RevocationCommand::decode(reader)?),
            GATEWAY => Self::Gateway(GatewayCommand::decode(reader)?),
            CREDENTIAL => Self::Credential(CredentialCommand::decode(reader)?),
            QUOTA => Self::Quota(QuotaCommand::decode(reader)?),
            TOPIC_QUOTA => Self::TopicQuota(decode_topic_quota_change(reader)?),
            ALTER_TOPIC => Self::AlterTopic {
                id: TopicId::new(reader.u128()?),
                change: TopicChange::decode(reader)?,
                down: decode_brokers(reader)?,
            },
            SET_GROWTHS => Self::SetGrowths {
                id: TopicId::new(reader.u128()?),
                growths: decode_growths(reader)?,
            },
            _ => return Err(CodecError::Invalid("unknown command type")),
        })
    }
}

/// A level that this build does not support is refused, since other commands of that level follow.
pub(crate) fn decode_level(reader: &mut Reader<'_>) -> Result<u16, CodecError> {
    match reader.u16()? {
        level if FEATURE_LEVELS.contains(&level) => Ok(level),
        level => Err(CodecError::Level(level)),
    }
}

fn encode_register(writer: &mut Writer, id: BrokerId, registration: &Registration) {
    writer.u16(id.get());
    encode_registration(writer, registration);
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{GroupSettings, StorageId};

    use super::*;
    use crate::auth::{AccessRules, Revocation};

    fn registration() -> Registration {
        Registration {
            name: "one".into(),
            client_address: "10.0.0.1:4747".into(),
            peer_address: String::new(),
            storage: StorageId::new(u128::MAX - 3),
        }
    }

    fn each() -> Vec<Command> {
        [ordinary(), security(), vec![placed()]].concat()
    }

    fn placed() -> Command {
        let id = BrokerId::new(2);
        Command::Placed {
            conditions: BrokerConditions {
                down: vec![BrokerId::new(3)],
                ..BrokerConditions::default()
            },
            command: Box::new(Command::Plan(PlanCommand::RemoveBroker { id })),
        }
    }

    fn ordinary() -> Vec<Command> {
        let seed = PeerSeed {
            id: BrokerId::new(3),
            name: "one".into(),
            address: "10.0.0.1:4748".into(),
        };
        let name = TopicName::try_from("orders").unwrap();
        let principal = PrincipalKey::new(7);
        vec![
            Command::InitCluster {
                voters: vec![ReplicaId::new(3)],
                seeds: vec![seed],
            },
            Command::RegisterBroker {
                id: BrokerId::new(3),
                registration: registration(),
            },
            Command::CreateTopic {
                id: TopicId::new(u128::MAX - 5),
                name: name.clone(),
                partitions: 12,
                replicas: 0,
                settings: TopicSettings::default(),
                segment_bytes: ByteSize::new(1 << 20),
            },
            Command::DeleteTopic { name },
            Command::ReplicasCreated {
                broker: BrokerId::new(3),
                replicas: vec![(GroupId::new(4), ReplicaId::new(65_540))],
            },
            Command::ReplicasRemoved {
                broker: BrokerId::new(3),
                replicas: vec![],
            },
            Command::AllocateProducerIds { principal },
            Command::ClaimProducerName {
                principal,
                name: "till-7".into(),
                candidate: ProducerId::new(1024),
            },
            resume(principal, Some("till-7".into())),
            resume(principal, None),
            Command::RaiseLevel { level: 2 },
            Command::Group(GroupCommand::Create {
                name: "billing".into(),
                created_us: 1_700_000_000_000_000,
                settings: GroupSettings::default(),
                author: None,
                owner: quorate_protocol::GroupOwner::Shared,
            }),
            Command::Group(GroupCommand::Alter {
                name: "billing".into(),
                changes: Vec::new(),
                author: Some("client/billing".into()),
            }),
            Command::Group(GroupCommand::Delete {
                name: "billing".into(),
            }),
            Command::AlterTopic {
                id: TopicId::new(u128::MAX - 5),
                change: TopicChange {
                    partitions: Some(12),
                    ..TopicChange::default()
                },
                down: vec![BrokerId::new(3)],
            },
        ]
    }

    fn security() -> Vec<Command> {
        vec![
            Command::Access(AccessCommand {
                version: 3,
                remove: vec![1],
                add: AccessRules::default().rules,
            }),
            Command::JoinToken(JoinTokenCommand::Use {
                id: 7,
                key: u128::MAX - 9,
                now_us: 1_700_000_000_000_000,
            }),
            Command::AccessTrial(TrialCommand::Begin {
                change: AccessCommand {
                    version: 0,
                    remove: vec![1],
                    add: vec![],
                },
                until_us: 1_700_000_000_000_000,
            }),
            Command::AccessTrial(TrialCommand::End {
                version: 4,
                keep: true,
            }),
            revocation(),
            Command::Credential(CredentialCommand::Issue { issued_us: 7 }),
            Command::Quota(QuotaCommand {
                principals: "client/team-a/*".into(),
                publish: Some(20 << 20),
                deliver: None,
                connections: Some(0),
                remove: false,
            }),
            Command::Noted {
                entry: HistoryEntry {
                    time_us: 1_700_000_000_000_000,
                    principal: "admin/alice".into(),
                    action: "certificate.revoke".into(),
                    on: "client/billing".into(),
                    detail: String::new(),
                },
                command: Box::new(revocation()),
            },
        ]
    }

    fn revocation() -> Command {
        Command::Revocation(RevocationCommand {
            revocation: Revocation {
                principal: "client/billing".into(),
                serial: "0b".into(),
                issued_until_us: 1_700_000_000_000_000,
                banned: true,
            },
            undo: true,
        })
    }

    fn resume(principal: PrincipalKey, name: Option<String>) -> Command {
        Command::ResumeProducer {
            principal,
            name,
            producer: ProducerId::new(1024),
            epoch: ProducerEpoch::new(2),
        }
    }

    const COMMAND_ID: CommandId = CommandId {
        broker: BrokerId::new(2),
        incarnation: 7,
        sequence: u64::MAX,
    };

    #[test]
    fn command_survives_encoding() {
        for command in each() {
            let bytes = LoggedCommand::encode(COMMAND_ID, &command);
            let command_id = COMMAND_ID;
            assert_eq!(
                LoggedCommand::decode(&bytes),
                Ok(LoggedCommand {
                    command_id,
                    command
                })
            );
        }
    }

    #[test]
    fn truncated_command_is_refused() {
        for command in each() {
            let bytes = LoggedCommand::encode(COMMAND_ID, &command);
            for length in 0..bytes.len() {
                assert!(
                    LoggedCommand::decode(&bytes[..length]).is_err(),
                    "{command:?} cut at {length}"
                );
            }
        }
    }
}
