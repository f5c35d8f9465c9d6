//! Pins a client to one cluster by its id: certificates prove only the name, which a recreated
//! cluster has too.

use std::sync::OnceLock;

use quorate_protocol::{ClusterId, ClusterIdentity, ErrorCode, FEATURE_CLUSTER_ID, HelloAck, Kind};

use crate::config::ClientOptions;
use crate::connection::frames::FrameReceiver;
use crate::error::{Error, Result};

/// The id of a client's cluster: that of its options or its context, otherwise that of the first
/// broker that has one.
#[derive(Debug)]
pub(super) struct ClusterPin {
    id: OnceLock<ClusterId>,
    /// How to use a cluster with another id.
    remedy: &'static str,
}

impl ClusterPin {
    pub(super) fn new(options: &ClientOptions) -> Self {
        let named = options.named_cluster.as_ref().ok().copied().flatten();
        let id = options.cluster_id.or(named).or(options.known_cluster_id);
        let remedy = match id {
            Some(_) => {
                "run `quorate ctx forget`; without a context, correct client.cluster_id, or the id in cluster.toml beside the certificate"
            }
            None => "restart this program",
        };
        let id = id.map_or_else(OnceLock::new, OnceLock::from);
        Self { id, remedy }
    }

    pub(super) fn get(&self) -> Option<ClusterId> {
        self.id.get().copied()
    }

    /// Receives the id that follows the `HelloAck`, and compares it.
    pub(super) async fn check(
        &self,
        server: &str,
        ack: &HelloAck,
        receiver: &mut FrameReceiver,
    ) -> Result<()> {
        if ack.features & FEATURE_CLUSTER_ID == 0 {
            return self.compare(server, ack.cluster.as_str(), None);
        }
        match receiver.next().await? {
            Some(frame) if frame.header.kind == Kind::CLUSTER_IDENTITY => {
                let ClusterIdentity { id } = frame.decode()?;
                self.compare(server, ack.cluster.as_str(), Some(id))
            }
            _ => {
                let message = format!("{server} did not send the id of its cluster");
                Err(Error::new(ErrorCode::PROTOCOL_VIOLATION, message))
            }
        }
    }

    fn compare(&self, server: &str, name: &str, found: Option<ClusterId>) -> Result<()> {
        let expected = found.map(|found| self.id.get_or_init(|| found));
        let Some(expected) = expected
            .or_else(|| self.id.get())
            .filter(|id| Some(**id) != found)
        else {
            return Ok(());
        };
        let (code, has) = match found {
            Some(found) => (ErrorCode::WRONG_CLUSTER, format!("the id {found}")),
            // A broker without an id may still belong to the right cluster, so it is tried again.
            None => (ErrorCode::CONNECT, "no id".to_owned()),
        };
        let message = format!(
            "{server} belongs to a cluster `{name}` with {has}, but this client's cluster has the id {expected}"
        );
        Err(Error::new(code, message).with_help(format!(
            "that broker may have started a second cluster after it lost its data: stop it, and replace it with `quorate \
             cluster replace`; if the cluster was created again on purpose, {}",
            self.remedy
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(pin: &ClusterPin, found: Option<u128>) -> Option<ErrorCode> {
        let compared = pin.compare("b:4747", "prod", found.map(ClusterId::new));
        compared.err().map(|error| error.code())
    }

    #[test]
    fn first_id_is_kept_and_others_are_refused() {
        let pin = ClusterPin::new(&ClientOptions::default());
        assert_eq!(
            [code(&pin, None), code(&pin, Some(7)), code(&pin, Some(7))],
            [None; 3]
        );
        assert_eq!(code(&pin, Some(8)), Some(ErrorCode::WRONG_CLUSTER));
        assert_eq!(code(&pin, None), Some(ErrorCode::CONNECT));
        assert_eq!(pin.get(), Some(ClusterId::new(7)));
    }

    #[test]
    fn option_overrides_the_id_of_the_context() {
        let pin = ClusterPin::new(&ClientOptions {
            cluster_id: Some(ClusterId::new(1)),
            known_cluster_id: Some(ClusterId::new(2)),
            ..ClientOptions::default()
        });
        assert_eq!(code(&pin, Some(2)), Some(ErrorCode::WRONG_CLUSTER));
        assert_eq!(code(&pin, Some(1)), None);
    }
}
