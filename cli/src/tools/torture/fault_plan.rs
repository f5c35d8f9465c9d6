//! Random faults; the same seed gives the same plan.

use std::fmt;
use std::time::Duration;

use crate::tools::random::Random;
use crate::tools::torture::network::PacketFaults;
use crate::tools::torture::slow_link::SlowLink;

const FAULT_TIME: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(6)];
const PAUSE_TIME: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(4)];
/// One in this many kill faults kills all brokers at once.
const ALL_ONE_IN: u64 = 5;
/// The probability, in percent, of packet faults during another fault.
const PACKET_FAULTS_PERCENT: u8 = 25;
/// One in this many steps has a slow link.
const SLOW_LINK_ONE_IN: u64 = 8;
/// How long a broker is away before it returns over a slow link. At the default rate it misses up
/// to 36 MB, which is more than the queues between two brokers hold.
const ABSENCE_TIME: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(16)];
/// A slow link is not slower than twice this, so that the metadata and a large message pass in time
/// whatever the producers' rate.
const LOAD_MIN: u64 = 500_000;

/// A fault. Numbers are broker ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InjectedFault {
    /// SIGKILL, then a restart.
    Kill(Vec<u16>),
    /// SIGSTOP, then SIGCONT.
    Pause(Vec<u16>),
    /// SIGTERM, then a restart.
    Stop(u16),
    /// All packets between this broker and the others are dropped. Clients still reach all brokers.
    Isolate(u16),
    /// Packets from the other brokers to this one are dropped.
    BlockInbound(u16),
    /// Packets from this broker to the others are dropped.
    BlockOutbound(u16),
    /// Packets between brokers are lost, duplicated and delayed.
    Network(PacketFaults),
}

impl InjectedFault {
    /// The kind of fault, as in the JSON output.
    pub(super) const fn kind(&self) -> &'static str {
        match self {
            Self::Kill(_) => "kill",
            Self::Pause(_) => "pause",
            Self::Stop(_) => "restart",
            Self::Isolate(_) | Self::BlockInbound(_) | Self::BlockOutbound(_) => "partition",
            Self::Network(_) => "network",
        }
    }
}

impl fmt::Display for InjectedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(brokers) => write!(f, "kill -9 of {}", names(brokers)),
            Self::Pause(brokers) => write!(f, "{} paused", names(brokers)),
            Self::Stop(broker) => write!(f, "broker-{broker} shut down"),
            Self::Isolate(broker) => write!(f, "broker-{broker} isolated from the other brokers"),
            Self::BlockInbound(broker) => {
                write!(f, "packets from other brokers to broker-{broker} dropped")
            }
            Self::BlockOutbound(broker) => {
                write!(f, "packets from broker-{broker} to other brokers dropped")
            }
            Self::Network(PacketFaults {
                lost,
                doubled,
                late,
            }) => write!(
                f,
                "packets between brokers: {lost} % lost, {doubled} % duplicated, {late} % delayed"
            ),
        }
    }
}

/// The names of these brokers, as a list.
pub(super) fn names(brokers: &[u16]) -> String {
    let names: Vec<_> = brokers.iter().map(|id| format!("broker-{id}")).collect();
    names.join(", ")
}

/// Simultaneous faults, and the pause after them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FaultStep {
    pub(super) faults: Vec<InjectedFault>,
    /// It begins with the faults, and lasts until its broker has caught up after them.
    pub(super) slow_link: Option<SlowLink>,
    pub(super) duration: Duration,
    pub(super) pause: Duration,
}

impl FaultStep {
    /// Whether none of this many brokers runs during the step.
    pub(super) fn stops_all(&self, brokers: usize) -> bool {
        self.faults.iter().any(|fault| match fault {
            InjectedFault::Kill(some) | InjectedFault::Pause(some) => some.len() == brokers,
            InjectedFault::Stop(_) => brokers == 1,
            _ => false,
        })
    }
}

/// Generates steps.
#[derive(Debug)]
pub(super) struct FaultPlan {
    random: Random,
    brokers: u16,
    /// The bytes per second that a follower needs to keep up.
    load: u64,
}

impl FaultPlan {
    pub(super) const fn new(seed: u64, brokers: u16, load: u64) -> Self {
        Self {
            random: Random::new(seed),
            brokers,
            load,
        }
    }

    pub(super) fn step(&mut self) -> FaultStep {
        if self.brokers > 1 && self.random.below(SLOW_LINK_ONE_IN) == 0 {
            return self.slow_step();
        }
        let mut faults = vec![self.fault()];
        let alone = matches!(faults.first(), Some(InjectedFault::Network(_)));
        if self.brokers > 1 && !alone && self.random.percent(PACKET_FAULTS_PERCENT) {
            faults.push(self.packet_fault());
        }
        let [shortest, longest] = FAULT_TIME;
        let [least, most] = PAUSE_TIME;
        FaultStep {
            faults,
            slow_link: None,
            duration: self.random.between(shortest, longest),
            pause: self.random.between(least, most),
        }
    }

