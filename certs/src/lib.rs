//! Creates the two certificate authorities (CAs) of a cluster and issues certificates.
//!
//! The peer CA issues certificates of brokers, the client CA all others. A certificate has one identity. The caller
//! passes the present time.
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

pub use authority::Authority;
pub use authority::IssueError;
pub use authority::IssueRequest;
pub use authority::Issued;
pub use authority::LoadError;
pub use authority_files::AuthorityFiles;
pub use files::KeyFileError;
pub use files::WriteError;
pub use files::check_key_file;
pub use identity::Identity;
pub use identity::NameError;
pub use identity::Role;
pub use init::BrokerRequest;
pub use init::InitError;
pub use init::InitRequest;
pub use init::Initialised;
pub use init::init;
pub use inspect::CertificateReport;
pub use inspect::InspectError;
pub use inspect::inspect;
pub use inspect::key_matches;
pub use renew::Renewed;
pub use request::SigningRequest;
pub use request::key_number;
pub use template::CA_LIFETIME;
pub use template::backdated_by;
pub use template::is_host;
pub use token::ClientFiles;
pub use token::JoinToken;
pub use token::TokenError;
