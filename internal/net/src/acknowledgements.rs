//! The ACK frequency that one side of a QUIC connection requests from the other.

use std::time::Duration;

use quinn::{AckFrequencyConfig, VarInt};

/// Maximum number of packets that may go unacknowledged.
const PACKETS: u32 = 9;
/// Maximum ACK delay.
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
