//! Watches the validity of this broker's own certificate, the end of the CAs that it trusts, and
//! the use of those that are being replaced.
//!
//! Clients refuse a broker with an invalid certificate, even if its connections to other brokers
//! are still up. It therefore gives up its leaderships, as it does when its disk is full.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::quantity::counted;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::alarms::{AlarmKind, OwnState};
use crate::auth::OldCaClients;
use crate::clock::{CheckedClock, Clock};
use crate::metadata::{CertificateState, LocalStatus};
use crate::metrics::{Metrics, float};
use crate::transport::BrokerTls;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive checks that must agree on a change, so that a brief clock jump moves no leadership.
const CHECKS_TO_CHANGE: u32 = 3;
/// Bytes of principals in an alarm, whose whole text has at most 512.
const NAMES_BYTES_MAX: usize = 320;

/// The task that checks the certificate.
pub(crate) struct CertificateWatch {
    clock: Arc<CheckedClock>,
    tls: Arc<BrokerTls>,
    metrics: Arc<Metrics>,
    check: ValidityCheck,
    local_status: Arc<watch::Sender<LocalStatus>>,
    own_state: Arc<OwnState>,
}

impl CertificateWatch {
    pub(crate) fn new(
        tls: Arc<BrokerTls>,
        clock: Arc<CheckedClock>,
        local_status: Arc<watch::Sender<LocalStatus>>,
        own_state: Arc<OwnState>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let watch = Self {
            clock,
            check: ValidityCheck::new(tls.validity()),
            tls,
            metrics,
            local_status,
            own_state,
        };
        watch.publish_expiry();
        watch.check_authorities();
        watch
    }

    fn publish_expiry(&self) {
        let (from, to) = self.check.validity.clone().into_inner();
        self.own_state
            .set_certificate_lifetime(to.saturating_sub(from));
        let until = self.check.validity.end().as_secs();
        self.local_status
            .send_modify(|status| status.cert_not_after_s = until);
        let expiries = &self.metrics.tls_not_after_seconds;
        expiries.of("role", "broker").set(float(until));
        let from = self.check.validity.start().as_secs();
        let starts = &self.metrics.tls_not_before_seconds;
        starts.of("role", "broker").set(float(from));
    }

    /// Publishes when the CAs end, and raises or ends their alarms.
    fn check_authorities(&self) {
        let now = Duration::from_micros(self.clock.now_micros());
        let (set, metrics) = (self.tls.current(), &self.metrics);
        let usage = self.tls.ca_usage();
        let mut warnings = Vec::new();
        for (ca, validity) in ["peer", "client"].into_iter().zip(&set.first_ending_cas) {
            let Some(validity) = validity else {
                continue;
            };
            let [from, until] =
                [validity.start(), validity.end()].map(|time| float(time.as_secs()));
            metrics.tls_ca_not_before_seconds.of("ca", ca).set(from);
            metrics.tls_ca_not_after_seconds.of("ca", ca).set(until);
            let end = announced_end(validity, usage.longest_lifetime(), now);
            warnings.extend(end.map(|end| format!("a CA in tls.{ca}_ca_file {end}")));
        }
        let text = (!warnings.is_empty()).then(|| {
            let found = warnings.join(", and ");
            format!(
                "{found}: replace the CAs as the manual describes, and then remove the old ones"
            )
        });
        self.own_state.set_alarm(AlarmKind::CaExpiring, text);

        usage.expire(now);
        let is_own_old = usage.old_issuer(&set.own_chain).is_some();
        let text = old_ca_text(is_own_old, &usage.old_ca_clients());
        self.own_state.set_alarm(AlarmKind::OldCaInUse, text);
    }

    /// Repeats the check until the broker stops.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            // The certificate may have been renewed.
            let validity = self.tls.validity();
            if validity != self.check.validity {
                self.check.validity = validity;
                self.publish_expiry();
            }
            self.check_authorities();
            let records = self.clock.now_micros();
            let machine = records.saturating_add_signed(self.clock.machine_ahead_micros());
            let times = [records, machine].map(Duration::from_micros);
            if let Some(state) = self.check.update(times) {
                self.local_status
                    .send_modify(|status| status.certificate = state);
                log_change(state);
            }
            let pause = tokio::time::sleep(INTERVAL);
            if stop.run_until_cancelled(pause).await.is_none() {
                return;
            }
        }
    }
}

/// Names the holders that the removal of the old CAs would lock out, if there are any.
fn old_ca_text(is_own_old: bool, clients: &OldCaClients) -> Option<String> {
    let mut bytes = 0;
    let fitting = clients.principals.iter().take_while(|principal| {
        bytes += principal.len() + ", ".len();
        bytes <= NAMES_BYTES_MAX
    });
    let mut holders: Vec<_> = fitting.map(ToString::to_string).collect();
    let more = clients.principals.len() - holders.len();
    if is_own_old {
        holders.insert(0, "this broker".to_owned());
    }
    if more > 0 {
        holders.push(format!("{more} more that its log names"));
    }
    if clients.is_incomplete {
        holders.push("clients beyond the limit of the list".to_owned());
    }
    (!holders.is_empty()).then(|| {
        let holders = holders.join(", ");
        format!("keep the old CAs until these have certificates of the new ones: {holders}")
    })
}

