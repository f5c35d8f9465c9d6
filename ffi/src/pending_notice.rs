//! A notice about a partition, in the layout that C reads.

use std::ffi::CString;

use quorate::{PartitionChange, PartitionNotice};

use crate::abi::{
    QUORATE_PARTITION_ASSIGNED, QUORATE_PARTITION_LOST, QUORATE_PARTITION_REVOKED, quorate_notice_t,
};
use crate::permit::BatchPermit;

/// A notice that the program holds. Dropping it confirms it, and then unblocks the next one.
pub(crate) struct PendingNotice {
    pub(crate) view: quorate_notice_t,
    _topic: CString,
    _notice: PartitionNotice,
    _permit: BatchPermit,
}

impl PendingNotice {
    pub(crate) fn new(notice: PartitionNotice, permit: BatchPermit) -> Self {
        // The name of a topic has no NUL.
        let topic = CString::new(notice.topic.as_bytes()).unwrap_or_default();
        let view = quorate_notice_t {
            topic: topic.as_ptr(),
            partition: notice.partition.get(),
            change: match notice.change {
                PartitionChange::Assigned => QUORATE_PARTITION_ASSIGNED,
                PartitionChange::Revoked => QUORATE_PARTITION_REVOKED,
                _ => QUORATE_PARTITION_LOST,
            },
        };
        Self {
            view,
            _topic: topic,
            _notice: notice,
            _permit: permit,
        }
    }
}
