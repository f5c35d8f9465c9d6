//! Converts a connection's close reason into an error that says what to do.
//!
//! In TLS 1.3, a client's handshake succeeds before the broker checks the client's certificate. A
//! refusal therefore arrives as the close reason of the connection; errors of its streams do not
//! contain it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quinn::ConnectionError;
use quinn_proto::TransportErrorCode;
use quorate_net::{Cause, Unreached, chain_cause};
use quorate_protocol::{BrokerId, ErrorCode, Outcome};

use crate::connection::validity::{Explanation, explain_rejection};
use crate::error::Error;

const ALERT_BAD_CERTIFICATE: u64 = 42;
const ALERT_UNSUPPORTED_CERTIFICATE: u64 = 43;
const ALERT_CERTIFICATE_REVOKED: u64 = 44;
const ALERT_CERTIFICATE_EXPIRED: u64 = 45;
const ALERT_CERTIFICATE_UNKNOWN: u64 = 46;
const ALERT_UNKNOWN_CA: u64 = 48;
const ALERT_ACCESS_DENIED: u64 = 49;
const ALERT_CERTIFICATE_REQUIRED: u64 = 116;
const ALERT_NO_APPLICATION_PROTOCOL: u64 = 120;

/// QUIC transmits a TLS alert as the start of this range plus the number of the alert.
const CRYPTO_ERRORS: std::ops::Range<u64> = 0x100..0x200;

/// The help for a connection that was not complete in time.
pub(super) const BUSY_LINK_HELP: &str =
    "if the link is busy, try again, use fewer clients, or raise client.connect_timeout_ms";

/// The other end of a connection, which the connection's streams share.
#[derive(Debug)]
pub(super) struct Remote {
    /// `host:port` as dialled.
    pub(super) address: Arc<str>,
    /// Why this client has given the connection up. QUIC tells the streams only that it has.
    pub(super) failure: OnceLock<Error>,
}

impl Remote {
    pub(super) fn new(address: &str) -> Self {
        Self {
            address: Arc::from(address),
            failure: OnceLock::new(),
        }
    }

    /// The error for the end of the connection.
    pub(super) fn end_error(&self, reason: &ConnectionError) -> Error {
        match (reason, self.failure.get()) {
            (ConnectionError::LocallyClosed, Some(failure)) => failure.clone(),
            _ => connection_error(&self.address, reason),
        }
    }
}

/// The error for the end of a connection with `address`.
pub(super) fn connection_error(address: &str, reason: &ConnectionError) -> Error {
    match reason {
        ConnectionError::ConnectionClosed(close) => {
            by_broker(address, u64::from(close.error_code), &close.reason)
        }
        ConnectionError::ApplicationClosed(close) => {
            let code = u16::try_from(close.error_code.into_inner()).unwrap_or(u16::MAX);
            closed_with(address, ErrorCode::new(code), &close.reason)
        }
        ConnectionError::TransportError(error) => by_us(address, error),
        ConnectionError::TimedOut => no_answer(address, "nothing was received for 30 s"),
        ConnectionError::LocallyClosed => lost(address, "this client closed it"),
        ConnectionError::VersionMismatch => {
            let message = format!("{address} uses another version of QUIC");
            Error::new(ErrorCode::UNSUPPORTED_VERSION, message)
        }
        ConnectionError::Reset => lost(address, "the broker restarted or forgot the connection"),
        ConnectionError::CidsExhausted => lost(address, "no connection ids are left"),
    }
}

/// The error for a broker that does not answer. Usually UDP is blocked.
pub(super) fn no_answer(address: &str, what: &str) -> Error {
    let port = address.rsplit(':').next().unwrap_or(address);
    Error::new(ErrorCode::CONNECT, format!("{address}: {what}")).with_help(format!(
        "check that a broker listens on UDP port {port} of that host and that no firewall blocks \
         UDP; where only TCP is possible, set client.tunnel to the address of a gateway"
    ))
}

/// The error for a server whose packets have arrived, but then none for `limit`, or too few.
pub(super) fn slow_handshake(server: &str, limit: Duration) -> Error {
    let message = format!(
        "{server} has answered, but the handshake took more than {limit:?}: the link or the \
         broker may be busy"
    );
    Error::new(ErrorCode::CONNECT, message).with_help(BUSY_LINK_HELP)
}

