//! The route table, and the layers that a request passes before its handler runs.

mod authenticate;
mod guard;
pub(crate) mod quota;
pub(crate) mod request_log;

use axum::Router;
use axum::handler::Handler;
use axum::middleware;
use axum::routing::MethodFilter;
use axum::routing::MethodRouter;
use axum::routing::on;

use crate::app::App;
use crate::response::sse;
use crate::routes::guard::Named;
use crate::routes::guard::enforce;

pub(crate) use crate::routes::guard::Guard;

/// Routes with their guards. There is no other way into the router.
#[derive(Debug, Default)]
pub(crate) struct Routes(Vec<Route>);

#[derive(Debug)]
struct Route {
    path: &'static str,
    guard: Guard,
    handler: MethodRouter<App>,
    sends_events: bool,
}

macro_rules! methods {
    ($($name:ident: $filter:ident,)+) => {$(
        pub(crate) fn $name<T: 'static>(mut self, path: &'static str, guard: Guard, handler: impl Handler<T, App>) -> Self {
            let handler = on(MethodFilter::$filter, handler);
            self.0.push(Route { path, guard, handler, sends_events: false });
            self
        }
    )+};
}

impl Routes {
    methods! {
        get: GET,
        post: POST,
        put: PUT,
        patch: PATCH,
        delete: DELETE,
    }

    /// A GET that may answer with server-sent events. Its passing failures are reported as events.
    pub(crate) fn events<T: 'static>(
        self,
        path: &'static str,
        guard: Guard,
        handler: impl Handler<T, App>,
    ) -> Self {
        let mut routes = self.get(path, guard, handler);
        if let Some(route) = routes.0.last_mut() {
            route.sends_events = true;
        }
        routes
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    pub(crate) fn into_router(self, app: &App) -> Router<App> {
        self.0.into_iter().fold(Router::new(), |router, route| {
            let guard = (
                app.clone(),
                route.guard,
                Named::in_path(route.path),
                route.sends_events,
            );
            let mut handler = route
                .handler
                .route_layer(middleware::from_fn_with_state(guard, enforce));
            if route.sends_events {
                handler = handler.route_layer(middleware::from_fn(sse::report_failure));
            }
            router.route(route.path, handler)
        })
    }
}
