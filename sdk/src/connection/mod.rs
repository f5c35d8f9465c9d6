//! Connections to brokers: TLS, QUIC, the handshake, and streams of frames.
//!
//! Invariant: no other module names quinn or rustls, and their errors are converted here.

mod attempt;
mod cluster_pin;
mod control;
mod dial;
mod endpoint;
mod environment;
mod failure;
mod frames;
mod identity;
mod inherited_tunnel;
mod link;
mod liveness;
mod renewal;
mod tunnel;
mod validity;
mod verifier;

pub(crate) use attempt::{DialAttempt, RESEND_MIN};
pub(crate) use control::answer;
pub(crate) use dial::{Dialer, Dialled};
pub use environment::Environment;
pub(crate) use frames::{BusyMeter, Frame, FrameReceiver, FrameSender};
pub(crate) use identity::Identity;
pub(crate) use link::{Link, Rejected, Stream, StreamAnswer};
pub(crate) use renewal::CertificateFile;
pub use validity::renewal_help;

/// Priorities of streams: higher ones are sent first.
pub(crate) const PRIORITY_CONTROL: i32 = 7;
pub(crate) const PRIORITY_GROUP: i32 = 5;
pub(crate) const PRIORITY_SUBSCRIBE: i32 = 4;
pub(crate) const PRIORITY_ADMIN: i32 = 3;
pub(crate) const PRIORITY_READ: i32 = 2;
/// The other streams send only small frames, which must not wait for a backlog of batches.
pub(crate) const PRIORITY_PRODUCE: i32 = 1;
