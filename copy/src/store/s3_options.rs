//! The address and the keys of an S3-compatible store.

use std::path::PathBuf;

/// How to reach an S3-compatible store.
#[derive(Clone, Default)]
pub struct S3Options {
    /// The URL of the server; `None` for Amazon S3.
    pub endpoint: Option<String>,
    /// The region of the bucket; `None` for `us-east-1`.
    pub region: Option<String>,
    /// The id of the access key, and its secret.
    pub keys: Option<(String, String)>,
    /// The token of temporary keys.
    pub session_token: Option<String>,
    /// Without keys, ask the instance metadata service for those of the machine's role.
    pub instance_role: bool,
    /// The URL of the instance metadata service; `None` for Amazon's.
    pub metadata_endpoint: Option<String>,
    /// A source of keys that takes precedence over `keys` and `instance_role`.
    pub credentials: Option<S3Credentials>,
}

/// A source of keys that may change while a command runs.
#[derive(Clone, Debug)]
pub enum S3Credentials {
    /// A profile of the AWS command line. It also gives the default region and endpoint.
    Profile {
        /// The name of the profile.
        name: String,
        /// Usually `~/.aws/credentials`.
        credentials_file: PathBuf,
        /// Usually `~/.aws/config`.
        config_file: PathBuf,
    },
    /// A role that is assumed with a token of an OpenID provider.
    WebIdentity {
        /// The ARN of the role.
        role: String,
        /// The file with the token.
        token_file: String,
        /// The name of the session.
        session: Option<String>,
        /// The URL of the token service; `None` for Amazon's in the bucket's region.
        endpoint: Option<String>,
    },
    /// The role of a task in ECS, or of a pod in EKS.
    Container {
        /// The URL that answers with the keys.
        url: String,
        /// The file with the value of the header `Authorization`.
        token_file: Option<String>,
    },
}

impl std::fmt::Debug for S3Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Options").finish_non_exhaustive()
    }
}
