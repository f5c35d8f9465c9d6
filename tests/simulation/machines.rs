//! The simulated operator's requests to provision and clear machines, and reports of lost disks.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::{BrokerId, Client};
use quorate_broker::InitMode;

use crate::trace;
use crate::workload::PAUSE;

/// A request for work on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Start a broker on an empty disk.
    Install(BrokerId, InitMode),
    /// Do not count the broker as a member any more, because it is about to be removed.
    Release(BrokerId),
    /// Stop the broker; its machine becomes a spare one.
    Clear(BrokerId),
}

/// The queue between the operator's clients and the simulated world.
#[derive(Clone, Debug, Default)]
pub(crate) struct Machines(Arc<Mutex<Requests>>);

#[derive(Debug, Default)]
struct Requests {
    orders: VecDeque<Order>,
    lost: BTreeSet<BrokerId>,
}

impl Machines {
    /// Queues a request.
    pub(crate) fn request(&self, order: Order) {
        trace::log("machines", &format!("{order:?}"));
        self.0.lock().orders.push_back(order);
    }

    /// Removes the oldest request.
    pub(crate) fn next(&self) -> Option<Order> {
        self.0.lock().orders.pop_front()
    }

    /// Reports that a broker has lost its disk.
    pub(crate) fn report(&self, broker: BrokerId) {
        self.0.lock().lost.insert(broker);
    }

    /// Removes the report of a broker, because it was replaced or has left the cluster.
    pub(crate) fn forget(&self, broker: BrokerId) {
        self.0.lock().lost.remove(&broker);
    }

    fn lost(&self) -> Option<BrokerId> {
        self.0.lock().lost.first().copied()
    }

    /// Replaces every broker that has lost its disk. Runs until the client's process ends.
    pub(crate) async fn replace_lost_brokers(self, client: Client) {
        loop {
            tokio::time::sleep(PAUSE).await;
            let Some(broker) = self.lost() else { continue };
            match client.admin().replace_broker(broker).await {
                Ok(_) => {
                    self.forget(broker);
                    self.request(Order::Install(broker, InitMode::Replace));
                }
                Err(error) => trace::log("machines", &format!("replace {broker}: {error}")),
            }
        }
    }
}
