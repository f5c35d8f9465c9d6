//! Connections to PostgreSQL that are opened on demand, and used again.

use parking_lot::Mutex;
use tokio_postgres::{Client, Config, Error, NoTls};

pub(crate) struct Pool {
    config: Config,
    idle: Mutex<Vec<Client>>,
}

impl Pool {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            idle: Mutex::default(),
        }
    }

    pub(crate) async fn take(&self) -> Result<Client, Error> {
        let idle = self.idle.lock().pop();
        if let Some(client) = idle.filter(|client| !client.is_closed()) {
            return Ok(client);
        }

        let (client, connection) = self.config.connect(NoTls).await?;
        tokio::spawn(async {
            if let Err(error) = connection.await {
                tracing::warn!(%error, "lost a connection to the database");
            }
        });
        Ok(client)
    }

    /// A handler that fails drops its connection instead, which closes it.
    pub(crate) fn put_back(&self, client: Client) {
        self.idle.lock().push(client);
    }
}
