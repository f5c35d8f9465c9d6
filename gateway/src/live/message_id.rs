//! Generates ids for messages that were published without one.

use std::time::Duration;

use quorate::MessageId;

const VERSION_7: u128 = 0x7000 << 64;
const VERSION_MASK: u128 = 0xf000 << 64;
const VARIANT: u128 = 0x8000 << 48;
const VARIANT_MASK: u128 = 0xc000 << 48;

/// A new UUIDv7. `now` is the time since the Unix epoch. `None` if the operating system returns no
/// random bytes.
pub(super) fn fresh(now: Duration) -> Option<MessageId> {
    let mut random = [0; 16];
    aws_lc_rs::rand::fill(&mut random).ok()?;
    Some(stamped(now, u128::from_be_bytes(random)))
}

fn stamped(now: Duration, random: u128) -> MessageId {
    let time = (now.as_millis() & 0xffff_ffff_ffff) << 80;
    let random = random & (u128::MAX >> 48) & !VERSION_MASK & !VARIANT_MASK;
    MessageId::new(time | random | VERSION_7 | VARIANT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_has_time_version_and_variant() {
        // The example in RFC 9562, appendix A.6.
        let random = 0x017f_22e2_79b0_7cc3_98c4_dc0c_0c07_398f;
        let id = stamped(Duration::from_millis(0x017f_22e2_79b0), random);
        assert_eq!(id.to_string(), "017f22e2-79b0-7cc3-98c4-dc0c0c07398f");
        assert_ne!(fresh(Duration::ZERO), fresh(Duration::ZERO));
    }
}
