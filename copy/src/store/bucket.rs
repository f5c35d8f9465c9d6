//! A backup in an S3-compatible store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientOptions, ObjectStore, ObjectStoreExt, PutMode, PutPayload, RetryConfig,
    UpdateVersion,
};

use crate::error::{Error, Result};
use crate::store::credentials::{Credentials, causes, is_key};
use crate::store::files::{Stored, check_size, number_of};
use crate::store::profile::Profile;
use crate::store::s3_options::{S3Credentials, S3Options};
use crate::store::upload::{SILENCE_MAX, pieces, while_progressing};

/// How long the lookup and the connection may take. Each silent name server costs 5 s, and the
/// system's resolver asks up to three of them twice.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(35);
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(1),
        base: 2.0,
    },
    max_retries: 6,
    retry_timeout: Duration::from_secs(20),
};

#[derive(Clone)]
pub(super) struct Bucket {
    client: Arc<AmazonS3>,
    /// Has no read timeout, which would also run while a body is being sent.
    uploads: Arc<AmazonS3>,
    name: String,
    prefix: Path,
    /// Servers repeat parts of a request in their errors.
    credentials: Arc<Credentials>,
    /// Whether the server has refused an `If-Match` that was true.
    lacks_if_match: Arc<AtomicBool>,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "s3://{}/{}", self.name, self.prefix)
    }
}

impl Bucket {
    /// `path` is `BUCKET/PREFIX`.
    pub(super) fn new(path: &str, options: &S3Options) -> Result<Self> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let (true, Ok(prefix)) = (is_word(name, "-._"), Path::parse(prefix)) else {
            return Err(Error::refused(
                "the name of the bucket or the prefix is invalid",
                "write s3://BUCKET/PREFIX, and give the keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        };
        let options = &with_profile(options)?;
        check(options)?;
        let plain = (options.endpoint.iter()).any(|url| url.starts_with("http://"));
        // Without TLS, a machine that has no CA certificates works too.
        let http = |certificates: bool| {
            ClientOptions::new()
                .with_timeout_disabled()
                .with_connect_timeout(CONNECT_TIMEOUT)
                .with_no_system_certificates(!certificates)
                .with_allow_http(plain)
        };
        let builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(options.region.as_deref().unwrap_or("us-east-1"))
            .with_retry(RETRIES);
        let refused = |error: object_store::Error| {
            Error::refused(
                format!("cannot set up the client for S3: {}", causes(&error)),
                "check the endpoint, and that this machine has CA certificates; SSL_CERT_FILE names a file with them",
            )
        };
        let for_keys = builder
            .clone()
            .with_client_options(http(keys_need_tls(options)).with_timeout(SILENCE_MAX));
        let credentials = Arc::new(Credentials::new(options, for_keys).map_err(refused)?);
        let mut builder = builder
            .with_client_options(http(!plain))
            .with_credentials(Arc::<Credentials>::clone(&credentials))
            // Object Lock requires a checksum. The signature needs the same hash, so it costs
            // nothing.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_disable_bulk_delete(true);
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        let reading = builder
            .clone()
            .with_client_options(http(!plain).with_read_timeout(SILENCE_MAX));
        Ok(Self {
            client: Arc::new(reading.build().map_err(refused)?),
            uploads: Arc::new(builder.build().map_err(refused)?),
            name: name.to_owned(),
            prefix,
            credentials,
            lacks_if_match: Arc::default(),
        })
    }

    pub(super) async fn read(&self, name: &str) -> Result<Option<Stored>> {
        let failed = |error| self.failed("read", name, &error);
        let found = match self.client.get(&self.path(name)).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            other => other.map_err(failed)?,
        };
        check_size(name, found.meta.size)?;
        let version = found.meta.e_tag.clone();
        let bytes = found.bytes().await.map_err(failed)?;
        Ok(Some(Stored { bytes, version }))
    }

    pub(super) async fn put(&self, name: &str, bytes: Bytes, replace: bool) -> Result<bool> {
        let mode = if replace {
            PutMode::Overwrite
        } else {
            PutMode::Create
        };
        match self.send(name, bytes, mode).await? {
            Ok(()) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) if !replace => Ok(false),
            Err(error) => Err(self.failed("write", name, &error)),
        }
    }

