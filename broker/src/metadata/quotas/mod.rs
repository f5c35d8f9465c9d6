//! The quotas of principals. `crate::quotas` enforces them.

mod requests;
pub(super) mod state;
