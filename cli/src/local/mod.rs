//! A cluster on this machine: its files, its brokers as child processes, and the network between
//! them.

mod broker;
pub(crate) mod free_ports;
mod layout;
pub(crate) mod links;
pub(crate) mod ports;
pub(crate) mod relay;

pub(crate) use crate::local::broker::{BrokerProcess, signal};
#[cfg(feature = "tools")]
pub(crate) use crate::local::layout::ConfigKeys;
pub(crate) use crate::local::layout::{ADMIN, CLUSTER, Layout, name};
pub(crate) use crate::local::ports::ClusterOptions;

use rustix::process::Signal;

use crate::failure::Failure;

/// All brokers of a layout, not started.
pub(crate) fn brokers(layout: &Layout, overrides: &[(String, String)]) -> Vec<BrokerProcess> {
    let ids = layout.ports().ids();
    ids.map(|id| BrokerProcess::new(layout, id, overrides))
        .collect()
}

/// Starts all brokers at the same time, because none becomes ready without a majority, and waits
/// until they are ready.
pub(crate) async fn start(brokers: &mut [BrokerProcess]) -> Result<(), Failure> {
    for broker in brokers.iter_mut() {
        broker.launch()?;
    }
    for broker in brokers {
        broker.ready().await?;
    }
    Ok(())
}

/// Stops all brokers at the same time; they answer pending requests first.
pub(crate) async fn stop(brokers: &mut [BrokerProcess]) -> Result<(), Failure> {
    for pid in brokers.iter().filter_map(BrokerProcess::pid) {
        signal(pid, Signal::TERM);
    }
    let mut result = Ok(());
    for broker in brokers {
        let stopped = broker.stop().await;
        result = result.and(stopped);
    }
    result
}

/// Kills all brokers.
pub(crate) async fn kill(brokers: &mut [BrokerProcess]) -> Result<(), Failure> {
    for broker in brokers {
        broker.kill().await?;
    }
    Ok(())
}