/// The error for a name without an address.
pub(super) fn unresolved(server: &str, why: &str) -> Error {
    let message = format!("cannot resolve {server}: {why}");
    Error::new(ErrorCode::CONNECT, message).with_help(
        "check the name, and the DNS servers of this machine: it must be able to resolve the names \
         in client.servers, and those that brokers name in listeners.advertise_client",
    )
}

/// The error for a server of which no address has answered within `limit`.
pub(super) fn unreached(server: &str, limit: Duration, why: &Unreached) -> Error {
    // A name often has addresses of a family that this machine lacks. Those say the least.
    let causes = why.addresses.iter().map(|(_, cause)| cause);
    let is_local = |cause: &&Cause| matches!(cause, Cause::NoRoute | Cause::Socket(_));
    let Some(cause) = causes.min_by_key(is_local) else {
        return unresolved(server, &why.to_string());
    };
    let what = match cause {
        Cause::Silence if server.parse::<std::net::SocketAddr>().is_ok() => {
            format!("no answer over UDP within {limit:?}")
        }
        Cause::Silence => format!("no answer over UDP within {limit:?}: {why}"),
        _ => format!("no answer: {why}"),
    };
    let error = no_answer(server, &what);
    match cause {
        // A full queue can drop every packet of a handshake.
        Cause::Silence => {
            let help = format!("{}; {BUSY_LINK_HELP}", error.help().unwrap_or_default());
            error.with_help(help)
        }
        Cause::ClosedPort | Cause::Rejected => error,
        Cause::NoRoute => {
            error.with_help("check the address, and the network or VPN of this machine")
        }
        Cause::LocalFirewall => {
            error.with_help("allow outgoing UDP to that port on this machine, or set client.tunnel")
        }
        Cause::SmallMtu => error.with_help(
            "QUIC needs an MTU of 1,228 bytes; raise that of the link or VPN, or set client.tunnel",
        ),
        Cause::Socket(_) => {
            error.with_help("check this machine's network, and its limit of open files")
        }
    }
}

/// Adds that the address is the cluster's choice: the user may never have seen it.
pub(super) fn advertised(error: Error) -> Error {
    let help = format!(
        "{}; the broker advertises this address in listeners.advertise_client, and every client \
         must be able to reach it",
        error.help().unwrap_or_default()
    );
    error.with_help(help)
}

/// The error for an advertised address at which another broker answers.
pub(super) fn wrong_broker(server: &str, found: BrokerId) -> Error {
    let message = format!("broker {found} answers at {server} instead");
    Error::new(ErrorCode::CONNECT, message).with_help(
        "each broker needs an address of its own in listeners.advertise_client, which leads to no \
         other broker; check forwarded ports, load balancers and DNS",
    )
}

fn lost(address: &str, why: &str) -> Error {
    Error::new(
        ErrorCode::CONNECT,
        format!("the connection with {address} was lost: {why}"),
    )
}

/// A text from the network, without control characters.
pub(super) fn printable(text: &[u8]) -> String {
    String::from_utf8_lossy(text).replace(char::is_control, "")
}

/// The error for a TLS alert that has arrived outside QUIC.
pub(super) fn refused_by_alert(address: &str, alert: u8) -> Error {
    by_broker(address, CRYPTO_ERRORS.start + u64::from(alert), b"")
}

/// The broker closed the connection with an error code of Quorate.
fn closed_with(address: &str, code: ErrorCode, reason: &[u8]) -> Error {
    let reason: String = printable(reason).chars().take(256).collect();
    if code == ErrorCode::OK {
        return lost(address, "the broker closed it");
    }
    let why = if reason.is_empty() {
        code.name()
    } else {
        &reason
    };
    Error::new(code, format!("{address} closed the connection: {why}"))
        .with_outcome(Outcome::Unknown)
}

