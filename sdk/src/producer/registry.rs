//! The producers of a client, so that closing the client closes them.

use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::core::Core;
use crate::producer::kept::KeptProducers;
use crate::producer::lanes::LaneRegistry;
use crate::producer::shared::Shared;
use crate::producer::unaccepted::Unaccepted;
use crate::record::level::AckLevel;
use crate::runtime::exit::UnconfirmedWork;
use crate::runtime::weak_list::WeakList;

/// The client that a producer belongs to.
pub(crate) trait ProducerOwner: Debug + Send + Sync {
    fn core(&self) -> &Arc<Core>;
    fn producers(&self) -> &Mutex<ProducerRegistry>;
}

/// A topic, and the level that was asked for.
pub(super) type KeptKey = (String, Option<AckLevel>);

#[derive(Debug, Default)]
pub(crate) struct ProducerRegistry {
    /// The producers behind `Client::publish`.
    kept: KeptProducers<KeptKey, Arc<Shared>>,
    /// Every producer of the client.
    all: WeakList<Shared>,
    pub(super) lanes: Arc<LaneRegistry>,
    pub(super) unaccepted: Unaccepted,
}

impl ProducerRegistry {
    pub(super) fn add(&mut self, producer: &Arc<Shared>) {
        self.all.add(producer);
    }

    /// Waits until each call of `publish` has failed or its message is accepted.
    pub(crate) fn acceptance(&self) -> impl Future<Output = ()> + Send + use<> {
        let unaccepted = self.unaccepted.clone();
        async move { unaccepted.wait().await }
    }

    /// The calls of `publish` whose message no producer has accepted.
    pub(crate) fn unaccepted_calls(&self) -> u64 {
        self.unaccepted.abandoned()
    }

    pub(crate) fn failures(&self) -> &Arc<impl UnconfirmedWork + use<>> {
        &self.lanes.failures
    }

    pub(super) fn live(&self) -> Vec<Arc<Shared>> {
        self.all.live()
    }

    /// Every live producer. Those behind `Client::publish` are no longer kept.
    pub(super) fn release(&mut self) -> Vec<Arc<Shared>> {
        let live = self.live();
        self.kept.clear();
        live
    }

    /// The producer kept for `publish`, unless it has ended.
    pub(super) fn kept(&mut self, key: &KeptKey) -> Option<Arc<Shared>> {
        let kept = self.kept.get(key);
        kept.filter(|kept| !kept.has_ended()).cloned()
    }

    pub(super) fn keep(&mut self, key: KeptKey, producer: &Arc<Shared>) {
        let partitions = producer.chooser().partitions();
        self.kept.insert(key, Arc::clone(producer), partitions);
    }

    /// Stops keeping a producer for `publish`.
    pub(super) fn forget(&mut self, producer: &Arc<Shared>) {
        self.kept.retain(|kept| !Arc::ptr_eq(kept, producer));
    }
}
