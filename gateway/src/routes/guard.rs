//! The guard of a route: authenticates and authorizes the caller before the handler runs.

use axum::extract::{FromRequestParts, RawPathParams, Request, State};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate::QuotaLimit;
use quorate_net::memory::Purpose;
use quorate_protocol::{Access, Permission, Rpc};

use crate::app::App;
use crate::host::Caller;
use crate::listener::ConnectionInfo;
use crate::problem::Problem;
use crate::request::unread_body::discard_body;
use crate::response::sse;
use crate::routes::authenticate::authenticate;
use crate::routes::quota;

/// The callers that may use a route.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Guard {
    /// No credentials are needed. The handler has no [`Caller`].
    Public,
    /// Every authenticated caller. The handler filters by that caller's permissions.
    Authenticated,
    /// Callers with a permission.
    Requires(Requirement),
}

/// A required permission, and the action under which a denial is audited.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirement {
    permission: Permission,
    action: &'static str,
    /// The handler authorizes the request again once it has read the body.
    has_topic_in_body: bool,
    /// Callers that publish to the topic or consume it pass too, and the handler authorizes them.
    admits_users_of_topic: bool,
    /// The rate of the caller's quota that the route counts against.
    quota: Option<QuotaLimit>,
}

impl Guard {
    /// For a route that does what this request of the protocol does.
    pub(crate) const fn request<Query, Reply>(rpc: Rpc<Query, Reply>) -> Self {
        Self::request_named(rpc, rpc.spec.audit_name)
    }

    /// Like [`Self::request`], with another action name in the audit log.
    pub(crate) const fn request_named<Query, Reply>(
        rpc: Rpc<Query, Reply>,
        action: &'static str,
    ) -> Self {
        let permission = rpc.spec.permission;
        Self::Requires(Requirement {
            permission,
            action,
            has_topic_in_body: false,
            admits_users_of_topic: false,
            quota: None,
        })
    }

    /// For a route that does what a stream with this permission does.
    pub(crate) const fn stream(permission: Permission) -> Self {
        let action = permission.name();
        Self::Requires(Requirement {
            permission,
            action,
            has_topic_in_body: false,
            admits_users_of_topic: false,
            quota: Some(match permission {
                Permission::Publish => QuotaLimit::Publish,
                _ => QuotaLimit::Deliver,
            }),
        })
    }

    /// Counts the response against the caller's delivery quota.
    pub(crate) const fn delivering(mut self) -> Self {
        if let Self::Requires(required) = &mut self {
            required.quota = Some(QuotaLimit::Deliver);
        }
        self
    }

    /// For a change of a consumer group whose body may name one topic, which needs fewer rights
    /// than the whole group.
    pub(crate) const fn with_topic_in_body(mut self) -> Self {
        if let Self::Requires(required) = &mut self {
            required.has_topic_in_body = true;
        }
        self
    }

    /// For the creation of a topic, which its applications repeat at each start.
    pub(crate) const fn admitting_users_of_topic(mut self) -> Self {
        if let Self::Requires(required) = &mut self {
            required.admits_users_of_topic = true;
        }
        self
    }
}

/// The kind of resource that `{name}` in a path identifies. The permission is checked on it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Resource {
    Topic,
    Group,
}

impl Resource {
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
    State((app, guard, resource, sends_events)): State<(App, Guard, Option<Resource>, bool)>,
    request: Request,
    next: Next,
) -> Response {
    if matches!(guard, Guard::Public) {
        return next.run(request).await;
    }
    let mut response = run(app.clone(), guard, resource, sends_events, request, next)
        .await
        .into_response();
    // Handlers authorize what the body names, so a denial may also come from them.
    let is_denial = |problem: &&Problem| problem.denied_by.is_some();
    if let Some(denied) = response.extensions().get().filter(is_denial).cloned() {
        response = app.confirm_denial(denied).await.into_response();
    }
    response
}

/// Runs the handler for a caller that the guard admits.
async fn run(
    app: App,
    guard: Guard,
    resource: Option<Resource>,
    sends_events: bool,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (mut parts, body) = request.into_parts();
    let caller = authenticate(&parts, &app).await?;
    if let Guard::Requires(required) = guard
        && let Err(refusal) = authorize(&app, &caller, required, resource, &mut parts).await
    {
        discard_body(body).await;
        return Err(refusal);
    }
    let memory = app.memory_for(&caller);
    let moves_records = matches!(guard, Guard::Requires(required) if required.quota.is_some());
    let connection = parts.extensions.get::<ConnectionInfo>();
    if moves_records && connection.is_some_and(|connection| connection.memory.is_from_reserve()) {
        discard_body(body).await;
        return Err(memory.refuse(Purpose::Connections));
    }
    parts.extensions.insert(memory);
    parts.extensions.insert(caller.clone());
    let follows = sends_events && sse::wants_events(&parts.headers);
    let request = Request::from_parts(parts, body);
    match guard {
        Guard::Requires(Requirement {
            quota: Some(limit), ..
        }) => {
            if follows {
                quota::run_paced(app, caller, request, next).await
            } else {
                quota::run_counted(app, caller, limit, request, next).await
            }
        }
        _ => Ok(next.run(request).await),
    }
}

async fn authorize(
    app: &App,
    caller: &Caller,
    required: Requirement,
    resource: Option<Resource>,
    parts: &mut Parts,
) -> Result<(), Problem> {
    let follows = required.permission == Permission::Read && sse::wants_events(&parts.headers);
    let (permission, action) = if follows {
        (Permission::Subscribe, Permission::Subscribe.name())
    } else {
        (required.permission, required.action)
    };
    let parameters = RawPathParams::from_request_parts(parts, app).await;
    let parameters = parameters.map_err(|error| Problem::invalid(error.body_text()))?;
    let name = parameters.iter().find(|(key, _)| *key == "name");
    let access = match resource.zip(name) {
        Some((Resource::Topic, (_, topic))) => Access::to(permission).on(topic),
        Some((Resource::Group, (_, group))) => Access::to(permission).in_group(group),
        None => Access::to(permission),
    };
    if required.has_topic_in_body && app.host().check(caller, permission, None).is_ok() {
        return Ok(());
    }

    let may = |permission| app.host().check(caller, permission, access.topic).is_ok();
    if required.admits_users_of_topic
        && may(Permission::Describe)
        && (may(Permission::Publish) || may(Permission::Subscribe))
    {
        return Ok(());
    }

    app.authorize(caller, action, access)?;
    // The routes with a quota are those that move records.
    match access.topic.filter(|_| required.quota.is_some()) {
        Some(topic) => app.check_reach(topic).await,
        None => Ok(()),
    }
}

impl FromRequestParts<App> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &App) -> Result<Self, Problem> {
        let caller = parts.extensions.remove();
        caller.ok_or_else(|| Problem::internal("a public route has asked for its caller"))
    }
}