/// The broker closed the connection with an error code of QUIC or TLS.
fn by_broker(address: &str, code: u64, reason: &[u8]) -> Error {
    if !CRYPTO_ERRORS.contains(&code) {
        let busy = code == u64::from(TransportErrorCode::CONNECTION_REFUSED);
        let why = String::from_utf8_lossy(reason);
        return if busy {
            Error::new(
                ErrorCode::TOO_MANY_CONNECTIONS,
                format!("{address} accepts no connections now: it is shutting down, is busy, or limits the handshakes of this address"),
            )
            .with_help("try again, and name several brokers in client.servers; if the broker's log names this address, raise limits.handshakes_per_second_max")
        } else if code == u64::from(TransportErrorCode::APPLICATION_ERROR) {
            // QUIC hides the reason of a close during the handshake.
            lost(address, "the broker ended the handshake").with_help(
                "a broker does that when it stops, or after 5 s of silence; if the link is busy, \
                 try again or use fewer clients",
            )
        } else {
            lost(address, &format!("transport error {code:#x} {why}"))
        };
    }
    if let Some((cause, help)) = chain_cause(&String::from_utf8_lossy(reason)) {
        let cause = format!("this client's certificate is not acceptable: {cause}");
        return refused_connection(address, ErrorCode::IDENTITY_REJECTED, &cause).with_help(help);
    }
    let (code, cause, help) = match code - CRYPTO_ERRORS.start {
        ALERT_CERTIFICATE_EXPIRED => (
            ErrorCode::CERTIFICATE_EXPIRED,
            "this client's certificate has expired or is not valid yet",
            "`quorate doctor` names the command that renews it",
        ),
        ALERT_CERTIFICATE_REVOKED => (
            ErrorCode::REVOKED,
            "this client's certificate was revoked by a list of its CA",
            "get a new certificate from that CA",
        ),
        ALERT_UNKNOWN_CA => (
            ErrorCode::IDENTITY_REJECTED,
            "this client's certificate comes from a CA the broker does not know, or an intermediate CA is missing",
            "append the intermediate CAs to client.cert_file, if there are any; or use a certificate of this cluster's client \
             CA: quorate cert issue client NAME --ca DIR",
        ),
        ALERT_UNSUPPORTED_CERTIFICATE => (
            ErrorCode::IDENTITY_REJECTED,
            "this client's certificate, or an intermediate CA of it, lacks the extended key usage clientAuth",
            "get a certificate for clients from the CA",
        ),
        ALERT_CERTIFICATE_REQUIRED => (
            ErrorCode::IDENTITY_REJECTED,
            "this client sent no certificate",
            "set client.cert_file and client.key_file",
        ),
        ALERT_BAD_CERTIFICATE | ALERT_CERTIFICATE_UNKNOWN | ALERT_ACCESS_DENIED => (
            ErrorCode::IDENTITY_REJECTED,
            "this client's certificate is not acceptable",
            "`quorate doctor` verifies its chain, and the broker's log has the reason",
        ),
        ALERT_NO_APPLICATION_PROTOCOL => (
            ErrorCode::UNSUPPORTED_VERSION,
            "the service at this address does not speak quorate/1",
            "check the address and port: clients connect to the client listener, default 4747",
        ),
        _ => (
            ErrorCode::IDENTITY_REJECTED,
            "the TLS handshake was refused",
            "check the identity files of both sides: quorate doctor",
        ),
    };
    refused_connection(address, code, cause).with_help(help)
}

/// The error for a broker that refuses this client during the handshake.
pub(super) fn refused_connection(address: &str, code: ErrorCode, cause: &str) -> Error {
    Error::new(code, format!("{address} refused the connection: {cause}"))
}

/// This client ended the connection because of an error, usually in the certificate of the broker.
fn by_us(address: &str, error: &quinn_proto::TransportError) -> Error {
    if CRYPTO_ERRORS.contains(&u64::from(error.code)) {
        return unaccepted_certificate(address, &error.reason);
    }
    lost(address, &error.to_string())
}

/// The error for a certificate that this client refuses with this message of the TLS library.
pub(super) fn unaccepted_certificate(address: &str, reason: &str) -> Error {
    let (why, help) = unaccepted(reason);
    let message = format!("the certificate of {address} was not accepted: {why}");
    Error::new(ErrorCode::TLS, message).with_help(help)
}

