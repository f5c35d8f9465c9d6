//! The client settings of a command: options override environment variables, which override the
//! context.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::{Client, ClientBuilder, ErrorCode, OpenSpool, Spool};
use quorate_certs::CertificateReport;

use crate::client::known_cluster::ClusterCache;
use crate::client::tunnel_file::{self, TUNNEL_KEYS};
use crate::failure::{Exit, Failure};
use crate::process::signals::Stop;

/// The sections of client settings.
const SECTIONS: [&str; 6] = ["client", "producer", "spool", "subscribe", "read", "topic"];
/// The settings that name a cluster. They always come from one source.
pub(crate) const TARGET_KEYS: [&str; 2] = ["client.servers", "client.tunnel"];
/// How to choose a cluster.
pub(crate) const NO_SERVERS_HELP: &str =
    "start a cluster with `quorate dev`, select one with `quorate ctx use NAME`, or use --servers";
const NO_IDENTITY_HELP: &str = "get a context with `quorate join TOKEN` or `quorate dev`, select one with \
    `quorate ctx use NAME`, or name the files with --ca-file, --cert-file and --key-file";
const DROPPED_TUNNEL_HELP: &str = "name a gateway of those servers with --set client.tunnel=ADDRESS; \
    without one, UDP must reach them, with client.transport=auto and an empty client.proxy";
/// Enough to send the close message; its answer is not awaited.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(20);

/// The connection options.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ConnectionOptions {
    /// Use this context instead of the selected one
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Addresses of brokers, such as b1.example.com:4747,b2.example.com:4747; the client finds the
    /// others
    #[arg(long, value_name = "A:P,B:P")]
    pub(crate) servers: Option<String>,
    /// CA certificate (PEM) that verifies the brokers
    #[arg(long = "ca-file", value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Certificate (PEM) of this client
    #[arg(long = "cert-file", value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// Private key (PEM) of this client
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
}

impl ConnectionOptions {
    /// These options, with missing ones from `outer`.
    pub(crate) fn or(self, outer: &Self) -> Self {
        Self {
            context: self.context.or_else(|| outer.context.clone()),
            servers: self.servers.or_else(|| outer.servers.clone()),
            ca: self.ca.or_else(|| outer.ca.clone()),
            cert: self.cert.or_else(|| outer.cert.clone()),
            key_file: self.key_file.or_else(|| outer.key_file.clone()),
        }
    }
}

/// The source of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Context(String),
    /// The directory with the certificate of a program.
    Directory,
    Variable(String),
    Flag,
}

impl Source {
    /// A source overrides those with a lower rank.
    const fn rank(&self) -> u8 {
        match self {
            Self::Context(_) => 0,
            Self::Directory => 1,
            Self::Variable(_) => 2,
            Self::Flag => 3,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Context(name) => write!(f, "from context `{name}`"),
            Self::Variable(name) => write!(f, "from the environment: {name}"),
            Self::Directory => f.write_str("from the directory of the certificate"),
            Self::Flag => f.write_str("from the command line"),
        }
    }
}

/// Settings with their sources, by key.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    values: BTreeMap<String, (String, Source)>,
    context: Option<String>,
    /// The cached cluster metadata of the context or the directory.
    known: Option<ClusterCache>,
    /// The tunnel that a stronger source has overridden.
    dropped_tunnel: Option<(String, Source)>,
}

impl fmt::Debug for Settings {
    /// Omits the values: one may be a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

impl Settings {
    /// Merges the context, the environment, `--set` and the options of `target`; later ones
    /// override earlier ones.
    pub(crate) fn resolve(
        target: &ConnectionOptions,
        overrides: &[(String, String)],
    ) -> Result<Self, Failure> {
        let mut settings = Self::default();
        if let Some((name, values, known)) = chosen_context(target)? {
            settings.add_context(&name, values);
            settings.known = Some(known);
        }
        for set in quorate::environment_options(target.context.as_deref())? {
            settings.add_variable(set.name, set.option, set.value);
        }
        for (name, value) in overrides {
            settings.flag(name, value.clone());
        }
        if let Some(servers) = &target.servers {
            settings.flag("client.servers", servers.clone());
        }
        let files = [
            ("ca_file", target.ca.as_ref()),
            ("cert_file", target.cert.as_ref()),
            ("key_file", target.key_file.as_ref()),
        ];
        for (name, path) in files {
            if let Some(path) = path {
                settings.flag(&format!("client.{name}"), path.display().to_string());
            }
        }
        settings.check_identity_files()?;
        if let Some(name) = &target.context
            && let Some((_, Source::Variable(_))) = settings.overriding_target()
            && let Some(id) = quorate::check_named_context(name)?
            && settings.get("client.cluster_id").is_none_or(str::is_empty)
        {
            settings.flag("client.cluster_id", id.to_string());
        }
        Ok(settings)
    }

