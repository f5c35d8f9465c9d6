//! Spools on a disk that crashes.

mod recovery;
#[path = "../../broker/spool/simulated.rs"]
mod simulated;
#[expect(dead_code, reason = "the target `broker` uses the rest")]
#[path = "../../broker/spool/station.rs"]
mod station;
