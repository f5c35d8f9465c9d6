//! The address and the keys of an S3-compatible store.

/// How to reach an S3-compatible store.
#[derive(Clone, Default)]
#[non_exhaustive]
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
}

impl std::fmt::Debug for S3Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Options").finish_non_exhaustive()
    }
}