    /// Checks the paths of certificate files before any message contains them: a value may be the
    /// text of the private key.
    fn check_identity_files(&self) -> Result<(), Failure> {
        for key in ["client.ca_file", "client.cert_file", "client.key_file"] {
            if let Some((value, source)) = self.values.get(key) {
                if value.is_empty() {
                    let message = format!("`{key}` is empty, not the path of a file");
                    return Err(Failure::usage(message).with_cause(source.to_string()));
                }
                let checked = Client::builder().try_set(key, value);
                checked.map_err(|error| self.with_source(error))?;
            }
        }
        Ok(())
    }

    /// Sets a value as if it were an option.
    pub(crate) fn flag(&mut self, key: &str, value: impl Into<String>) {
        self.insert(key.to_owned(), value.into(), Source::Flag);
    }

    /// Sets a value. The file and the text of one part of the identity replace each other.
    /// Servers or a tunnel replace both of a weaker source, which may lead to another cluster.
    fn insert(&mut self, key: String, value: String, source: Source) {
        if TARGET_KEYS.contains(&key.as_str()) && !value.is_empty() {
            if let Some(tunnel @ (address, earlier)) = self.values.get("client.tunnel")
                && !address.is_empty()
                && earlier.rank() < source.rank()
            {
                self.dropped_tunnel = Some(tunnel.clone());
            }
            self.values.retain(|key, (_, earlier)| {
                !TARGET_KEYS.contains(&key.as_str()) || earlier.rank() >= source.rank()
            });
        }
        for (suffix, other) in [("_file", "_pem"), ("_pem", "_file")] {
            if let Some(part) = key.strip_suffix(suffix) {
                self.values.remove(&format!("{part}{other}"));
            }
        }
        self.values.insert(key, (value, source));
    }

    /// Uses the certificate in a directory. If `quorate join` wrote it, its cluster takes the place
    /// of the context's.
    pub(crate) fn use_directory(&mut self, directory: &Path) -> Result<(), Failure> {
        let known = ClusterCache::in_directory(directory);
        let mut stored = tunnel_file::read(directory)?;
        let servers = known.content.brokers.join(",");
        let context_id = self.known.as_ref().and_then(|cache| cache.content.id);
        // The context's tunnel serves a directory without one, if both have the same cluster.
        if stored.is_empty() && context_id.is_some() && context_id == known.content.id {
            stored.extend(self.pairs());
            stored.retain(|key, _| TUNNEL_KEYS.contains(&key.as_str()));
        }
        self.known = (!servers.is_empty()).then_some(known);
        if self.known.is_some() {
            stored.insert("client.servers".to_owned(), servers);
        }
        if self.overriding_target().is_some() {
            stored.retain(|key, _| !TARGET_KEYS.contains(&key.as_str()));
        } else if !stored.is_empty() {
            self.values.retain(|key, (_, source)| {
                !TUNNEL_KEYS.contains(&key.as_str()) || !matches!(source, Source::Context(_))
            });
        }
        for (key, value) in stored {
            if self.get(&key).is_none() || self.is_stored(&key) {
                self.insert(key, value, Source::Directory);
            }
        }
        for (key, file) in identity_files(directory) {
            self.insert(key.to_owned(), file, Source::Directory);
        }
        Ok(())
    }

    /// The setting with which the environment or the command line names a cluster, and its source.
    pub(crate) fn overriding_target(&self) -> Option<(&'static str, &Source)> {
        TARGET_KEYS.into_iter().find_map(|key| {
            let (value, source) = self.values.get(key)?;
            (!value.is_empty() && !self.is_stored(key)).then_some((key, source))
        })
    }

    /// Whether a setting comes from the context or the directory.
    fn is_stored(&self, key: &str) -> bool {
        matches!(
            self.values.get(key),
            Some((_, Source::Context(_) | Source::Directory))
        )
    }

    /// The cached cluster metadata, unless the CA was overridden: that may be another cluster.
    fn known(&self) -> Option<&ClusterCache> {
        self.known
            .as_ref()
            .filter(|_| self.is_stored("client.ca_file"))
    }

