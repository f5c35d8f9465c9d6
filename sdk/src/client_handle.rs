//! What keeps a client running: the clones of a client, its producers and subscriptions share one
//! handle.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::ErrorCode;

use crate::config::{Hosting, Options};
use crate::connection::Environment;
use crate::core::Core;
use crate::error::{Error, Result};
use crate::pool::PoolMaintainer;
use crate::position::issued_positions::IssuedPositions;
use crate::producer::{ProducerOwner, ProducerRegistry, Unanswered};
use crate::runtime::client_runtime::ClientRuntime;

/// Ends the client's tasks when it is dropped.
pub(crate) struct ClientHandle {
    pub(crate) core: Arc<Core>,
    pub(crate) producers: Mutex<ProducerRegistry>,
    pub(crate) issued_positions: Mutex<IssuedPositions>,
    /// The handle whose connections this one uses for a caller. That one ends them.
    owner: Option<Arc<Self>>,
}

impl ClientHandle {
    pub(crate) fn new(core: Arc<Core>) -> Arc<Self> {
        let producers = ProducerRegistry::default();
        core.exit.add(producers.failures());
        Arc::new(Self {
            core,
            producers: Mutex::new(producers),
            issued_positions: Mutex::default(),
            owner: None,
        })
    }

    /// A client that has no connection yet.
    pub(crate) fn create(options: Options, environment: Environment) -> Result<Arc<Self>> {
        options.client.named_cluster.clone()?;
        if let Some(option) = options.client.option_without_tunnel() {
            let error = Error::invalid(format!("option `{option}` needs `client.tunnel`"));
            return Err(error.with_help(
                "set client.tunnel to the address of a gateway; for UDP, set client.transport to \
                 auto and client.proxy to an empty value",
            ));
        }

        let executor = choose_runtime(options.client.hosting, &environment)?;
        let core = Core::new(options, environment, executor);

        let pool = Arc::clone(&core.pool);
        let cancelled = core.cancel.clone();
        core.spawn_or(cancelled.cancelled_owned(), move |error| {
            pool.abandon(error)
        });
        Ok(Self::new(core))
    }

    /// Starts the tasks that keep the client connected and its certificate valid.
    pub(crate) fn start_tasks(&self) {
        let core = &self.core;
        core.spawn(PoolMaintainer::new(&core.pool, &core.topology).run());
        let (renewer, cancel) = (Arc::clone(&core.renewer), core.cancel.clone());
        core.spawn(async move {
            cancel.run_until_cancelled(renewer.keep_renewed()).await;
        });
    }

    /// A handle with producers of its own, whose streams and requests are authorized for a caller
    /// of the HTTP gateway.
    pub(crate) fn with_caller(self: &Arc<Self>, caller: &str) -> Arc<Self> {
        Arc::new(Self {
            core: self.core.with_caller(caller),
            producers: Mutex::default(),
            issued_positions: Mutex::default(),
            owner: Some(Arc::clone(self)),
        })
    }
}

fn choose_runtime(hosting: Hosting, environment: &Environment) -> Result<ClientRuntime> {
    if hosting == Hosting::ClientThread && environment.is_real() {
        return ClientRuntime::on_client_thread().map_err(|error| {
            let message = format!("cannot start the client's thread: {error}");
            Error::new(ErrorCode::CONNECT, message)
                .with_help("raise the limits of threads and open files of this process")
        });
    }

    ClientRuntime::current().ok_or_else(|| {
        Error::invalid("the client is to run on the current tokio runtime, but there is none")
            .with_help("connect within a tokio runtime, or leave out `on_current_runtime`")
    })
}

impl fmt::Debug for ClientHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.core, f)
    }
}

impl ProducerOwner for ClientHandle {
    fn core(&self) -> &Arc<Core> {
        &self.core
    }

    fn producers(&self) -> &Mutex<ProducerRegistry> {
        &self.producers
    }
}

impl Drop for ClientHandle {
    /// A task sends the accepted messages, then ends the client.
    fn drop(&mut self) {
        let core = Arc::clone(&self.core);
        if core.cancel.is_cancelled() {
            // `Client::close` has ended it.
            return;
        }
        if self.owner.is_none() && core.executor.is_client_thread() {
            core.exit.note_dropped_client();
        }

        let unanswered = Unanswered::close(&self.producers);
        let owner = self.owner.take();
        self.core.executor.spawn(async move {
            unanswered.wait(&core.executor).await;
            if owner.is_none() {
                core.leave_groups().await;
                core.renewer.finish().await;
                core.end().await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gets_thread(hosting: Hosting, wall: Option<fn() -> u64>) -> bool {
        let environment = Environment {
            wall,
            ..Environment::default()
        };
        choose_runtime(hosting, &environment)
            .unwrap()
            .is_client_thread()
    }

    #[tokio::test]
    async fn only_clients_in_real_time_get_a_thread() {
        assert!(gets_thread(Hosting::ClientThread, None));
        assert!(!gets_thread(Hosting::CurrentRuntime, None));
        assert!(!gets_thread(Hosting::ClientThread, Some(|| 0)));

        tokio::time::pause();
        assert!(!gets_thread(Hosting::ClientThread, None));
    }
}
