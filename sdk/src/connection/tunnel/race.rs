//! `client.transport = auto`: each connection tries UDP first, and soon the tunnel too.

use std::pin::pin;
use std::time::Duration;

use quorate_protocol::{ErrorClass, ErrorCode};
use tokio::time::timeout;

use crate::error::{Error, Result};

/// How long UDP is tried alone.
const HEAD_START: Duration = Duration::from_millis(300);

/// The first connection, or an error that names both failures. `is_configured`: the address for
/// UDP is from `client.servers`.
pub(in crate::connection) async fn udp_or_tunnel<T>(
    udp: impl Future<Output = Result<T>>,
    tunnel: impl Future<Output = Result<T>>,
    is_configured: bool,
) -> Result<T> {
    let (mut udp, mut tunnel) = (pin!(udp), pin!(tunnel));
    let direct = match timeout(HEAD_START, &mut udp).await {
        Ok(ended) => ended,
        Err(_) => tokio::select! {
            biased;
            ended = &mut udp => ended,
            ended = &mut tunnel => return match ended {
                Err(error) if error.code().class() != ErrorClass::Auth => {
                    udp.await.map_err(|direct| both(error, &direct))
                }
                // The cluster refuses this client, which does not depend on the way.
                ended => ended,
            },
        },
    };
    match direct {
        // The tunnel would lead to another cluster than the one that the user has named.
        Err(direct) if is_configured && direct.code() == ErrorCode::WRONG_CLUSTER => Err(direct),
        // Other refusals may come from a stranger: an address means something else outside the
        // cluster's network.
        Err(direct) if direct.code() != ErrorCode::REVOKED => {
            tunnel.await.map_err(|error| both(error, &direct))
        }
        ended => ended,
    }
}

/// The code and the help are those of the tunnel, because its user expects UDP to fail.
fn both(tunnel: Error, direct: &Error) -> Error {
    let help = tunnel.help().map(str::to_owned);
    let error = tunnel.and(&direct.clone().at("without the tunnel"));
    match help {
        Some(help) => error.with_help(help),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Milliseconds until a way ends, and its error.
    type Way = (u64, Option<ErrorCode>);

    /// The winner or the code of the error, and the milliseconds that it took.
    #[expect(clippy::disallowed_methods, reason = "the clock is paused")]
    async fn race(udp: Way, tunnel: Way) -> (Result<&'static str, ErrorCode>, u128) {
        let way = async |name: &'static str, (millis, code): Way| {
            sleep(Duration::from_millis(millis)).await;
            code.map_or(Ok(name), |code| Err(Error::new(code, name)))
        };
        let start = tokio::time::Instant::now();
        let ended = udp_or_tunnel(way("udp", udp), way("tunnel", tunnel), true).await;
        (
            ended.map_err(|error| error.code()),
            start.elapsed().as_millis(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn udp_has_a_head_start_and_either_way_may_fail() {
        let [lost, foreign, revoked] = [ErrorCode::CONNECT, ErrorCode::TLS, ErrorCode::REVOKED];
        for (udp, tunnel, expected) in [
            ((309, None), (10, None), (Ok("udp"), 309)),
            ((311, None), (10, None), (Ok("tunnel"), 310)),
            ((5, Some(foreign)), (10, None), (Ok("tunnel"), 15)),
            ((900, None), (10, Some(foreign)), (Ok("udp"), 900)),
            ((900, Some(lost)), (10, Some(foreign)), (Err(foreign), 900)),
            ((900, Some(lost)), (10, Some(revoked)), (Err(revoked), 310)),
            ((5, Some(revoked)), (10, None), (Err(revoked), 5)),
        ] {
            assert_eq!(race(udp, tunnel).await, expected, "{udp:?} {tunnel:?}");
        }
    }

    #[tokio::test]
    async fn tunnel_does_not_hide_a_server_of_another_cluster() {
        for is_configured in [true, false] {
            let udp = async { Err(Error::new(ErrorCode::WRONG_CLUSTER, "udp")) };
            let ended = udp_or_tunnel(udp, async { Ok(()) }, is_configured).await;
            assert_eq!(ended.is_err(), is_configured);
        }
    }
}