    /// The same settings, with the cached cluster id and brokers added.
    pub(crate) fn with_known(&self) -> Self {
        let mut all = self.clone();
        let Some(ClusterCache { content, .. }) = self.known() else {
            return all;
        };
        if let Some(id) = content
            .id
            .filter(|_| self.get("client.cluster_id").is_none())
        {
            all.flag("client.cluster_id", id.to_string());
        }
        if let Some((servers, _)) = all
            .values
            .get_mut("client.servers")
            .filter(|_| self.is_stored("client.servers"))
        {
            let mut list = addresses(servers).map(str::to_owned).collect();
            content.extend(&mut list);
            *servers = list.join(",");
        }
        all
    }

    /// Sets a value if it is present.
    pub(crate) fn flag_if(&mut self, key: &str, value: Option<impl Into<String>>) {
        if let Some(value) = value {
            self.flag(key, value);
        }
    }

    /// All settings as pairs of key and value.
    pub(crate) fn pairs(&self) -> Vec<(String, String)> {
        let values = self.values.iter();
        values
            .map(|(key, (value, _))| (key.clone(), value.clone()))
            .collect()
    }

    /// The value of a setting.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|(value, _)| value.as_str())
    }

    /// The client's certificate, from its text or its file. Connecting reports why it cannot be
    /// read.
    pub(crate) fn certificate(&self) -> Option<CertificateReport> {
        match self.get("client.cert_pem") {
            Some(text) => quorate_certs::inspect_text(text),
            None => quorate_certs::inspect(Path::new(self.get("client.cert_file")?)).ok(),
        }
    }

    /// The context in use.
    pub(crate) fn context(&self) -> Option<&str> {
        self.context.as_deref()
    }

    /// Connects with these settings; returns when a broker has accepted the client.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        self.connect_with(Client::builder()).await
    }

    /// Like [`connect`](Self::connect); `builder` carries the options that cannot be given as
    /// settings.
    pub(crate) async fn connect_with(&self, builder: ClientBuilder) -> Result<Client, Failure> {
        // The option may be set for an application. A command reports at once why it cannot
        // connect.
        let builder = self.apply(builder)?.set("client.connect", "eager");
        let client = builder.await.map_err(|error| self.with_source(error))?;
        if let Some(known) = self.known()
            // The client has the answer cached; the call would wait only if the connection is
            // already closed.
            && let Ok(Ok(cluster)) = tokio::time::timeout(Duration::ZERO, client.admin().cluster()).await
            && let Err(error) = known.update(&cluster)
        {
            tracing::debug!(file = %known.path.display(), %error, "cannot record the brokers of the cluster");
        }
        Ok(client)
    }

    fn apply(&self, builder: ClientBuilder) -> Result<ClientBuilder, Failure> {
        self.check_target()?;
        let values = self.with_known().values.into_iter();
        Ok(values.fold(builder, |builder, (key, (value, _))| {
            builder.set(&key, &value)
        }))
    }

    /// Opens a spool with these settings. Needs no broker.
    pub(crate) async fn open_spool(
        &self,
        directory: &Path,
        topic: &str,
        adjust: impl FnOnce(OpenSpool) -> OpenSpool,
    ) -> Result<Spool, Failure> {
        let opening = adjust(self.apply(Client::builder())?.spool(directory, topic));
        opening.await.map_err(|error| self.with_source(error))
    }

    /// Connects, runs `work` and closes the connection, so that no broker waits for this client.
    pub(crate) async fn with_client<T>(
        &self,
        work: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut stop = Stop::listen()?;
        let interrupted = || Failure::silent(Exit::Interrupted);
        let client = tokio::select! {
            client = self.connect() => client?,
            () = stop.requested() => return Err(interrupted()),
        };
        let result = tokio::select! {
            result = work(&client) => result,
            () = stop.requested() => Err(interrupted()),
        };
        disconnect(&client).await;
        result
    }

    /// Adds the source of the setting that an error is about.
    fn with_source(&self, error: quorate::Error) -> Failure {
        let text = error.to_string();
        let named = |key: &str| text.contains(&format!("`{key}`"));
        // The certificates of a context may belong to another cluster than the brokers.
        let refusals = [
            ErrorCode::TLS,
            ErrorCode::IDENTITY_REJECTED,
            ErrorCode::WRONG_CLUSTER,
        ];
        if refusals.contains(&error.code())
            && let Some((_, Source::Context(name))) = self.values.get("client.cert_file")
        {
            let cause = format!("the certificates are from context `{name}`");
            return Failure::from(error).with_cause(cause);
        }
        if let Some((address, source)) = &self.dropped_tunnel
            && self.get("client.tunnel").is_none()
            && (error.code() == ErrorCode::CONNECT || named("client.tunnel"))
        {
            let cause = format!("overriding the servers drops the tunnel {address} ({source})");
            return Failure::from(error)
                .with_cause(cause)
                .with_help(DROPPED_TUNNEL_HELP);
        }
        if error.code() == ErrorCode::IDENTITY_FILES && self.lacks_identity() {
            return Failure::from(error).with_help(NO_IDENTITY_HELP);
        }
        let source = self
            .values
            .iter()
            .find(|(key, _)| named(key))
            .map(|(_, set)| set);
        match source {
            Some((value, source)) if error.code() == ErrorCode::INVALID_ARGUMENT => {
                let is_empty = if value.is_empty() {
                    ", where it is empty"
                } else {
                    ""
                };
                Failure::from(error).with_cause(format!("{source}{is_empty}"))
            }
            _ => Failure::from(error),
        }
    }

    /// Whether the CA, the certificate or the key is given neither as a file nor as text.
    fn lacks_identity(&self) -> bool {
        let has = |part: &str, form: &str| self.get(&format!("client.{part}_{form}")).is_some();
        ["ca", "cert", "key"]
            .iter()
            .any(|part| !has(part, "file") && !has(part, "pem"))
    }

    /// Whether the settings name brokers or a tunnel.
    pub(crate) fn has_target(&self) -> bool {
        let tunnel = self
            .get("client.tunnel")
            .filter(|address| !address.is_empty());
        tunnel.or_else(|| self.get("client.servers")).is_some()
    }

    fn check_target(&self) -> Result<(), Failure> {
        if self.has_target() {
            return Ok(());
        }
        let failure = match &self.context {
            Some(name) => Failure::usage(format!("context `{name}` has no servers")),
            None => Failure::usage("no broker to connect to, because no context is selected"),
        };
        Err(failure.with_help(NO_SERVERS_HELP))
    }

    fn add_context(&mut self, name: &str, settings: Vec<(String, String)>) {
        self.context = Some(name.to_owned());
        for (key, value) in settings {
            self.insert(key, value, Source::Context(name.to_owned()));
        }
    }

    fn add_variable(&mut self, name: String, option: String, value: String) {
        self.insert(option, value, Source::Variable(name));
    }
}

