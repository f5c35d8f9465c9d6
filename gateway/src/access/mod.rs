//! Authentication: a client certificate, a bearer token, or the login cookie of a browser. The host
//! decides what each caller may do.

mod authenticate;
mod files;
mod issue;
mod login;
mod login_cookie;
mod login_links;
mod logouts;
mod origins;
mod rate_limiter;
mod tokens;

pub(crate) use crate::access::authenticate::ConnectionInfo;
pub(crate) use crate::access::authenticate::authenticate;
pub(crate) use crate::access::authenticate::list_items;
pub(crate) use crate::access::login::routes;
pub(crate) use crate::access::login_cookie::LoginCookies;
pub(crate) use crate::access::login_links::LoginLinks;
pub(crate) use crate::access::logouts::Logouts;
pub(crate) use crate::access::origins::AllowedOrigins;
pub(crate) use crate::access::origins::check_origin;
pub(crate) use crate::access::rate_limiter::RateLimiter;
pub(crate) use crate::access::tokens::Tokens;

pub use crate::access::issue::add_token;
pub use crate::access::issue::make_link;
pub use crate::access::issue::new_token;
pub use crate::access::tokens::TokensError;
pub use crate::access::tokens::check_tokens;
