//! Message ids that are computed from names, so that a repeated message has the same id.
//!
//! The ids are version 5 UUIDs (RFC 9562), for which most languages have a library.

use sha1_smol::Sha1;

use crate::ids::MessageId;

/// The default namespace: the one that the RFC defines for object identifiers.
const NAMESPACE: MessageId = MessageId::new(0x6ba7_b812_9dad_11d1_80b4_00c0_4fd4_30c8);

const VERSION_5: u128 = 0x5000 << 64;
const VERSION_MASK: u128 = 0xf000 << 64;
const VARIANT: u128 = 0x8000 << 48;
const VARIANT_MASK: u128 = 0xc000 << 48;

impl MessageId {
    /// The id of a name, such as an order number: the UUIDv5 of the name in the RFC's namespace
    /// for object identifiers.
    pub fn hash(name: impl AsRef<[u8]>) -> Self {
        Self::named(NAMESPACE, name.as_ref())
    }

    /// The UUIDv5 of a name in a namespace.
    pub fn named(namespace: Self, name: &[u8]) -> Self {
        let mut hash = Sha1::from(namespace.get().to_be_bytes());
        hash.update(name);
        let [first @ .., _, _, _, _] = hash.digest().bytes();
        let raw = u128::from_be_bytes(first) & !VERSION_MASK & !VARIANT_MASK;
        Self::new(raw | VERSION_5 | VARIANT)
    }
}

/// The same 128 bits.
#[cfg(feature = "uuid")]
impl From<uuid::Uuid> for MessageId {
    fn from(id: uuid::Uuid) -> Self {
        Self::new(id.as_u128())
    }
}

/// The same 128 bits.
#[cfg(feature = "uuid")]
impl From<MessageId> for uuid::Uuid {
    fn from(id: MessageId) -> Self {
        Self::from_u128(id.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_of_a_name_equals_that_of_other_libraries() {
        // From the documentation of Python's uuid module.
        let dns = MessageId::new(0x6ba7_b810_9dad_11d1_80b4_00c0_4fd4_30c8);
        let id = MessageId::named(dns, b"python.org");
        assert_eq!(id.to_string(), "886313e1-3b8a-5372-9b90-0c9aee199e5d");
    }

    #[test]
    fn id_of_a_name_longer_than_one_block_is_stable() {
        let id = MessageId::hash("x".repeat(200));
        assert_eq!(id.to_string(), "a4820d40-cb19-5c7e-8ef3-e16d7d1d063a");
    }

    #[test]
    fn equal_names_give_equal_ids() {
        assert_eq!(MessageId::hash("o-1"), MessageId::hash(b"o-1"));
        assert_ne!(MessageId::hash("o-1"), MessageId::hash("o-2"));
    }
}
