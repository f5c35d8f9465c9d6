//! Authenticates the sender of a request: by its bearer token, else its login cookie, else its
//! client certificate.

use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use quorate_net::clients::ListedConnection;
use quorate_protocol::internal::hex;

use crate::access::{FILE_CHECK_INTERVAL, JWT_TOLERANCE, JwtRefusal, hash, is_jwt};
use crate::app::App;
use crate::host::Caller;
use crate::listener::ConnectionInfo;
use crate::problem::Problem;
use crate::request::headers::list_items;

/// The sender of a request, if its credentials are valid and it is within its rate of requests.
pub(crate) async fn authenticate(parts: &Parts, app: &App) -> Result<Caller, Problem> {
    if let Some(why) = app.host().why_cut_off() {
        return Err(Problem::behind(why));
    }
    let remote = parts.extensions.get::<ConnectionInfo>();
    let refused = |problem: Problem| {
        let address = remote.map(|remote| remote.address);
        tracing::debug!(?address, reason = problem.detail(), "authentication failed");
        problem
    };
    let named = |principal: &str| app.host().named(principal);
    let caller = match bearer(&parts.headers)? {
        Some(token) => by_token(token, app).await.map_err(refused)?,
        None => match app.login_cookies().caller(&parts.headers, &named) {
            Some(caller) => {
                // The browser may have logged in at another gateway a moment ago.
                if caller
                    .link()
                    .is_some_and(|link| !app.host().has_login(link))
                {
                    app.catch_up_before("this login is unknown").await?;
                }
                caller
            }
            None => by_certificate(remote, app).map_err(refused)?,
        },
    };
    app.check_credentials(&caller).map_err(refused)?;

    let caller = match remote {
        Some(ConnectionInfo {
            activity, memory, ..
        }) => {
            activity.note_request(caller.principal(), &parts.headers);
            caller.connected(memory.party, activity.waits().clone())
        }
        None => caller,
    };
    app.host().count_request(&caller);
    app.rate_limiter().count(&caller, app.clock().monotonic())?;
    Ok(caller)
}

/// The caller of an open connection with another token. Its subscriptions, groups and quotas belong
/// to its principal, which therefore cannot change.
pub(crate) async fn renew(caller: &Caller, token: &str, app: &App) -> Result<Caller, Problem> {
    let renewed = by_token(token, app).await?;
    app.check_credentials(&renewed)?;
    if renewed.principal() != caller.principal() {
        return Err(Problem::unauthorized(
            "this token is for another principal: open a new connection with it",
        ));
    }
    Ok(renewed)
}

/// Prefix of a token among the subprotocols of a WebSocket. Web pages cannot set the
/// `Authorization` header of a WebSocket.
const SUBPROTOCOL: &str = "bearer.";

/// The token of `Authorization: Bearer TOKEN`, or of the subprotocol `bearer.TOKEN`.
pub(crate) fn bearer(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let Some(value) = headers.get(header::AUTHORIZATION) else {
        let mut offered = list_items(headers, header::SEC_WEBSOCKET_PROTOCOL);
        return Ok(offered.find_map(|word| word.strip_prefix(SUBPROTOCOL)));
    };
    let words = value.to_str().ok().and_then(|text| text.split_once(' '));
    match words {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token.trim())),
        _ => Err(Problem::unauthorized(
            "the Authorization header must be `Bearer TOKEN`",
        )),
    }
}

async fn by_token(token: &str, app: &App) -> Result<Caller, Problem> {
    const UNKNOWN: &str = "this token is unknown";
    let hash = hex(&hash(token));
    let stored = || Some(app.host().stored_token(&hash)?.with_token(&hash));
    let listed = || Some(app.tokens().caller(token)?.with_token(&hash));
    match listed().or_else(stored) {
        Some(caller) => Ok(caller),
        None if is_jwt(token) => by_jwt(token, app).map_err(jwt_problem),
        None => {
            // The token may have been added a moment ago, to the file or to the metadata.
            app.tokens().catch_up(app.host());
            if let Some(caller) = listed() {
                return Ok(caller);
            }
            app.catch_up_before(UNKNOWN).await?;
            stored().ok_or_else(|| Problem::unauthorized(UNKNOWN))
        }
    }
}

fn jwt_problem(JwtRefusal { reason, may_pass }: JwtRefusal) -> Problem {
    let problem = Problem::unauthorized(format!("this JWT is refused: {reason}"));
    if may_pass {
        problem.with_retry_after(FILE_CHECK_INTERVAL)
    } else {
        problem
    }
}

fn by_jwt(token: &str, app: &App) -> Result<Caller, JwtRefusal> {
    let verifier = app
        .jwt()
        .ok_or_else(|| JwtRefusal::lasting("this broker's configuration has no [gateway.jwt]"))?;
    let claims = verifier.verify(token, app.clock().wall())?;
    let identified = app.host().identify_jwt(&claims);
    let caller = identified.map_err(JwtRefusal::lasting)?.with_jwt(claims);
    // The issuer's clock may be ahead, and a token from before a revocation must not outlast it.
    let earliest = caller.issued().map(|iat| iat.saturating_sub(JWT_TOLERANCE));
    Ok(caller.issued_at(earliest))
}

fn by_certificate(remote: Option<&ConnectionInfo>, app: &App) -> Result<Caller, Problem> {
    match remote.and_then(|remote| remote.certificate.as_deref()) {
        Some(sent) => sent.caller(app.host()).map_err(Problem::unauthorized),
        None if !app.host().asks_for_certificates() => Err(Problem::unauthorized(
            "gateway.client_certificates is false, so send a token: `Authorization: Bearer TOKEN`",
        )),
        None => Err(Problem::unauthorized(
            "send a client certificate or a token: `Authorization: Bearer TOKEN`",
        )),
    }
}
