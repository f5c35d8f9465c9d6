//! Writes null for numbers that the answering broker does not know. It reports them as 0, and the
//! released views store them as plain numbers.

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

use crate::cluster::{BrokerView, PartitionHealthView};
use crate::topic::PartitionView;

/// Implements `Serialize`. The fields that are marked with `if_known` are null unless the view's
/// `is_known` holds.
macro_rules! serialize_fields {
    (@value $view:ident, $field:ident) => {
        $field
    };
    (@value $view:ident, $field:ident, if_known) => {
        &$view.is_known().then_some($field)
    };
    ($type:ident { $($field:ident $(: $mark:ident)?),* }) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let view @ Self { $($field),* } = self;
                let fields = [$(stringify!($field)),*].len();
                let mut object = serializer.serialize_struct(stringify!($type), fields)?;
                $(object.serialize_field(
                    stringify!($field),
                    serialize_fields!(@value view, $field $(, $mark)?),
                )?;)*
                object.end()
            }
        }
    };
}

serialize_fields!(BrokerView {
    id,
    name,
    state,
    client,
    peer,
    version,
    leaders,
    replicas,
    clock_offset_us: if_known,
    clock_error_us: if_known,
    disk_free_bytes: if_known,
    cert_not_after,
    uptime_s: if_known
});

serialize_fields!(PartitionHealthView {
    topic,
    partition,
    leader,
    term: if_known,
    replicas,
    in_sync,
    lags,
    high_watermark: if_known
});

serialize_fields!(PartitionView {
    partition,
    leader,
    preferred,
    term: if_known,
    replicas,
    in_sync,
    start_offset: if_known,
    high_watermark: if_known,
    bytes: if_known
});

impl BrokerView {
    /// Whether the broker has reported its state to the answering one.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_known(&self) -> bool {
        !self.version.is_empty()
    }
}

impl PartitionHealthView {
    /// Whether the answering broker has heard of any leader. The first term is 1.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_known(&self) -> bool {
        self.term > 0
    }
}

impl PartitionView {
    /// Whether the answering broker has heard of any leader. The first term is 1.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_known(&self) -> bool {
        self.term > 0
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn offsets_are_null_until_a_leader_has_reported() {
        let view = |term| PartitionView {
            partition: 0,
            leader: None,
            preferred: None,
            term,
            replicas: vec![3],
            in_sync: Vec::new(),
            start_offset: 0,
            high_watermark: 0,
            bytes: 0,
        };
        let (unknown, empty) = (json!(view(0)), json!(view(1)));
        for field in ["term", "start_offset", "high_watermark", "bytes"] {
            assert!(unknown[field].is_null() && empty[field].is_u64(), "{field}");
        }
        assert_eq!(unknown["partition"], 0);
    }
}