/// When a CA ends, if that is soon enough for the alarm. `longest` is the longest lifetime of a
/// certificate.
fn announced_end(
    validity: &RangeInclusive<Duration>,
    longest: Duration,
    now: Duration,
) -> Option<String> {
    let Some(left) = validity.end().checked_sub(now) else {
        return Some("has expired".to_owned());
    };
    let lifetime = validity.end().saturating_sub(*validity.start());
    let days = left.as_secs().div_ceil(86_400);
    // A replacement waits for two renewals. The limit keeps a new CA from raising the alarm.
    let replacement = longest.saturating_mul(2).min(lifetime / 2);
    (left <= quorate_certs::ca_warning(lifetime).max(replacement))
        .then(|| format!("expires within {}", counted(days, "day")))
}

fn log_change(state: CertificateState) {
    match state {
        CertificateState::Valid => tracing::info!("the certificate of this broker is valid again"),
        CertificateState::Expired => tracing::error!(
            "the certificate of this broker has expired: clients refuse this broker, and others take over its \
             leaderships. Replace the files in [tls] by new ones of `quorate cert issue broker`"
        ),
        CertificateState::NotYetValid => tracing::error!(
            "the certificate of this broker is not valid yet: clients refuse this broker, and others take over \
             its leaderships. Check the clock of this machine"
        ),
    }
}

/// Decides whether the certificate counts as valid.
struct ValidityCheck {
    validity: RangeInclusive<Duration>,
    state: CertificateState,
    /// Consecutive checks whose result differs from `state`.
    contrary: u32,
}

impl ValidityCheck {
    const fn new(validity: RangeInclusive<Duration>) -> Self {
        Self {
            validity,
            state: CertificateState::Valid,
            contrary: 0,
        }
    }

    /// Returns the new state if it has changed. `times`: the cluster time, by which peers verify
    /// this broker, and the machine's time, by which it verifies them. The certificate must be
    /// valid at both.
    fn update(&mut self, times: [Duration; 2]) -> Option<CertificateState> {
        let [earliest, latest] = [times.iter().min()?, times.iter().max()?];
        let now = if latest > self.validity.end() {
            CertificateState::Expired
        } else if earliest < self.validity.start() {
            CertificateState::NotYetValid
        } else {
            CertificateState::Valid
        };
        if now == self.state {
            self.contrary = 0;
            return None;
        }
        self.contrary += 1;
        if self.contrary < CHECKS_TO_CHANGE {
            return None;
        }
        self.state = now;
        self.contrary = 0;
        Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state changes that a series of checks at these cluster and machine times causes.
    fn changes(times: &[[u64; 2]]) -> Vec<(usize, CertificateState)> {
        let mut check = ValidityCheck::new(Duration::from_secs(100)..=Duration::from_secs(200));
        let checks = times.iter().enumerate();
        let changes = checks.filter_map(|(number, times)| {
            let state = check.update(times.map(Duration::from_secs))?;
            Some((number, state))
        });
        changes.collect()
    }

    #[test]
    fn certificate_is_invalid_after_and_before_its_time() {
        let [valid, after, before] = [[200; 2], [201; 2], [99; 2]];
        let times = [valid, after, after, after, after, before, before, before];
        let expired = (3, CertificateState::Expired);
        assert_eq!(
            changes(&times),
            [expired, (7, CertificateState::NotYetValid)]
        );
        let renewed = [after, after, after, valid, valid, valid];
        assert_eq!(changes(&renewed)[1], (5, CertificateState::Valid));
    }

    #[test]
    fn certificate_is_invalid_when_only_the_machine_says_so() {
        let ahead = (2, CertificateState::Expired);
        assert_eq!(changes(&[[150, 900]; 3]), [ahead]);
        assert_eq!(
            changes(&[[150, 0]; 3]),
            [(2, CertificateState::NotYetValid)]
        );
    }

    #[test]
    fn clock_that_jumps_for_a_moment_changes_nothing() {
        let [right, jumped] = [[150; 2], [150, 900]];
        assert_eq!(changes(&[jumped, jumped, right, jumped, jumped, right]), []);
    }

    #[test]
    fn end_of_a_ca_is_announced_from_183_days_before() {
        let (end, second) = (quorate_certs::CA_LIFETIME, Duration::from_secs(1));
        let at = |now| announced_end(&(Duration::ZERO..=end), second * 30 * 86_400, now);
        let first = end - second * 183 * 86_400;
        assert_eq!(at(first - second), None);
        assert_eq!(at(first).unwrap(), "expires within 183 days");
        assert_eq!(at(end + second).unwrap(), "has expired");
    }

    #[test]
    fn end_of_a_ca_is_announced_two_long_lifetimes_before() {
        let end = quorate_certs::CA_LIFETIME;
        let year = end / 5;
        for (longest, first) in [(year, 3 * year), (4 * year, end / 2)] {
            let at = |now| announced_end(&(Duration::ZERO..=end), longest, now);
            assert_eq!(at(first - Duration::from_secs(1)), None);
            assert!(at(first).is_some());
        }
    }

    #[test]
    fn alarm_counts_the_principals_that_do_not_fit() {
        assert_eq!(old_ca_text(false, &OldCaClients::default()), None);
        let clients = OldCaClients {
            principals: (0..21)
                .map(|number| format!("client/{number:07}").into())
                .collect(),
            is_incomplete: true,
        };
        let text = old_ca_text(true, &clients).unwrap();
        assert!(text.contains("client/0000019, 1 more"), "{text}");
        let alarm = AlarmKind::OldCaInUse.of_broker(quorate_protocol::BrokerId::new(9_999), &text);
        assert!(alarm.text.as_str().ends_with(&text));
    }
}
