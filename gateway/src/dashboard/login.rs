//! `GET /login`: exchanges the token of a one-time link for a login cookie. `POST /logout` ends the
//! login.

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::MethodFilter;
use quorate::ErrorCode;
use quorate_protocol::internal::hex;
use serde::Deserialize;

use crate::access::{hash, issue_time};
use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::parameters::QueryParameters;
use crate::routes::{Guard, Routes};

/// Headers with which browsers mark a prefetch or a preview.
const PURPOSES: [&str; 4] = ["sec-purpose", "purpose", "x-purpose", "x-moz"];
/// Parts of the `User-Agent` of chat services that fetch a link to show a preview, in lower case.
const PREVIEWERS: [&str; 8] = [
    "slackbot",
    "discordbot",
    "telegrambot",
    "twitterbot",
    "mattermost-bot",
    "facebookexternalhit",
    "skypeuripreview",
    "whatsapp/",
];

pub(super) fn routes() -> Routes {
    Routes::default()
        .undocumented(MethodFilter::GET, "/login", Guard::Public, open_link)
        .undocumented(MethodFilter::POST, "/logout", Guard::Authenticated, logout)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoginQuery {
    token: String,
}

/// A browser is sent to the page that explains a failure. Its address has only the status, so that
/// no link can make the page show a text.
async fn open_link(
    State(app): State<App>,
    method: Method,
    headers: HeaderMap,
    link: Result<QueryParameters<LoginQuery>, Problem>,
) -> Response {
    let problem = match login(&app, method, &headers, link).await {
        Ok(response) => return response,
        Err(problem) => problem.into_response(),
    };
    if has_word(&headers, "accept", &["text/html"]) {
        Redirect::to(&format!("/#/login/{}", problem.status().as_u16())).into_response()
    } else {
        problem
    }
}

async fn login(
    app: &App,
    method: Method,
    headers: &HeaderMap,
    link: Result<QueryParameters<LoginQuery>, Problem>,
) -> Result<Response, Problem> {
    // The error does not repeat the query, because the query holds the token.
    let QueryParameters(link) = link.map_err(|_| {
        let detail =
            "the login link is incomplete: open it exactly as `quorate gateway login` printed it";
        Problem::invalid(detail)
    })?;
    let uncached = [(header::CACHE_CONTROL, "no-store")];
    if method == Method::HEAD {
        return Ok(uncached.into_response());
    }
    if is_preview(headers) {
        // A browser discards a prefetch that has failed, and asks again when the link is opened.
        let detail = "a preview does not log in: open the link in a browser";
        return Ok((uncached, Problem::forbidden(detail)).into_response());
    }
    let mut redeemed = redeem(app, &link.token).await?;
    if redeemed.is_none() {
        app.catch_up_before("this login link is unknown").await?;
        redeemed = redeem(app, &link.token).await?;
    }
    let now = app.clock().wall();
    let known = redeemed
        .and_then(|(principal, is_stored)| Some((app.host().named(&principal).ok()?, is_stored)));
    let (caller, is_stored) = known.ok_or_else(|| {
        Problem::unauthorized(
            "this login link was used or has expired; run `quorate gateway login` for a new one",
        )
    })?;
    // A revocation removes the links of the cluster, but no file.
    if !is_stored {
        app.check_credentials(&caller.clone().issued_at(issue_time(&link.token)))?;
    }
    tracing::info!(%caller, "browser logged in");
    let cookie = app
        .login_cookies()
        .cookie(caller.principal(), &link.token, is_stored, now);
    let cookie =
        HeaderValue::from_str(&cookie).map_err(|error| Problem::internal(error.to_string()))?;
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to("/")).into_response())
}

/// Redeems a link of the cluster or of `gateway.login_dir`, and returns its principal and whether
/// the cluster stores the login.
async fn redeem(app: &App, token: &str) -> Result<Option<(String, bool)>, Problem> {
    let stored = app.host().use_login_link(&hex(&hash(token))).await;
    let unconfirmed = |reason| {
        let detail =
            format!("the cluster has not confirmed this login ({reason}): open the link again");
        Problem::of(ErrorCode::LEADER_UNKNOWN, detail)
    };
    if let Some(principal) = stored.map_err(unconfirmed)? {
        return Ok(Some((principal, true)));
    }
    let redeemed = app.login_links().redeem(token, app.clock().wall());
    let redeemed = redeemed.map(|found| found.map(|principal| (principal, false)));
    redeemed.map_err(|error| {
        tracing::warn!(%error, "cannot read the login link");
        Problem::internal("the login link cannot be read; the broker's log has the reason")
    })
}

fn has_word(headers: &HeaderMap, name: &str, words: &[&str]) -> bool {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    let value = value.unwrap_or_default().to_ascii_lowercase();
    words.iter().any(|word| value.contains(word))
}

fn is_preview(headers: &HeaderMap) -> bool {
    let is_marked = |name: &&str| has_word(headers, name, &["prefetch", "preview"]);
    PURPOSES.iter().any(is_marked) || has_word(headers, "user-agent", &PREVIEWERS)
}

async fn logout(State(app): State<App>, caller: Caller) -> Result<Response, Problem> {
    let login = caller.login().map(str::to_owned).ok_or_else(|| {
        Problem::invalid("this request has a token or a certificate, not a login: `quorate cert revoke` ends those")
    })?;
    let storing = app.clone();
    let now = app.clock().wall();
    let ended = login.clone();
    let in_directory = app
        .tasks()
        .tracker
        .spawn_blocking(move || storing.logouts().add(&ended, now));
    let in_cluster = app
        .host()
        .end_login(&login, caller.until().unwrap_or(now))
        .await;
    let in_directory = in_directory
        .await
        .unwrap_or_else(|error| Err(std::io::Error::other(error)));
    if let (Err(of_cluster), Err(of_directory)) = (in_cluster, in_directory) {
        return Err(Problem::internal(format!(
            "cannot store the logout, neither in the cluster ({of_cluster}) nor in gateway.login_dir ({of_directory})"
        )));
    }
    if let Some(link) = caller.link()
        && let Err(reason) = app.host().remove_login(link).await
    {
        tracing::warn!(%caller, reason, "cannot remove an ended login; it stays in the list until it expires");
    }
    tracing::info!(%caller, "browser logged out");
    let removal = [(header::SET_COOKIE, app.login_cookies().removal())];
    Ok((StatusCode::NO_CONTENT, removal).into_response())
}
