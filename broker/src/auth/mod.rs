//! Authentication and authorization: extracts the principal from a certificate, and is the one
//! place that decides what it may do. Also renews certificates. No other module of the broker
//! parses them.

mod access_rules;
mod actions;
mod authority;
mod authorizer;
mod certificate;
mod identity;
mod permission;
mod refusal_sampler;
mod revocations;
mod used_access;

pub use crate::auth::access_rules::ACCESS_RULES_MAX;
pub use crate::auth::access_rules::AccessDenied;
pub use crate::auth::access_rules::AccessRule;
pub use crate::auth::access_rules::AccessRules;
pub(crate) use crate::auth::access_rules::GROUP_PREFIX;
pub use crate::auth::access_rules::check_principals;
pub use crate::auth::actions::Actions;
pub use crate::auth::authority::AuthorityError;
pub use crate::auth::authority::CertificateAuthority;
pub use crate::auth::authority::NewCertificate;
pub(crate) use crate::auth::authority::requested_key;
pub use crate::auth::authorizer::Authorizer;
pub(crate) use crate::auth::authorizer::Policy;
pub(crate) use crate::auth::authorizer::PolicyChange;
pub use crate::auth::authorizer::Requester;
pub use crate::auth::certificate::Certificate;
pub use crate::auth::certificate::CertificateError;
pub use crate::auth::identity::IdentityError;
pub use crate::auth::identity::Principal;
pub use crate::auth::identity::PrincipalKey;
pub use crate::auth::identity::Role;
pub use crate::auth::identity::TrustDomain;
pub use crate::auth::permission::permits;
pub use crate::auth::revocations::Credential;
pub use crate::auth::revocations::Revocation;
pub use crate::auth::revocations::Revocations;
pub use crate::auth::revocations::Revoked;
pub use crate::auth::used_access::AccessRecorder;
pub use crate::auth::used_access::Use;
pub use quorate_protocol::Permission;
/// The name of [`Permission`] in version 0.2.
pub use quorate_protocol::Permission as Operation;
