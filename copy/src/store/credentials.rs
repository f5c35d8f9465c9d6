//! The keys that sign the requests to a bucket.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::store::profile::Profile;
use crate::store::s3_options::{S3Credentials, S3Options};
use crate::task::blocking;

/// An answer may repeat the keys of its request, which may have been replaced meanwhile.
const RECENT_MAX: usize = 4;

/// Checks the keys of each request, and remembers them so that no error shows them.
pub(super) struct Credentials {
    source: KeySource,
    recent: Mutex<VecDeque<Arc<AwsCredential>>>,
}

enum KeySource {
    /// Fixed keys, or those of a role, which the library renews before they expire.
    Library(AwsCredentialProvider),
    /// The name and the two files of a profile. Another program may renew its keys at any time.
    Profile(String, PathBuf, PathBuf),
}

impl Credentials {
    /// `builder` has the region and the options for HTTP.
    pub(super) fn new(options: &S3Options, builder: AmazonS3Builder) -> object_store::Result<Self> {
        use AmazonS3ConfigKey as Key;

        let settings = match (options.credentials.clone(), options.keys.clone()) {
            (
                Some(S3Credentials::Profile {
                    name,
                    credentials_file,
                    config_file,
                }),
                _,
            ) => {
                return Ok(Self::of(KeySource::Profile(
                    name,
                    credentials_file,
                    config_file,
                )));
            }
            (
                Some(S3Credentials::WebIdentity {
                    role,
                    token_file,
                    session,
                    endpoint,
                }),
                _,
            ) => vec![
                (Key::RoleArn, Some(role)),
                (Key::WebIdentityTokenFile, Some(token_file)),
                (Key::RoleSessionName, session),
                (Key::StsEndpoint, endpoint),
            ],
            (Some(S3Credentials::Container { url, token_file }), _) => vec![
                (Key::ContainerCredentialsFullUri, Some(url)),
                // Without a file, the library would ignore the URL and ask for the machine's role.
                (
                    Key::ContainerAuthorizationTokenFile,
                    token_file.or_else(|| Some("/dev/null".to_owned())),
                ),
            ],
            (None, Some((id, secret))) => vec![
                (Key::AccessKeyId, Some(id)),
                (Key::SecretAccessKey, Some(secret)),
                (Key::Token, options.session_token.clone()),
            ],
            (None, None) => vec![(Key::MetadataEndpoint, options.metadata_endpoint.clone())],
        };
        let given = settings
            .into_iter()
            .filter_map(|(key, value)| Some((key, value?)));
        let builder = given.fold(builder, |builder, (key, value)| {
            builder.with_config(key, value)
        });
        Ok(Self::of(KeySource::Library(Arc::clone(
            builder.build()?.credentials(),
        ))))
    }

    fn of(source: KeySource) -> Self {
        Self {
            source,
            recent: Mutex::default(),
        }
    }

    /// `text` without the secrets of the latest requests.
    pub(super) fn hide(&self, text: String) -> String {
        let recent = self.recent.lock();
        let secrets = (recent.iter()).flat_map(|keys| keys.token.iter().chain([&keys.secret_key]));
        secrets.fold(text, |text, secret| text.replace(secret, "(secret)"))
    }

    async fn current(&self) -> Result<Arc<AwsCredential>> {
        let failed = |cause: String| Error::store("get the keys for S3", cause);
        let keys = match &self.source {
            KeySource::Library(provider) => {
                let keys = provider.get_credential().await;
                keys.map_err(|error| failed(causes(&error)))?
            }
            KeySource::Profile(name, credentials, config) => {
                let (name, credentials, config) =
                    (name.clone(), credentials.clone(), config.clone());
                let read = move || Profile::read(&name, &credentials, &config)?.keys();
                Arc::new(blocking(move || read().map_err(failed)).await?)
            }
        };
        // The library panics if it cannot put a key into a header.
        if !([&keys.key_id, &keys.secret_key]
            .into_iter()
            .chain(&keys.token))
        .all(|key| is_key(key))
        {
            return Err(failed(
                "a key is empty, or has a space or a control character".to_owned(),
            ));
        }
        let mut recent = self.recent.lock();
        if !recent.contains(&keys) {
            recent.truncate(RECENT_MAX - 1);
            recent.push_front(Arc::clone(&keys));
        }
        Ok(keys)
    }
}

impl CredentialProvider for Credentials {
    type Credential = AwsCredential;

    fn get_credential<'this, 'future>(
        &'this self,
    ) -> BoxFuture<'future, object_store::Result<Arc<AwsCredential>>>
    where
        'this: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            self.current()
                .await
                .map_err(|error| object_store::Error::Generic {
                    store: "S3",
                    source: Box::new(error),
                })
        })
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

pub(super) fn is_key(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic())
}

/// The text of an error, with its innermost cause.
pub(super) fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    let text = error.to_string();
    let innermost = std::iter::successors(Some(error), |error| error.source()).last();
    match innermost.map(ToString::to_string) {
        Some(cause) if !text.contains(&cause) => format!("{text}: {cause}"),
        _ => text,
    }
}
