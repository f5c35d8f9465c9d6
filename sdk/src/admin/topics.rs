//! Creates and deletes topics.

use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use quorate_protocol::{
    CreateTopic as CreateTopicBody, DeleteTopic as DeleteTopicBody, ErrorCode, TopicCreated,
    TopicDeleted, rpc,
};

use crate::admin::{Admin, CreatedTopic, LostAnswer, Repeat, valid};
use crate::config::{Flush, Options, Storage, TopicOptions, TopicSettings};
use crate::error::{Error, Result, in_topic};
use crate::record::level::AckLevel;
use crate::runtime::any_executor::on_any_executor;

impl Admin {
    /// Creates a topic. The methods of the returned builder are named like the `topic.*` options.
    /// Await the builder.
    pub fn create_topic(&self, name: &str) -> CreateTopic {
        CreateTopic::new(self, name)
    }

    /// Deletes a topic with all its records. Await the returned builder.
    pub fn delete_topic(&self, name: &str) -> DeleteTopic {
        DeleteTopic::new(self, name)
    }
}

/// Creates a topic when awaited.
///
/// Waits until the metadata leader has committed the topic. Fails if an option is invalid, the
/// topic exists ([`Self::if_not_exists`] allows that), or this client is not authorized. If no
/// answer comes within `client.request_timeout_ms`, the outcome of the error is `Unknown`. If the
/// future is dropped, the topic may still be created.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct CreateTopic {
    admin: Admin,
    name: String,
    options: TopicOptions,
    if_not_exists: bool,
    dry_run: bool,
    error: Option<Error>,
}

impl CreateTopic {
    fn new(admin: &Admin, name: &str) -> Self {
        Self {
            admin: admin.clone(),
            name: name.to_owned(),
            options: admin.handle.core.options.topic.clone(),
            if_not_exists: false,
            dry_run: false,
            error: None,
        }
    }