    /// Replaces a file if it still has this ETag, and returns whether it has.
    pub(super) async fn update(&self, name: &str, version: &str, bytes: Bytes) -> Result<bool> {
        if !self.lacks_if_match.load(Ordering::Relaxed) {
            let mode = PutMode::Update(UpdateVersion {
                e_tag: Some(version.to_owned()),
                version: None,
            });
            match self.send(name, bytes.clone(), mode).await? {
                Ok(()) => return Ok(true),
                Err(object_store::Error::Precondition { .. }) => {}
                Err(error) if causes(&error).contains("NotImplemented") => {}
                Err(error) => return Err(self.failed("write", name, &error)),
            }
            let stored = self.read(name).await?;
            if stored.is_none_or(|stored| stored.version.as_deref() != Some(version)) {
                return Ok(false);
            }
            tracing::info!("the server does not support If-Match; files are replaced without it");
            self.lacks_if_match.store(true, Ordering::Relaxed);
        }
        self.put(name, bytes, true).await
    }

    async fn send(
        &self,
        name: &str,
        bytes: Bytes,
        mode: PutMode,
    ) -> Result<object_store::Result<()>> {
        let (client, path) = (Arc::clone(&self.uploads), self.path(name));
        // The signature includes a hash of the content, so the request gets another thread.
        let runtime = tokio::runtime::Handle::current();
        let request = async move {
            let body: PutPayload = pieces(&bytes).collect();
            drop(bytes);
            let sending = client.put_opts(&path, body.clone(), mode.into());
            let answer = while_progressing(body.as_ref(), sending).await;
            answer.ok_or_else(|| object_store::Error::Generic {
                store: "S3",
                source: format!("the upload has made no progress for {SILENCE_MAX:?}").into(),
            })?
        };
        crate::task::blocking(move || Ok(runtime.block_on(request).map(drop))).await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        match self.client.delete(&self.path(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failed("delete", name, &error)),
        }
    }

    pub(super) async fn list(&self, directory: &str) -> Result<Vec<u64>> {
        let mut numbers = Vec::new();
        let mut files = self.client.list(Some(&self.path(directory)));
        while let Some(file) = files.next().await {
            let file = file.map_err(|error| self.failed("list", directory, &error))?;
            numbers.extend(file.location.filename().and_then(number_of));
        }
        Ok(numbers)
    }

    pub(super) async fn subdirectories(&self, directory: &str) -> Result<Vec<String>> {
        let prefix = self.path(directory);
        let listed = self.client.list_with_delimiter(Some(&prefix)).await;
        let listed = listed.map_err(|error| self.failed("list", directory, &error))?;
        // A server that ignores the delimiter lists the files.
        let files = listed.objects.into_iter().map(|file| file.location);
        let paths = files.chain(listed.common_prefixes);
        let names =
            paths.filter_map(|path| Some(path.prefix_match(&prefix)?.next()?.as_ref().to_owned()));
        Ok(names.collect())
    }

    pub(super) async fn list_after(
        &self,
        directory: &str,
        after: &str,
    ) -> Result<(Vec<(String, u64)>, bool)> {
        /// What S3 sends in one response.
        const PAGE: usize = 1000;
        let (prefix, offset) = (
            self.path(directory),
            self.path(&format!("{directory}/{after}")),
        );
        let mut files = self
            .client
            .list_with_offset(Some(&prefix), &offset)
            .take(PAGE);
        let mut page = Vec::new();
        while let Some(file) = files.next().await {
            let file = file.map_err(|error| self.failed("list", directory, &error))?;
            let name = file.location.filename().unwrap_or_default();
            page.push((name.to_owned(), file.size));
        }
        let is_full = page.len() == PAGE;
        page.retain(|(name, _)| name.as_str() > after);
        page.sort();
        Ok((page, is_full))
    }

    fn path(&self, name: &str) -> Path {
        let parts = self.prefix.parts().chain(name.split('/').map(Into::into));
        parts.collect()
    }

    fn failed(&self, verb: &str, name: &str, error: &object_store::Error) -> Error {
        let cause = self.credentials.hide(causes(error));
        let cause = match (
            error_response(&cause),
            cause.contains("cannot get the keys"),
        ) {
            (Some(response), true) => format!("cannot get the keys for S3: {response}"),
            (response, _) => response.unwrap_or(cause),
        };
        let cause: String = cause
            .replace(char::is_control, " ")
            .chars()
            .take(600)
            .collect();
        let path = self.path(name);
        Error::store(format!("{verb} s3://{}/{path}", self.name), cause)
    }
}

