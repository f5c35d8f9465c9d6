//! Turns a request with any body into messages.
//!
//! `head` decides everything that the URL and the headers determine, before the body is read.
//! `gzip` decodes the body, and `split` cuts it into values, which share its buffer.

mod cloud_event;
pub(crate) mod gzip;
pub(crate) mod head;
mod split;
