//! The web dashboard for operators and teams, compiled into the program.
//!
//! Its files contain nothing about the cluster and need no login; its data does, and is limited to
//! what the caller may see. Data is queried only while a page is open.

mod administration;
mod files;
mod groups;
mod login;
mod pulse;
mod snapshot;

use crate::routes::Routes;

/// The paths of the dashboard.
pub(crate) fn routes() -> Routes {
    files::routes()
        .merge(groups::routes())
        .merge(administration::routes())
        .merge(pulse::routes())
        .merge(login::routes())
}
