//! Counts the pages that the gateway's client receives in the account of its broker.

use std::sync::Arc;

use quorate_net::memory::MemoryPermit;
use quorate_protocol::{ErrorCode, FrameHeader, Kind, Outcome, Text};

use crate::connection::Frame;
use crate::core::Core;
use crate::error::Error;

/// The permit for the page that is arriving on one stream.
#[derive(Debug, Default)]
pub(crate) struct ArrivingPage {
    permit: Option<MemoryPermit>,
    /// Replaces the caller of the client.
    caller: Option<Arc<str>>,
}

impl ArrivingPage {
    pub(super) const fn counted_for(caller: Option<Arc<str>>) -> Self {
        Self {
            permit: None,
            caller,
        }
    }

    /// Whether the frame may be received. May be repeated until [`Self::attach`].
    pub(crate) fn admit(&mut self, core: &Core, header: &FrameHeader, is_ordered: bool) -> bool {
        match core.page_admission.get() {
            Some(admit) if header.kind == Kind::RECORDS && self.permit.is_none() => {
                let caller = core.caller.as_deref().map(Text::as_str);
                let caller = self.caller.as_deref().or(caller);
                self.permit = admit(caller, is_ordered, header.body_len_usize() as u64);
                self.permit.is_some()
            }
            _ => true,
        }
    }

    /// The page stays counted until the last of its records is dropped.
    pub(crate) fn attach(&mut self, mut frame: Frame) -> Frame {
        if let Some(permit) = self.permit.take() {
            frame.body = permit.attach(frame.body);
        }
        frame
    }

    pub(crate) fn refusal() -> Error {
        let message =
            "the gateway has no memory left for records: try again, or use another gateway";
        Error::new(ErrorCode::OVERLOADED, message).with_outcome(Outcome::NotApplied)
    }
}
