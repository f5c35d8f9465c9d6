//! What the parts of a broker tell the cluster about it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{Alarm, BrokerId, PeerFacts};

use crate::alarms::AlarmKind;

/// The alarms that this broker raises, and the facts from which every broker derives others.
#[derive(Debug, Default)]
pub(crate) struct OwnState {
    alarms: Mutex<BTreeMap<AlarmKind, String>>,
    /// The broker's own certificate may have alarms of the same kinds.
    of_gateway_certificate: Mutex<Vec<(AlarmKind, String)>>,
    about_others: Mutex<Vec<Alarm>>,
    unreported: Mutex<Vec<Alarm>>,
    facts: Mutex<PeerFacts>,
    waits_for_disk: AtomicBool,
}

impl OwnState {
    /// Raises an alarm with its cause and the next step, or ends it with `None`.
    pub(crate) fn set_alarm(&self, kind: AlarmKind, text: Option<String>) {
        let mut alarms = self.alarms.lock();
        match text {
            Some(text) => alarms.insert(kind, text),
            None => alarms.remove(&kind),
        };
    }

    /// Replaces the alarms about the gateway's own certificate.
    pub(crate) fn set_certificate_alarms_of_gateway(&self, alarms: Vec<(AlarmKind, String)>) {
        *self.of_gateway_certificate.lock() = alarms;
    }

    /// Replaces the alarms about other brokers.
    pub(crate) fn set_alarms_about_others(&self, alarms: Vec<Alarm>) {
        *self.about_others.lock() = alarms;
    }

    pub(crate) fn alarms_about_others(&self) -> Vec<Alarm> {
        self.about_others.lock().clone()
    }

    /// Replaces the alarms that are in this broker's status, but are not sent to other brokers.
    pub(crate) fn set_unreported_alarms(&self, alarms: Vec<Alarm>) {
        *self.unreported.lock() = alarms;
    }

    pub(crate) fn unreported_alarms(&self) -> Vec<Alarm> {
        self.unreported.lock().clone()
    }

    pub(crate) fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.alarms.lock().contains_key(&kind)
    }

    pub(crate) fn set_waits_for_disk(&self, waits: bool) {
        self.waits_for_disk.store(waits, Ordering::Relaxed);
    }

    /// Whether reads or writes make no progress, so that other brokers should lead.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.waits_for_disk.load(Ordering::Relaxed)
    }

    pub(crate) fn alarms(&self, own_id: BrokerId) -> Vec<Alarm> {
        let alarms = self.alarms.lock();
        let of_gateway = self.of_gateway_certificate.lock();
        let of_gateway = of_gateway.iter().map(|(kind, text)| (kind, text));
        alarms
            .iter()
            .chain(of_gateway)
            .map(|(kind, text)| kind.of_broker(own_id, text))
            .collect()
    }

    /// Sets the hash of the `[[identity]]` rules in use; 0 if there are none.
    pub(crate) fn set_identity_rules(&self, hash: u64) {
        self.facts.lock().identity_rules = hash;
    }

    /// Sets the time from the start of the certificate's validity to its end.
    pub(crate) fn set_certificate_lifetime(&self, lifetime: Duration) {
        self.facts.lock().certificate_lifetime_s = lifetime.as_secs();
    }

    pub(crate) fn facts(&self) -> PeerFacts {
        *self.facts.lock()
    }
}
