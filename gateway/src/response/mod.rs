//! Writes the bodies of successful responses: JSON and server-sent events.

pub(crate) mod json_response;
pub(crate) mod page;
pub(crate) mod sse;
