//! How often the other side of a QUIC connection acknowledges packets.

use std::time::Duration;

use quinn::AckFrequencyConfig;
use quinn::VarInt;

/// So many packets may wait for their acknowledgement.
const PACKETS: u32 = 9;
/// The last packets are acknowledged after this time.
const DELAY: Duration = Duration::from_millis(5);

/// Asks the other side for one acknowledgement per ten packets instead of two. Brokers send to each other on separate
/// connections, so an acknowledgement seldom travels with data. A lost packet is still reported at once.
pub fn acknowledgements() -> AckFrequencyConfig {
    let mut config = AckFrequencyConfig::default();
    config
        .ack_eliciting_threshold(VarInt::from_u32(PACKETS))
        .max_ack_delay(Some(DELAY));
    config
}
