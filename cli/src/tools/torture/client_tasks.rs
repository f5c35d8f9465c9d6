//! Client tasks that run until they are stopped.

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::failure::Failure;

#[derive(Debug)]
pub(crate) struct ClientTasks {
    pub(super) stop: watch::Sender<bool>,
    pub(super) tasks: JoinSet<Result<(), Failure>>,
}

impl Default for ClientTasks {
    fn default() -> Self {
        Self {
            stop: watch::Sender::new(false),
            tasks: JoinSet::new(),
        }
    }
}

impl ClientTasks {
    /// Runs a client that has nothing to finish: the stop cancels it.
    pub(super) fn spawn_until_stop(&mut self, client: impl Future<Output = ()> + Send + 'static) {
        let mut stop = self.stop.subscribe();
        self.tasks.spawn(async move {
            tokio::select! {
                () = client => unreachable!("this client runs until it is cancelled"),
                _ = stop.wait_for(|stop| *stop) => Ok(()),
            }
        });
    }

    /// A task that ended before it was stopped met an error that a client must never get.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        self.tasks.try_join_next().map_or(Ok(()), outcome)
    }

    pub(super) async fn finish(&mut self) -> Result<(), Failure> {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            outcome(ended)?;
        }
        Ok(())
    }
}

fn outcome(ended: Result<Result<(), Failure>, tokio::task::JoinError>) -> Result<(), Failure> {
    ended.unwrap_or_else(|error| {
        let error = std::io::Error::other(error);
        Err(Failure::system("a client task of the test failed", &error))
    })
}