/// Finishes a renewal of the certificate that is due. Then closes the connection, so that the
/// broker frees its resources immediately.
pub(crate) async fn disconnect(client: &Client) {
    client.finish_renewal().await;
    // A close that is cancelled leaves the client open, and the end of the program waits for it.
    let limit = CLOSE_TIMEOUT + Duration::from_millis(100);
    let _ = tokio::time::timeout(limit, client.close(CLOSE_TIMEOUT)).await;
}

/// The addresses in the setting `client.servers`.
pub(crate) fn addresses(servers: &str) -> impl Iterator<Item = &str> {
    let list = servers
        .trim_start_matches("quorate://")
        .trim_end_matches('/');
    list.split(',')
        .map(str::trim)
        .filter(|server| !server.is_empty())
}

/// The settings for the files `ca.pem`, `cert.pem` and `key.pem` in a directory.
pub(crate) fn identity_files(directory: &Path) -> [(&'static str, String); 3] {
    [
        ("client.ca_file", "ca.pem"),
        ("client.cert_file", "cert.pem"),
        ("client.key_file", "key.pem"),
    ]
    .map(|(key, file)| (key, directory.join(file).display().to_string()))
}

/// The settings of a context with these servers and the files in a directory.
pub(crate) fn of_context(servers: &str, directory: &Path) -> Vec<(String, String)> {
    let servers = ("client.servers", servers.to_owned());
    let all = [servers].into_iter().chain(identity_files(directory));
    all.map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Whether a setting belongs to clients and not to brokers.
pub(crate) fn is_client_setting(key: &str) -> bool {
    SECTIONS.iter().any(|section| in_section(key, section))
}

fn in_section(key: &str, section: &str) -> bool {
    key.strip_prefix(section)
        .is_some_and(|rest| rest.starts_with('.'))
}

/// The name of a context, its settings, and its cached cluster metadata.
type Chosen = (String, Vec<(String, String)>, ClusterCache);

/// The selected context and its client settings.
fn chosen_context(target: &ConnectionOptions) -> Result<Option<Chosen>, Failure> {
    let named = target.context.as_deref();
    let contexts = match quorate::Contexts::load() {
        Ok(contexts) => contexts,
        // With --servers the context file is not needed, unless the user also names a context.
        Err(_) if target.servers.is_some() && !is_context_named(named) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let Some(name) = contexts.chosen(named) else {
        return Ok(None);
    };
    let settings = contexts.options(&name)?;
    let known = ClusterCache::of_context(&contexts, &name);
    Ok(Some((name, settings, known)))
}

fn is_context_named(flag: Option<&str>) -> bool {
    flag.is_some() || std::env::var_os("QUORATE_CONTEXT").is_some_and(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_override_environment_and_context() {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let mut settings = Settings::default();
        let context = ["client.servers", "client.ca_file", "client.client_id"];
        settings.add_context("prod", context.map(|key| pair(key, "context")).to_vec());
        for key in ["ca_file", "client_id"] {
            let name = format!("QUORATE_CLIENT__{}", key.to_uppercase());
            settings.add_variable(name, format!("client.{key}"), "env".to_owned());
        }
        settings.flag("client.client_id", "flag");
        let found: Vec<_> = context
            .map(|key| settings.get(key).unwrap().to_owned())
            .into();
        assert_eq!(found, ["context", "env", "flag"]);
        assert_eq!(settings.values.len(), 3);
        assert_eq!(settings.context(), Some("prod"));
    }

    #[test]
    fn text_of_a_key_is_refused_and_not_shown() {
        let mut settings = Settings::default();
        let key = "-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----";
        settings.flag("client.key_file", key);
        let failure = settings.check_identity_files().unwrap_err().to_string();
        assert!(failure.contains("from the command line"), "{failure}");
        assert!(!failure.contains("MIGH"), "{failure}");
    }

    #[test]
    fn file_and_text_of_a_key_replace_each_other() {
        let mut settings = Settings::default();
        settings.flag("client.key_file", "context.pem");
        settings.flag("client.key_pem", "MIGH");
        assert_eq!(format!("{settings:?}"), r#"{"client.key_pem"}"#);
        settings.flag("client.key_file", "flag.pem");
        assert_eq!(format!("{settings:?}"), r#"{"client.key_file"}"#);
    }

    #[test]
    fn empty_variable_is_named() {
        let mut settings = Settings::default();
        let (name, key) = ("QUORATE_CLIENT__KEY_FILE", "client.key_file");
        settings.add_variable(name.to_owned(), key.to_owned(), String::new());
        let failure = settings.check_identity_files().unwrap_err().to_string();
        assert!(
            failure.contains("is empty") && failure.contains(name),
            "{failure}"
        );
    }

    #[test]
    fn option_after_the_command_overrides_the_global_one() {
        let outer = ConnectionOptions {
            servers: Some("a".to_owned()),
            ..ConnectionOptions::default()
        };
        let inner = ConnectionOptions {
            servers: Some("b".to_owned()),
            ..ConnectionOptions::default()
        };
        assert_eq!(inner.or(&outer).servers.as_deref(), Some("b"));
        assert_eq!(
            ConnectionOptions::default().or(&outer).servers.as_deref(),
            Some("a")
        );
    }

    /// Each source of these ranks sets its keys to `source-RANK`.
    fn of_sources(sources: [(u8, &[&str]); 2]) -> Settings {
        let (mut settings, directory) = (Settings::default(), tempfile::tempdir().unwrap());
        let store = |file, text| std::fs::write(directory.path().join(file), text).unwrap();
        for (rank, keys) in sources {
            for key in keys {
                let (option, value) = ((*key).to_owned(), format!("source-{rank}"));
                match (rank, *key) {
                    (0, _) => settings.add_context("prod", vec![(option, value)]),
                    (1, "client.tunnel") => store("tunnel.toml", format!("'{key}' = '{value}'")),
                    (1, _) => store(
                        "cluster.toml",
                        format!("learnt_with = ''\nbrokers = '{value}'"),
                    ),
                    (2, _) => settings.add_variable(option.clone(), option, value),
                    _ => settings.flag(key, value),
                }
            }
        }
        settings.use_directory(directory.path()).unwrap();
        settings.with_known()
    }

    #[test]
    fn stronger_source_replaces_servers_and_tunnel_together() {
        let forms: [&[&str]; 3] = [&["client.servers"], &["client.tunnel"], &TARGET_KEYS];
        for (weak, strong) in [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)] {
            for (old, new) in forms.iter().flat_map(|old| forms.map(|new| (*old, new))) {
                let sources = [(weak, old), (strong, new)];
                let settings = of_sources(sources);
                for key in TARGET_KEYS {
                    let expected = new.contains(&key).then(|| format!("source-{strong}"));
                    assert_eq!(settings.get(key), expected.as_deref(), "{sources:?}");
                }
            }
        }
    }
}
