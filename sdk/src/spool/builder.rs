//! Opens a spool.

use std::fmt;
use std::future::IntoFuture;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::TopicName;

use crate::client_handle::ClientHandle;
use crate::config::{Flush, Options, WhenFull};
use crate::connection::Environment;
use crate::error::{Error, Result, in_topic};
use crate::runtime::any_executor::on_any_executor;
use crate::spool::closing;
use crate::spool::directory::{Directory, SpoolDirectory};
use crate::spool::handle::Spool;
use crate::spool::store::SpoolStore;

/// Opens a [`Spool`] when awaited. The methods are named like the `spool.*` options.
///
/// Creates the directory if it is missing, and needs no broker. Fails if an option is invalid, the
/// directory cannot be written, is open already, or belongs to another topic.
///
/// If the future is dropped, there is no spool; the directory may be created.
#[must_use = "a builder does nothing until it is awaited"]
pub struct OpenSpool {
    /// Without one, the spool gets a client of its own.
    client: Option<Arc<ClientHandle>>,
    options: Options,
    environment: Option<Environment>,
    directory: Directory,
    topic: String,
    error: Option<Error>,
}

impl fmt::Debug for OpenSpool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenSpool")
            .field("path", &self.directory.path)
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl OpenSpool {
    pub(crate) fn in_client(client: &Arc<ClientHandle>, path: PathBuf, topic: &str) -> Self {
        Self {
            client: Some(Arc::clone(client)),
            ..Self::new(Options::clone(&client.core.options), path, topic)
        }
    }

    pub(crate) fn with_own_client(
        client: (Options, Environment),
        error: Option<Error>,
        path: PathBuf,
        topic: &str,
    ) -> Self {
        Self {
            environment: Some(client.1),
            error,
            ..Self::new(client.0, path, topic)
        }
    }

    fn new(options: Options, path: PathBuf, topic: &str) -> Self {
        Self {
            client: None,
            directory: Directory::with_lock_file(path, options.spool.open_lock_file),
            options,
            environment: None,
            topic: topic.to_owned(),
            error: None,
        }
    }

    /// Sets a `spool.*` option by its name. An invalid name or value is reported when the builder
    /// is awaited.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        let set = if name.starts_with("spool.") {
            self.options.set(name, value)
        } else {
            Err(Error::invalid(format!(
                "`{name}` is not a `spool.*` option; set it on the client"
            )))
        };
        self.error = self.error.or_else(|| set.err());
        self
    }

    /// How many bytes the files with messages may take, at least 64 KiB.
    pub fn bytes_max(self, bytes: u64) -> Self {
        self.set("spool.bytes_max", &bytes.to_string())
    }

    /// What happens to a new message when the spool is full.
    pub fn when_full(mut self, when_full: WhenFull) -> Self {
        self.options.spool.when_full = when_full;
        self
    }

    /// How long `send` waits for room.
    pub fn full_timeout(mut self, timeout: Duration) -> Self {
        self.options.spool.full_timeout = timeout;
        self
    }

    /// When messages are flushed: before `send` returns, or at an interval. They are forwarded
    /// after that.
    pub fn flush(mut self, flush: Flush) -> Self {
        self.options.spool.flush = flush;
        self
    }

    /// Forwards the waiting messages even if the spool has forwarded to another cluster before. The
    /// forwarded messages that this cluster lacks count as `lost_by_cluster`.
    pub fn to_this_cluster(mut self) -> Self {
        self.options.spool.to_this_cluster = true;
        self
    }

    /// Replaces the file system, for simulators. Not part of the stable interface.
    #[doc(hidden)]
    pub fn files(mut self, files: Arc<dyn SpoolDirectory>) -> Self {
        self.directory.files = files;
        self
    }

    async fn open(self) -> Result<Spool> {
        if let Some(error) = self.error {
            return Err(error);
        }
        TopicName::try_from(self.topic.as_str())
            .map_err(|error| Error::invalid(error.to_string()))?;
        if self.directory.path.as_os_str().is_empty() {
            return Err(Error::invalid(
                "the path of the spool is empty: name a directory",
            ));
        }

        let options = self.options.spool;
        let owns_client = self.client.is_none();
        let client = match self.client {
            Some(client) if client.core.cancel.is_cancelled() => {
                return Err(Error::closed("client"));
            }
            Some(client) => client,
            None => ClientHandle::create(self.options, self.environment.unwrap_or_default())?,
        };

        if client.core.executor.is_client_thread() {
            closing::wait_for(&self.directory.path).await;
        }
        let directory = self.directory.clone();
        let topic = self.topic.clone();
        let open = move || SpoolStore::open(directory, &topic, options);
        let store = self.directory.run(&client.core.executor, open).await?;

        if owns_client {
            client.start_tasks();
        }
        Ok(Spool::start(
            client,
            owns_client,
            self.topic,
            store,
            options.to_this_cluster,
        ))
    }
}

impl IntoFuture for OpenSpool {
    type Output = Result<Spool>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.topic.clone(), self.open())))
    }
}
