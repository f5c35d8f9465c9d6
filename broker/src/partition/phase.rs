//! Whether clients can reach the partitions of this broker.
//!
//! A broker that does not serve leads a partition only while no other replica can. Its replicas
//! refuse transfers and leave elections to the others, its reports keep other brokers from choosing
//! it, and its reconciler passes on what it has won nevertheless.
//!
//! The metadata group is exempt, because clients reach its leader through any broker.

/// The part of its run that a broker is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum BrokerPhase {
    /// It opens its replicas, and does not listen yet.
    Starting,
    #[default]
    Serving,
    Stopping,
}
