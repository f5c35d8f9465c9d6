//! A backup in an S3-compatible store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientOptions, ObjectStore, ObjectStoreExt, PutMode, RetryConfig,
};

use crate::error::{Error, Result};
use crate::store::files::{check_size, number_of};
use crate::store::s3_options::S3Options;

/// How long one request may take: a file of 8 MiB at 70 KiB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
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
    name: String,
    prefix: Path,
    /// Servers repeat parts of a request in their errors.
    secrets: Vec<String>,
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
        check(options)?;
        let plain = (options.endpoint.iter()).any(|url| url.starts_with("http://"));
        // Without TLS, a machine that has no CA certificates works too.
        let http = ClientOptions::new()
            .with_timeout(REQUEST_TIMEOUT)
            .with_no_system_certificates(plain);
        let mut builder = AmazonS3Builder::new()
            .with_client_options(http.with_allow_http(plain))
            .with_bucket_name(name)
            .with_region(options.region.as_deref().unwrap_or("us-east-1"))
            .with_disable_bulk_delete(true)
            .with_retry(RETRIES);
        let mut secrets = Vec::new();
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if let Some((id, secret)) = &options.keys {
            builder = builder
                .with_access_key_id(id)
                .with_secret_access_key(secret);
            secrets.push(secret.clone());
        }
        if let Some(token) = &options.session_token {
            builder = builder.with_token(token);
            secrets.push(token.clone());
        }
        let client = builder.build().map_err(|error| {
            Error::refused(
                format!("cannot set up the client for S3: {}", causes(&error)),
                "check the endpoint, and that this machine has CA certificates; SSL_CERT_FILE names a file with them",
            )
        })?;
        Ok(Self {
            client: Arc::new(client),
            name: name.to_owned(),
            prefix,
            secrets,
        })
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let failed = |error| self.failed("read", name, &error);
        let found = match self.client.get(&self.path(name)).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            other => other.map_err(failed)?,
        };
        check_size(name, found.meta.size)?;
        found.bytes().await.map(Some).map_err(failed)
    }

    pub(super) async fn put(&self, name: &str, bytes: Bytes, replace: bool) -> Result<bool> {
        let mode = match replace {
            true => PutMode::Overwrite,
            false => PutMode::Create,
        };
        let (client, path) = (Arc::clone(&self.client), self.path(name));
        // The signature includes a hash of the content, so the request gets another thread.
        let runtime = tokio::runtime::Handle::current();
        let request = async move { client.put_opts(&path, bytes.into(), mode.into()).await };
        match crate::task::blocking(move || Ok(runtime.block_on(request))).await? {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(self.failed("write", name, &error)),
        }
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

    fn path(&self, name: &str) -> Path {
        let parts = self.prefix.parts().chain(name.split('/').map(Into::into));
        parts.collect()
    }

    fn failed(&self, verb: &str, name: &str, error: &object_store::Error) -> Error {
        let hide = |text: String, secret: &String| text.replace(secret, "(secret)");
        let cause = self.secrets.iter().fold(causes(error), hide);
        let cause = error_response(&cause).unwrap_or(cause);
        let cause: String = cause.replace('\n', " ").chars().take(600).collect();
        let path = self.path(name);
        Error::store(format!("{verb} s3://{}/{path}", self.name), cause)
    }
}

/// The text of an error, with its innermost cause.
fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    let text = error.to_string();
    let innermost = std::iter::successors(Some(error), |error| error.source()).last();
    match innermost.map(ToString::to_string) {
        Some(cause) if !text.contains(&cause) => format!("{text}: {cause}"),
        _ => text,
    }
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
    if options.keys.is_none() && !options.instance_role {
        return Err(Error::refused(
            "there are no keys for S3",
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use --s3-instance-role on a machine with a role",
        ));
    }
    let keys = options.keys.iter().flat_map(|(id, secret)| [id, secret]);
    let printable = |text: &String| !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic());
    if !keys.chain(&options.session_token).all(printable) {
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
