//! The commands that steer the balancer and take its steps. Feature level 3.

use quorate_protocol::{BrokerId, ChangeBalancing, MoveReason, ReplicaId};

use crate::metadata::balancer::state::{body, put_body};
use crate::metadata::brokers::command::{partition, put_partition};
use crate::metadata::state::encoding::{decode_ids, encode_ids};
use crate::metadata::state::topology::PartitionRef;
use crate::partition::codec::{CodecError, Reader, Writer};

/// Steps in one command. So many fit into a forwarded one.
pub(crate) const STEPS_PER_COMMAND_MAX: usize = 256;

const SET: u8 = 1;
const CORDON: u8 = 2;
const CANCEL: u8 = 3;
const UNPIN: u8 = 4;
const STEPS: u8 = 5;

/// One change of the balancer's state, or of partitions by its steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BalanceCommand {
    Set(ChangeBalancing),
    Cordon {
        id: BrokerId,
        cordoned: bool,
    },
    /// Makes the present replicas of a moving partition its plan.
    Cancel(PartitionRef),
    Unpin(PartitionRef),
    /// Takes those steps that are still possible. Refused if none is.
    Steps(Vec<AutomaticStep>),
}

/// A step of the balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AutomaticStep {
    pub(crate) partition: PartitionRef,
    /// The planned replicas that the balancer has seen. With others, the step is skipped.
    pub(crate) expected: Vec<ReplicaId>,
    pub(crate) reason: MoveReason,
    pub(crate) from: BrokerId,
    pub(crate) to: BrokerId,
}

impl BalanceCommand {
    pub(crate) fn encode(&self, writer: &mut Writer) {
        match self {
            Self::Set(change) => {
                writer.u8(SET);
                put_body(writer, change);
            }
            Self::Cordon { id, cordoned } => {
                writer.u8(CORDON);
                writer.u16(id.get());
                writer.u8(u8::from(*cordoned));
            }
            Self::Cancel(partition) => put_partition(writer, CANCEL, partition),
            Self::Unpin(partition) => put_partition(writer, UNPIN, partition),
            Self::Steps(steps) => {
                writer.u8(STEPS);
                writer.count(steps.len());
                for step in steps {
                    put_partition(writer, STEPS, &step.partition);
                    encode_ids(writer, &step.expected);
                    for number in [step.reason.get(), step.from.get(), step.to.get()] {
                        writer.u16(number);
                    }
                }
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match reader.u8()? {
            SET => Self::Set(body(reader)?),
            CORDON => Self::Cordon {
                id: BrokerId::new(reader.u16()?),
                cordoned: reader.flag()?,
            },
            CANCEL => Self::Cancel(partition(reader)?),
            UNPIN => Self::Unpin(partition(reader)?),
            STEPS => {
                let count = reader.count("steps", STEPS_PER_COMMAND_MAX)?;
                Self::Steps((0..count).map(|_| step(reader)).collect::<Result<_, _>>()?)
            }
            _ => return Err(CodecError::Invalid("unknown balancer command type")),
        })
    }
}

fn step(reader: &mut Reader<'_>) -> Result<AutomaticStep, CodecError> {
    if reader.u8()? != STEPS {
        return Err(CodecError::Invalid("unknown type of a step"));
    }
    Ok(AutomaticStep {
        partition: partition(reader)?,
        expected: decode_ids(reader)?,
        reason: MoveReason::new(reader.u16()?),
        from: BrokerId::new(reader.u16()?),
        to: BrokerId::new(reader.u16()?),
    })
}
