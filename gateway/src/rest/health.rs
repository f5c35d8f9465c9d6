//! Health checks for load balancers and schedulers, and the broker's metrics.

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_protocol::rpc;
use serde::Serialize;

use crate::app::App;
use crate::routes::{Guard, Routes};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/livez", Guard::Public, live)
        .get("/readyz", Guard::Public, ready)
        .get("/readyz/synced", Guard::Public, synced)
        .get("/health/live", Guard::Public, live)
        .get("/health/ready", Guard::Public, ready)
        .get(
            "/metrics",
            Guard::request_named(rpc::CLUSTER_STATUS, "metrics"),
            metrics,
        )
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct HealthStatus {
    #[cfg_attr(test, schemars(extend("enum" = ["ok", "failed"])))]
    status: &'static str,
    reasons: Vec<String>,
}

fn response(healthy: bool, reasons: Vec<String>) -> (StatusCode, Json<HealthStatus>) {
    let (code, status) = if healthy {
        (StatusCode::OK, "ok")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "failed")
    };
    (code, Json(HealthStatus { status, reasons }))
}

/// Checks whether the broker makes progress.
///
/// Fails only if a restart is the only remedy.
///
/// * status 200: The check passed.
/// * status 503: The check failed, with the reasons.
async fn live(State(app): State<App>) -> (StatusCode, Json<HealthStatus>) {
    let health = app.host().health();
    let reasons = if health.live {
        Vec::new()
    } else {
        health.reasons
    };
    response(health.live, reasons)
}

/// Checks whether the broker can serve clients now.
///
/// * status 200: The check passed.
/// * status 503: The check failed, with the reasons.
async fn ready(State(app): State<App>) -> (StatusCode, Json<HealthStatus>) {
    readiness(&app)
}

/// Checks whether the broker can serve clients now, and all replicas have been in sync since its
/// start.
///
/// A rolling update waits for this check, so that it does not stop the next broker too early.
///
/// * status 200: The check passed.
/// * status 503: The check failed, with the reasons.
async fn synced(State(app): State<App>) -> (StatusCode, Json<HealthStatus>) {
    if app.host().was_in_sync() {
        readiness(&app)
    } else {
        let reason = "not all replicas have been in sync since the start of this broker";
        response(false, vec![reason.to_owned()])
    }
}

fn readiness(app: &App) -> (StatusCode, Json<HealthStatus>) {
    let mut health = app.host().health();
    if app.stop().is_cancelled() {
        health.ready = false;
        health
            .reasons
            .push("the gateway is shutting down".to_owned());
    }
    response(health.live && health.ready, health.reasons)
}

/// Returns the metrics of this broker, for Prometheus.
///
/// * status 200: The metrics.
/// * content `application/openmetrics-text`: The OpenMetrics text format.
async fn metrics(State(app): State<App>) -> Response {
    ([(header::CONTENT_TYPE, OPEN_METRICS)], app.host().metrics()).into_response()
}
