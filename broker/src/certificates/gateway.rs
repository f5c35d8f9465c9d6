//! Checks the validity of the gateway's own certificate, and raises its alarms.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_protocol::quantity::counted;

use crate::alarms::{AlarmKind, OwnState};
use crate::metadata::certificate_warning_s;
use crate::transport::chain_validity;

/// Checks the text of `gateway.cert_file` at the Unix time `now`. Returns a warning if the
/// certificate, or an intermediate CA after it, expires soon.
///
/// # Errors
/// Callers refuse it now.
pub fn check_gateway_certificate(pem: &[u8], now: Duration) -> Result<Option<String>, String> {
    let chain = quorate_pem::certificates(pem).map_err(|error| {
        let reason = error.explained("FILE");
        format!("`gateway.cert_file` holds no usable certificate: {reason}")
    })?;
    check_validity(&chain_validity(&chain), now)
}

fn check_validity(
    validity: &RangeInclusive<Duration>,
    now: Duration,
) -> Result<Option<String>, String> {
    let subject = "the certificate in gateway.cert_file";
    if now < *validity.start() {
        return Err(format!("{subject} is not valid yet, so callers refuse it"));
    }
    let Some(left) = validity.end().checked_sub(now) else {
        return Err(format!("{subject} has expired, so callers refuse it"));
    };
    let lifetime = validity.end().saturating_sub(*validity.start());
    let hours = counted(left.as_secs() / 3_600 + 1, "hour");
    let is_soon = left.as_secs() <= certificate_warning_s(lifetime.as_secs());
    Ok(is_soon.then(|| format!("{subject} expires within {hours}")))
}

/// Raises or ends the alarms about the certificate in use, and about files that are refused.
pub(crate) fn report(own_state: &OwnState, in_use: &[u8], is_refused: bool, now: Duration) {
    let problem = check_gateway_certificate(in_use, now).unwrap_or_else(Some);
    let expiring = problem.map(|problem| {
        let text = format!("{problem}: replace it with a valid one");
        (AlarmKind::CertificateExpiring, text)
    });
    let refused = is_refused.then(|| {
        let text = "the changed gateway.cert_file or gateway.key_file cannot be used: see this broker's log";
        (AlarmKind::TlsReload, text.to_owned())
    });
    own_state.set_certificate_alarms_of_gateway(expiring.into_iter().chain(refused).collect());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_begins_seven_days_before_the_end() {
        let (day, second) = (Duration::from_secs(86_400), Duration::from_secs(1));
        let at = |now| check_validity(&(day..=day * 91), now);
        assert!(at(day - second).unwrap_err().contains("not valid yet"));
        assert_eq!(at(day), Ok(None));
        assert_eq!(at(day * 84 - second), Ok(None));
        assert!(at(day * 84).unwrap().unwrap().ends_with("169 hours"));
        assert!(at(day * 91).unwrap().unwrap().ends_with("within 1 hour"));
        assert!(at(day * 91 + second).unwrap_err().contains("has expired"));
    }
}
