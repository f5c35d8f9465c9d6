//! Maps paths to handlers, and adds the layers that every request passes.

use std::sync::Arc;

use axum::http::{Method, Uri};
use axum::{Extension, Router, middleware};

use crate::access::AllowedOrigins;
use crate::app::App;
use crate::dashboard::ActivityRecorder;
use crate::problem::Problem;
use crate::routes::request_log::RequestLog;
use crate::routes::{Routes, request_log};
use crate::{access, dashboard, live, problem, rest};

/// The route table.
pub(crate) fn routes() -> Routes {
    rest::routes()
        .merge(live::routes())
        .merge(dashboard::routes())
}

/// Also starts to record the charts of the dashboard. Of the layers, the one added last sees a
/// request first.
pub(crate) fn router(app: App, origins: AllowedOrigins) -> Router {
    let log = Arc::new(RequestLog::new(app.clock()));
    routes()
        .into_router(&app)
        .fallback(unknown_path)
        .method_not_allowed_fallback(unknown_method)
        .layer(Extension(ActivityRecorder::start(&app)))
        .layer(middleware::from_fn_with_state(
            Arc::new(origins),
            access::check_origin,
        ))
        .layer(middleware::from_fn_with_state(
            (log, app.clone()),
            request_log::log_request,
        ))
        .layer(middleware::from_fn(problem::render))
        .with_state(app)
}

async fn unknown_path(uri: Uri) -> Problem {
    Problem::not_found(format!("there is no {}", uri.path()))
}

async fn unknown_method(method: Method, uri: Uri) -> Problem {
    Problem::method(format!("{} does not take {method}", uri.path()))
}
