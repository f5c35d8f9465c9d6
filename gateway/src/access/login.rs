//! `GET /login`: exchanges the token of a one-time link for a login cookie.

use axum::extract::State;
use axum::http::HeaderValue;
use axum::http::header;
use axum::response::IntoResponse;
use axum::response::Redirect;
use axum::response::Response;
use serde::Deserialize;

use crate::app::App;
use crate::problem::Problem;
use crate::rest::QueryParameters;
use crate::routes::Guard;
use crate::routes::Routes;

pub(crate) fn routes() -> Routes {
    Routes::default().get("/login", Guard::Public, login)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoginQuery {
    token: String,
}

async fn login(
    State(app): State<App>,
    link: Result<QueryParameters<LoginQuery>, Problem>,
) -> Result<Response, Problem> {
    // The error does not repeat the query, because the query holds the token.
    let QueryParameters(link) = link.map_err(|_| {
        let detail =
            "the login link is incomplete: open it exactly as `quorate gateway login` printed it";
        Problem::invalid(detail)
    })?;
    let now = app.clock().wall();
    let redeemed = app
        .login_links()
        .redeem(&link.token, now)
        .map_err(|error| {
            tracing::warn!(%error, "cannot read the login link");
            Problem::internal("the login link cannot be read; the broker's log has the reason")
        })?;
    let known = redeemed.and_then(|principal| app.host().named(&principal).ok());
    let caller = known.ok_or_else(|| {
        Problem::unauthorized(
            "this login link was used or has expired; run `quorate gateway login` for a new one",
        )
    })?;
    tracing::info!(%caller, "browser logged in");
    let cookie = app.login_cookies().cookie(caller.principal(), now);
    let cookie =
        HeaderValue::from_str(&cookie).map_err(|error| Problem::internal(error.to_string()))?;
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to("/")).into_response())
}