    /// Sets a `topic.*` option by its name. An invalid name or value is reported when the builder
    /// is awaited.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        let mut options = Options {
            topic: self.options.clone(),
            ..Options::default()
        };
        match options.set(name, value) {
            Ok(()) => self.options = options.topic,
            Err(error) => {
                self.error.get_or_insert(error);
            }
        }
        self
    }

    /// The number of partitions. Default: 1.
    pub fn partitions(mut self, count: u32) -> Self {
        self.options.partitions = count;
        self
    }

    /// The number of replicas of each partition. 0: the default of the cluster.
    pub fn replicas(mut self, count: u32) -> Self {
        self.options.replicas = count;
        self
    }

    /// The maximum number of bytes that a partition keeps. 0: no limit.
    pub fn retention_bytes(mut self, bytes: u64) -> Self {
        self.options.settings.retention_bytes = bytes;
        self
    }

    /// How long records are kept. Zero: forever.
    pub fn retention_time(mut self, time: Duration) -> Self {
        self.options.settings.retention_time = time;
        self
    }

    /// Where records are stored.
    pub fn storage(mut self, storage: Storage) -> Self {
        self.options.settings.storage = storage;
        self
    }

    /// When records are flushed to the disk.
    pub fn flush(mut self, flush: Flush) -> Self {
        self.options.settings.flush = flush;
        self
    }

    /// The acknowledgement that producers wait for by default.
    pub fn ack(mut self, level: AckLevel) -> Self {
        self.options.settings.ack = level;
        self
    }

    /// How long message ids are remembered to detect duplicates.
    pub fn dedup_window(mut self, window: Duration) -> Self {
        self.options.settings.dedup_window = window;
        self
    }

    /// How many message ids are remembered.
    pub fn dedup_ids_max(mut self, count: u32) -> Self {
        self.options.settings.dedup_ids_max = count;
        self
    }

    /// The largest record, in bytes.
    pub fn record_bytes_max(mut self, bytes: u32) -> Self {
        self.options.settings.record_bytes_max = bytes;
        self
    }

    /// Whether records name their [publisher](crate::Record::publisher). Default: false.
    pub fn store_publisher(mut self, stores: bool) -> Self {
        self.options.settings.store_publisher = stores;
        self
    }

    /// Succeeds even if the topic exists already. The client then needs no right to create it, only
    /// one to see it, such as `publish` or `consume`.
    pub fn if_not_exists(mut self) -> Self {
        self.if_not_exists = true;
        self
    }

    /// Only checks whether the topic can be created.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    /// The requested number of partitions and replicas. 0 replicas: the default of the cluster.
    #[must_use]
    pub fn shape(&self) -> (u32, u32) {
        (self.options.partitions, self.options.replicas)
    }

    /// The requested settings.
    #[must_use]
    pub fn settings(&self) -> TopicSettings {
        TopicSettings::from(&self.options.settings.to_wire())
    }

    async fn create(self) -> Result<CreatedTopic> {
        if let Some(error) = self.error {
            return Err(error);
        }
        match self.send().await {
            Err(denial)
                if self.if_not_exists && denial.code() == ErrorCode::AUTHORIZATION_FAILED =>
            {
                self.existing(denial).await
            }
            created => created,
        }
    }

    /// The answer for a client that may not create the topic.
    async fn existing(&self, denial: Error) -> Result<CreatedTopic> {
        let found = match self.admin.topic(&self.name).await {
            Ok(description) => description.summary,
            Err(error) => {
                return Err(match error.code() {
                    ErrorCode::UNKNOWN_TOPIC | ErrorCode::AUTHORIZATION_FAILED => denial,
                    // The topic may exist, so another attempt can succeed.
                    _ => error,
                });
            }
        };

        Ok(CreatedTopic {
            topic: found.name,
            id: found.id,
            partitions: found.partitions,
            replicas: found.replicas,
            created: false,
        })
    }

    async fn send(&self) -> Result<CreatedTopic> {
        let request = CreateTopicBody {
            name: valid(&self.name)?.to_text(),
            partitions: self.options.partitions,
            replicas: self.options.replicas,
            settings: self.options.settings.to_wire(),
            if_not_exists: self.if_not_exists,
            dry_run: self.dry_run,
        };
        let repeat = if self.if_not_exists {
            Repeat::Allowed
        } else {
            Repeat::Forbidden
        };
        let lost_answer = LostAnswer {
            maybe_done: format!("the topic `{}` may have been created", self.name),
            check_with: how_to_check(&self.name),
        };
        let op = if request.settings.store_publisher {
            rpc::CREATE_PUBLISHER_TOPIC
        } else {
            rpc::CREATE_TOPIC
        };
        let created: TopicCreated = if self.dry_run {
            self.admin.ask(op, &request).await?
        } else {
            self.admin
                .change(op, &request, repeat, &lost_answer)
                .await?
        };
        Ok(CreatedTopic {
            topic: self.name.clone(),
            id: created.id,
            partitions: created.partitions,
            replicas: created.replicas,
            created: created.created,
        })
    }
}

impl IntoFuture for CreateTopic {
    type Output = Result<CreatedTopic>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.name.clone(), self.create())))
    }
}

/// Deletes a topic when awaited.
///
/// Waits until the metadata leader has committed the deletion. Fails if the topic does not exist or
/// this client is not authorized. If no answer comes within `client.request_timeout_ms`, the
/// outcome of the error is `Unknown`. If the future is dropped, the topic may still be deleted.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct DeleteTopic {
    admin: Admin,
    name: String,
    dry_run: bool,
}

impl DeleteTopic {
    fn new(admin: &Admin, name: &str) -> Self {
        Self {
            admin: admin.clone(),
            name: name.to_owned(),
            dry_run: false,
        }
    }

    /// Only checks whether the topic can be deleted.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    async fn delete(self) -> Result<()> {
        let request = DeleteTopicBody {
            name: valid(&self.name)?.to_text(),
            dry_run: self.dry_run,
        };
        let op = rpc::DELETE_TOPIC;
        if self.dry_run {
            let _would_be: TopicDeleted = self.admin.ask(op, &request).await?;
            return Ok(());
        }
        let lost_answer = LostAnswer {
            maybe_done: format!("the topic `{}` may have been deleted", self.name),
            check_with: how_to_check(&self.name),
        };
        // A second request could delete a new topic of the same name.
        let deleted = self
            .admin
            .change(op, &request, Repeat::Forbidden, &lost_answer);
        let _gone: TopicDeleted = deleted.await?;
        self.admin.handle.core.topology.forget(&self.name);
        Ok(())
    }
}

impl IntoFuture for DeleteTopic {
    type Output = Result<()>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.name.clone(), self.delete())))
    }
}

fn how_to_check(topic: &str) -> String {
    format!("see whether it exists: quorate topic describe {topic}")
}