/// The options, with the region and the endpoint of their profile as defaults.
fn with_profile(options: &S3Options) -> Result<S3Options> {
    let mut options = options.clone();
    if let Some(S3Credentials::Profile {
        name,
        credentials_file,
        config_file,
    }) = &options.credentials
    {
        let refused = |message: String| {
            let help = "name a profile that has aws_access_key_id and aws_secret_access_key; `aws configure export-credentials` prints the keys of any other";
            Error::refused(message, help)
        };
        let profile = Profile::read(name, credentials_file, config_file).map_err(refused)?;
        profile.keys().map_err(refused)?;
        options.region = options.region.or_else(|| profile.get("region"));
        options.endpoint = options.endpoint.or_else(|| profile.endpoint());
    }
    Ok(options)
}

/// The URL that is asked for keys, unless it is Amazon's default.
fn keys_url(options: &S3Options) -> Option<&String> {
    match &options.credentials {
        Some(S3Credentials::WebIdentity { endpoint, .. }) => endpoint.as_ref(),
        Some(S3Credentials::Container { url, .. }) => Some(url),
        None if options.keys.is_none() => options.metadata_endpoint.as_ref(),
        _ => None,
    }
}

fn keys_need_tls(options: &S3Options) -> bool {
    let is_web_identity = matches!(options.credentials, Some(S3Credentials::WebIdentity { .. }));
    keys_url(options).map_or(is_web_identity, |url| url.starts_with("https://"))
}

/// The code and the message of an error response in XML.
fn error_response(text: &str) -> Option<String> {
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once(&format!("</{name}>"))?.0)
    };
    Some(format!("{} ({})", element("Message")?, element("Code")?))
}

fn is_word(text: &str, punctuation: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    !text.is_empty() && text.chars().all(allowed)
}

/// Refuses options with which no request can be built, or which would ask for keys elsewhere.
fn check(options: &S3Options) -> Result<()> {
    if options.keys.is_none() && options.credentials.is_none() && !options.instance_role {
        return Err(Error::refused(
            "there are no keys for S3",
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use --s3-profile, --s3-web-identity, --s3-container-role or --s3-instance-role",
        ));
    }
    let keys = options.keys.iter().flat_map(|(id, secret)| [id, secret]);
    if !keys.chain(&options.session_token).all(|key| is_key(key)) {
        return Err(Error::refused(
            "a key for S3 is empty, or has a space or a control character",
            "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN",
        ));
    }
    if !options.region.iter().all(|region| is_word(region, "-_")) {
        return Err(Error::refused(
            "the region for S3 is invalid",
            "write a name such as eu-central-1",
        ));
    }
    if !options.endpoint.iter().all(|url| is_endpoint(url)) {
        return Err(Error::refused(
            "the endpoint for S3 is invalid",
            "write https://HOST[:PORT] or http://HOST[:PORT], without keys",
        ));
    }
    // The query of a container's URL may have any characters that a URL can have.
    let is_url = |url: &String| is_key(url) && url.split('?').next().is_some_and(is_endpoint);
    if !keys_url(options).is_none_or(is_url) {
        return Err(Error::refused(
            "the URL that is to be asked for the keys for S3 is invalid",
            "write https://HOST[:PORT][/PATH] or http://HOST[:PORT][/PATH] in its variable",
        ));
    }
    Ok(())
}

fn is_endpoint(url: &str) -> bool {
    let Some(("http" | "https", rest)) = url.split_once("://") else {
        return false;
    };
    let address = rest.split('/').next().unwrap_or_default();
    let host = match address.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => address,
    };
    let is_host = match host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
    {
        Some(ip) => ip.parse::<std::net::Ipv6Addr>().is_ok(),
        None if host.chars().all(|c| c.is_ascii_digit() || c == '.') => {
            host.parse::<std::net::Ipv4Addr>().is_ok()
        }
        None => is_word(host, "-._"),
    };
    is_host && is_word(rest, "-._:/[]")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_make_no_valid_request_are_refused() {
        let valid = S3Options {
            keys: Some(("id".to_owned(), "se/cr+et".to_owned())),
            ..S3Options::default()
        };
        let refusal = |change: fn(&mut S3Options)| {
            let mut options = valid.clone();
            change(&mut options);
            check(&options).unwrap_err().to_string()
        };
        check(&valid).unwrap();
        assert!(refusal(|options| options.keys = None).contains("no keys"));
        assert!(refusal(|options| options.session_token = Some("a\n".into())).contains("a key"));
        assert!(refusal(|options| options.region = Some("eu west".into())).contains("region"));
        assert!(is_endpoint("http://127.0.0.1:9000") && is_endpoint("https://[::1]/s3"));
        for url in [
            "localhost",
            "http://",
            "http://a:b@localhost",
            "http://localhost:65536",
        ] {
            assert!(!is_endpoint(url), "{url}");
        }
    }
}
