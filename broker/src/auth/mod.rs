//! Authentication and authorization: extracts the principal from a certificate, and is the one
//! place that decides what it may do. Also renews certificates. No other module of the broker
//! parses them.

mod access_rules;
mod actions;
mod announced_origins;
mod authority;
mod authorizer;
mod ca_usage;
mod certificate;
mod chain_link;
mod escaped_name;
mod group_access;
mod identity;
mod identity_rules;
mod known_cas;
mod list_summary;
mod permission;
mod refusal_sampler;
mod revocations;
mod rule_change;
mod used_access;

pub(crate) use crate::auth::access_rules::GROUP_PREFIX;
pub use crate::auth::access_rules::{
    ACCESS_RULES_MAX, AccessDenied, AccessRule, AccessRules, check_principals,
};
pub use crate::auth::actions::Actions;
pub(crate) use crate::auth::authority::requested_key;
pub use crate::auth::authority::{AuthorityError, CertificateAuthority, NewCertificate};
pub use crate::auth::authorizer::{AuditedRequester, Authorizer, Requester};
pub(crate) use crate::auth::authorizer::{Policy, PolicyChange};
pub(crate) use crate::auth::ca_usage::{CaUsage, OldCaClients};
pub use crate::auth::certificate::{Certificate, CertificateError};
pub(crate) use crate::auth::chain_link::ChainLink;
pub(crate) use crate::auth::escaped_name::spelling_hint;
pub use crate::auth::identity::{IdentityError, Principal, PrincipalKey, Role, TrustDomain};
pub use crate::auth::identity_rules::{Identified, IdentityRules};
pub(crate) use crate::auth::identity_rules::{LoadedRule, RuleAuthority};
pub(crate) use crate::auth::known_cas::KnownCas;
pub(crate) use crate::auth::list_summary::{ListSigner, ListSummary};
pub use crate::auth::permission::permits;
pub use crate::auth::revocations::{Credential, Revocation, Revocations, Revoked};
pub use crate::auth::used_access::{AccessRecorder, Use};
pub use quorate_protocol::Permission;
pub(crate) use rule_change::RuleChange;
