//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! Creates the two certificate authorities (CAs) of a cluster and issues certificates.
//!
//! The peer CA issues certificates of brokers, the client CA all others. A certificate has one
//! identity. The caller passes the present time.
#![forbid(unsafe_code)]

mod authority;
mod authority_files;
mod files;
mod identity;
mod init;
mod inspect;
mod renew;
mod request;
mod template;
mod token;

pub use authority::{Authority, IssueError, IssueRequest, Issued, LoadError};
pub use authority_files::AuthorityFiles;
pub use files::{KeyFileError, WriteError, check_key_file};
pub use identity::{Identity, NameError, Role};
pub use init::{BrokerRequest, InitError, InitRequest, Initialised, init, initialised_cluster};
pub use inspect::{
    CertificateReport, InspectError, inspect, inspect_all, inspect_authority, inspect_text,
    key_matches,
};
pub use renew::Renewed;
pub use request::{SigningRequest, key_number};
pub use template::{CA_LIFETIME, backdated_by, ca_warning, is_host};
pub use token::{ClientFiles, JoinToken, TokenError};