    /// A link with two to three times the load. It has no packet faults, which would keep QUIC from
    /// using its rate.
    fn slow_step(&mut self) -> FaultStep {
        let broker = self.broker();
        let absence = match self.random.below(4) {
            0 => None,
            1 => Some(InjectedFault::Isolate(broker)),
            2 => Some(InjectedFault::Stop(broker)),
            _ => Some(InjectedFault::Kill(vec![broker])),
        };
        let load = self.load.max(LOAD_MIN);
        let slow_link = SlowLink {
            broker,
            bytes_per_second: (load.saturating_mul(2)).saturating_add(self.random.below(load)),
        };
        let [shortest, longest] = absence.as_ref().map_or(FAULT_TIME, |_| ABSENCE_TIME);
        let [least, most] = PAUSE_TIME;
        FaultStep {
            faults: Vec::from_iter(absence),
            slow_link: Some(slow_link),
            duration: self.random.between(shortest, longest),
            pause: self.random.between(least, most),
        }
    }

    fn fault(&mut self) -> InjectedFault {
        // A single broker has no network to other brokers.
        let kinds = if self.brokers > 1 { 8 } else { 3 };
        match self.random.below(kinds) {
            0 => InjectedFault::Pause(self.minority()),
            1 => InjectedFault::Stop(self.broker()),
            2 | 3 if self.random.below(ALL_ONE_IN) == 0 => {
                InjectedFault::Kill((1..=self.brokers).collect())
            }
            2 | 3 => InjectedFault::Kill(self.minority()),
            4 => InjectedFault::Isolate(self.broker()),
            5 => InjectedFault::BlockInbound(self.broker()),
            6 => InjectedFault::BlockOutbound(self.broker()),
            _ => self.packet_fault(),
        }
    }

    fn broker(&mut self) -> u16 {
        let drawn = self.random.below(self.brokers.into());
        u16::try_from(drawn).map_or(1, |number| number + 1)
    }

    /// A random minority of the brokers, at least one.
    fn minority(&mut self) -> Vec<u16> {
        let most = u64::from(self.brokers.saturating_sub(1) / 2).max(1);
        let count = self.random.below(most) + 1;
        let mut drawn = Vec::new();
        for _ in 0..count {
            drawn.push(self.broker());
        }
        drawn.sort_unstable();
        drawn.dedup();
        drawn
    }

    fn packet_fault(&mut self) -> InjectedFault {
        let mut percent = |most| u8::try_from(self.random.below(most)).unwrap_or(0);
        InjectedFault::Network(PacketFaults {
            lost: percent(25) + 1,
            doubled: percent(10),
            late: percent(30),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn steps(seed: u64, brokers: u16) -> Vec<FaultStep> {
        let mut plan = FaultPlan::new(seed, brokers, 0);
        (0..500).map(|_| plan.step()).collect()
    }

    #[test]
    fn slow_link_has_room_and_follows_an_absence_of_its_broker() {
        for (load, least) in [(LOAD_MIN - 1, 2 * LOAD_MIN), (3_000_000, 6_000_000)] {
            let mut plan = FaultPlan::new(5, 3, load);
            let mut kinds = BTreeSet::new();
            for step in (0..500).map(|_| plan.step()) {
                let Some(link) = step.slow_link else { continue };
                assert!((least..least * 3 / 2).contains(&link.bytes_per_second));
                let name = format!("broker-{}", link.broker);
                assert!((step.faults.iter()).all(|fault| fault.to_string().contains(&name)));
                kinds.insert(step.faults.first().map(InjectedFault::kind));
            }
            let all = [None, Some("kill"), Some("partition"), Some("restart")];
            assert_eq!(kinds, all.into());
        }
    }

    #[test]
    fn same_seed_gives_the_same_plan() {
        assert_eq!(steps(1, 3), steps(1, 3));
        assert_ne!(steps(1, 3), steps(2, 3));
    }

    #[test]
    fn all_fault_kinds_occur_and_only_kills_hit_a_majority() {
        for brokers in [3, 5] {
            let all = steps(3, brokers);
            let faults: Vec<_> = all.iter().flat_map(|step| &step.faults).collect();
            let kinds: BTreeSet<_> = faults.iter().map(|fault| fault.kind()).collect();
            assert_eq!(kinds.len(), 5, "{kinds:?}");
            let whole: Vec<_> = (1..=brokers).collect();
            assert!(faults.contains(&&InjectedFault::Kill(whole)));
            for fault in faults {
                if let InjectedFault::Pause(some) = fault {
                    assert!(some.len() <= usize::from(brokers / 2) && !some.is_empty());
                    assert!(some.iter().all(|id| (1..=brokers).contains(id)));
                }
            }
        }
    }

    #[test]
    fn single_broker_has_no_network_faults() {
        assert!(steps(4, 1).iter().all(|step| step.slow_link.is_none()));
        let faults = steps(4, 1).into_iter().flat_map(|step| step.faults);
        assert!(
            faults
                .into_iter()
                .all(|fault| fault.kind() != "partition" && fault.kind() != "network")
        );
    }
}
