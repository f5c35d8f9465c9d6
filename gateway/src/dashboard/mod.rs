//! The web dashboard for operators and teams, compiled into the program.
//!
//! Its files contain nothing about the cluster and need no login; its data does, and is limited to
//! what the caller may see. Only the counters for the charts are queried while no page is open.

mod activity;
mod administration;
mod files;
mod groups;
mod last_hour;
mod login;
mod pulse;
mod rates;
mod recorder;
mod rights;
mod snapshot;
mod viewer;

use crate::routes::Routes;

pub(crate) use crate::dashboard::recorder::ActivityRecorder;

/// The paths of the dashboard.
pub(crate) fn routes() -> Routes {
    files::routes()
        .merge(activity::routes())
        .merge(groups::routes())
        .merge(administration::routes())
        .merge(pulse::routes())
        .merge(rights::routes())
        .merge(login::routes())
}