/// Explains the most frequent messages of the TLS library.
fn unaccepted(reason: &str) -> Explanation {
    let reason = reason.strip_prefix("unexpected error: ").unwrap_or(reason);
    let about_certificate = reason.strip_prefix("invalid peer certificate: ");
    if let Some(explained) = about_certificate.and_then(explain_rejection) {
        return explained;
    }
    if let Some((cause, help)) = about_certificate.and_then(chain_cause) {
        return (cause.to_owned(), help);
    }
    if reason.contains("it belongs to cluster `") {
        let help = "use a certificate of the brokers' cluster; or, if their [[identity]] rules accept this SPIFFE trust domain, set \
                    client.cluster to the name of their cluster";
        return (reason.to_owned(), help);
    }
    let why = match about_certificate {
        Some("UnknownIssuer") => {
            "it was issued by a CA that is not in client.ca_file, or an intermediate CA is missing"
        }
        Some("BadSignature") => "no CA in client.ca_file has signed it",
        Some(other) => other,
        None => reason,
    };
    (
        why.to_owned(),
        "client.ca_file must hold the cluster's peer CA and the address must be one the certificate names",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alert(alert: u8) -> Error {
        by_broker("b:4747", u64::from(TransportErrorCode::crypto(alert)), b"")
    }

    #[test]
    fn tls_alert_becomes_a_final_error_with_help() {
        let expected = [
            (45, ErrorCode::CERTIFICATE_EXPIRED),
            (44, ErrorCode::REVOKED),
            (48, ErrorCode::IDENTITY_REJECTED),
            (42, ErrorCode::IDENTITY_REJECTED),
            (43, ErrorCode::IDENTITY_REJECTED),
            (116, ErrorCode::IDENTITY_REJECTED),
            (120, ErrorCode::UNSUPPORTED_VERSION),
        ];
        for (number, code) in expected {
            let error = alert(number);
            assert_eq!(error.code(), code, "alert {number}");
            assert!(!error.is_retryable(), "alert {number}");
            assert!(error.help().is_some(), "alert {number}");
        }
    }

    #[test]
    fn error_explains_the_message_of_the_tls_library() {
        let (unknown, _) = unaccepted("invalid peer certificate: UnknownIssuer");
        assert!(unknown.contains("client.ca_file"), "{unknown}");
        assert_eq!(unaccepted("unexpected error: it is late").0, "it is late");
        let early =
            "invalid peer certificate: certificate not valid yet: .. (7200 seconds in future)";
        let (early, help) = unaccepted(early);
        assert!(
            early.contains("not valid yet") && help.contains("clock"),
            "{early}"
        );
    }

    #[test]
    fn error_names_port_and_udp_when_broker_does_not_answer() {
        let error = connection_error("b:4747", &ConnectionError::TimedOut);
        assert_eq!(error.code(), ErrorCode::CONNECT);
        let help = error.help().unwrap();
        assert!(help.contains("4747") && help.contains("UDP"), "{help}");
        assert!(help.contains("client.tunnel"), "{help}");
    }

    #[test]
    fn error_and_help_name_the_cause_of_silence() {
        let error = |causes: &[Cause]| {
            let address = |cause: &Cause| ("192.0.2.1:4747".parse().unwrap(), cause.clone());
            let why = Unreached {
                addresses: causes.iter().map(address).collect(),
                lookup_failure: causes.is_empty().then(|| "try again".to_owned()),
            };
            unreached("b:4747", Duration::from_secs(5), &why)
        };
        for (causes, message, help) in [
            (&[][..], "cannot resolve b:4747: try again", "DNS"),
            (
                &[Cause::Silence],
                "no answer over UDP within 5s",
                "UDP port 4747",
            ),
            (&[Cause::Silence], "no answer", "client.connect_timeout_ms"),
            (&[Cause::NoRoute], "no route to 192.0.2.1", "VPN"),
            (
                &[Cause::NoRoute, Cause::Silence],
                "no route",
                "UDP port 4747",
            ),
            (
                &[Cause::LocalFirewall],
                "firewall on this machine",
                "outgoing",
            ),
            (&[Cause::ClosedPort], "nothing listens", "UDP port 4747"),
            (&[Cause::Rejected], "ICMP", "firewall"),
            (&[Cause::SmallMtu], "MTU", "1,228"),
        ] {
            let error = error(causes);
            assert!(error.to_string().contains(message), "{error}");
            assert!(error.help().unwrap().contains(help), "{error:?}");
        }
    }

    #[test]
    fn handshake_that_the_broker_ends_names_a_busy_link() {
        let error = by_broker("b:4747", TransportErrorCode::APPLICATION_ERROR.into(), b"");
        assert_eq!(error.code(), ErrorCode::CONNECT);
        assert!(error.help().unwrap().contains("link is busy"), "{error:?}");
    }

    #[test]
    fn close_code_is_kept_and_its_text_is_sanitized() {
        let error = closed_with("b:4747", ErrorCode::DRAINING, b"going\x1b[31m down");
        assert_eq!(error.code(), ErrorCode::DRAINING);
        assert!(!error.to_string().contains('\u{1b}'));
    }
}
