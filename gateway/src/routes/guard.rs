//! The guard of a route: authenticates and authorizes the caller before the handler runs.

use axum::extract::FromRequestParts;
use axum::extract::RawPathParams;
use axum::extract::Request;
use axum::extract::State;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use quorate::QuotaLimit;
use quorate_protocol::Access;
use quorate_protocol::Permission;
use quorate_protocol::Rpc;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::unread_body::discard_body;
use crate::response::sse;
use crate::routes::authenticate::authenticate;
use crate::routes::quota;

/// The callers that may use a route.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Guard {
    /// Anybody, without credentials. The handler has no [`Caller`].
    Public,
    /// Every caller. The handler shows or does only what that caller may.
    Authenticated,
    /// Callers with a permission.
    Needs(Need),
}

/// A permission, and the name of a refusal in the audit log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    permission: Permission,
    action: &'static str,
    /// The handler authorizes the request again once it has read the body.
    has_topic_in_body: bool,
    /// The rate of the caller's quota that the route counts against.
    quota: Option<QuotaLimit>,
}

impl Guard {
    /// For a route that does what this request of the protocol does.
    pub(crate) const fn request<Question, Answer>(rpc: Rpc<Question, Answer>) -> Self {
        Self::request_named(rpc, rpc.spec.audit_name)
    }

    /// The same for one kind of change of a request that has several.
    pub(crate) const fn request_named<Question, Answer>(
        rpc: Rpc<Question, Answer>,
        action: &'static str,
    ) -> Self {
        let permission = rpc.spec.permission;
        Self::Needs(Need {
            permission,
            action,
            has_topic_in_body: false,
            quota: None,
        })
    }

    /// For a route that does what a stream with this permission does.
    pub(crate) const fn stream(permission: Permission) -> Self {
        let action = permission.name();
        Self::Needs(Need {
            permission,
            action,
            has_topic_in_body: false,
            quota: Some(match permission {
                Permission::Publish => QuotaLimit::Publish,
                _ => QuotaLimit::Deliver,
            }),
        })
    }

    /// The same for a request whose response has records.
    pub(crate) const fn delivering(mut self) -> Self {
        if let Self::Needs(need) = &mut self {
            need.quota = Some(QuotaLimit::Deliver);
        }
        self
    }

    /// The same for a change of a consumer group whose body may name one topic, which needs fewer rights than the whole group.
    pub(crate) const fn with_topic_in_body(mut self) -> Self {
        if let Self::Needs(need) = &mut self {
            need.has_topic_in_body = true;
        }
        self
    }
}

/// What the `{name}` in a path names, and so what the permission is needed on.
#[derive(Clone, Copy, Debug)]
pub(super) enum Named {
    Topic,
    Group,
}

impl Named {
    pub(super) fn in_path(path: &str) -> Option<Self> {
        let (collection, _) = path.split_once("/{name}")?;
        Some(if collection.ends_with("/groups") {
            Self::Group
        } else {
            Self::Topic
        })
    }
}

pub(super) async fn enforce(
    State((app, guard, named, sends_events)): State<(App, Guard, Option<Named>, bool)>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if matches!(guard, Guard::Public) {
        return Ok(next.run(request).await);
    }
    let (mut parts, body) = request.into_parts();
    let caller = authenticate(&parts, &app)?;
    if let Guard::Needs(need) = guard
        && let Err(refusal) = authorize(&app, &caller, (need, named), &mut parts).await
    {
        discard_body(body).await;
        return Err(refusal);
    }
    parts.extensions.insert(caller.clone());
    let follows = sends_events && sse::wants_events(&parts.headers);
    let request = Request::from_parts(parts, body);
    match guard {
        Guard::Needs(Need {
            quota: Some(limit), ..
        }) => match follows {
            true => quota::run_paced(app, caller, request, next).await,
            false => quota::run_counted(app, caller, limit, request, next).await,
        },
        _ => Ok(next.run(request).await),
    }
}

async fn authorize(
    app: &App,
    caller: &Caller,
    (need, named): (Need, Option<Named>),
    parts: &mut Parts,
) -> Result<(), Problem> {
    let follows = need.permission == Permission::Read && sse::wants_events(&parts.headers);
    let (permission, action) = match follows {
        true => (Permission::Subscribe, Permission::Subscribe.name()),
        false => (need.permission, need.action),
    };
    let parameters = RawPathParams::from_request_parts(parts, app).await;
    let parameters = parameters.map_err(|error| Problem::invalid(error.body_text()))?;
    let name = parameters.iter().find(|(key, _)| *key == "name");
    let access = match named.zip(name) {
        Some((Named::Topic, (_, topic))) => Access::to(permission).on(topic),
        Some((Named::Group, (_, group))) => Access::to(permission).in_group(group),
        None => Access::to(permission),
    };
    if need.has_topic_in_body && app.host().check(caller, permission, None).is_ok() {
        return Ok(());
    }
    app.authorize(caller, action, access)
}

impl FromRequestParts<App> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &App) -> Result<Self, Problem> {
        let caller = parts.extensions.remove();
        caller.ok_or_else(|| Problem::internal("a public route has asked for its caller"))
    }
}
