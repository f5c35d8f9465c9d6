//! The Rust client of the Quorate message broker. A receipt means that a majority of brokers has
//! the message on disk.
//!
//! ```no_run
//! use quorate::{Client, Message, MessageId};
//!
//! # async fn shop() -> quorate::Result<()> {
//! let client = Client::from_env().await?;
//! client.admin().create_topic("orders").if_not_exists().await?;
//!
//! // With an id, publishing the message again stores no duplicate.
//! let order = Message::new("3 apples").key("ann").id(MessageId::hash("order-1"));
//! let receipt = client.publish("orders", order).await?;
//! println!("stored at {:?}", receipt.offset);
//!
//! let mut billing = client.group("billing").topics(["orders"]).await?;
//! while let Some(order) = billing.next().await {
//!     let order = order?;
//!     println!("{:?}", order.text());
//!     order.ack();
//! }
//! # Ok(()) }
//! ```
//!
//! `quorate dev -- cargo run` runs such a program against a cluster of its own.
//!
//! # Where to begin
//!
//! | to | use |
//! |---|---|
//! | connect | [`Client`], which is cheap to clone |
//! | publish | a [`Message`], and get its [`Receipt`]; a [`Producer`] for many; a [`Spool`] to keep them through an outage |
//! | read a topic | a [`Subscription`], which returns each [`Record`]; a [`Table`] for the newest value of each key |
//! | share work between processes | a [`Group`], whose [`GroupRecord`] you answer, or whose handler may [`Reject`] a record |
//! | manage topics, groups and brokers | the module [`admin`] |
//! | handle a failure | [`Error`], which says whether the call has taken effect |
//!
//! Most other types are builders that a call returns. Set what you need, and await them.
//! The [`guide`] has the configuration, the guarantees and the Cargo features.

#![forbid(unsafe_code)]

/// Configuration, guarantees and Cargo features.
///
#[doc = include_str!("../README.md")]
pub mod guide {}

pub mod admin;
mod caller;
mod client;
mod client_handle;
mod config;
mod connection;
mod consumer;
mod contexts;
#[doc(hidden)]
pub mod copy;
mod core;
mod error;
mod event;
mod group;
mod message;
mod pool;
mod position;
mod producer;
mod reader;
mod record;
mod requester;
mod routing;
mod runtime;
mod spool;
mod stats;
mod telemetry;
mod text;
mod timeouts;
mod topology;

#[doc(hidden)]
pub use caller::{UnreportedResult, set_caller};
#[doc(hidden)]
pub use client::topic_details::TopicDetails;
pub use client::{Client, ClientBuilder};
#[doc(hidden)]
pub use config::check_named_context;
#[doc(hidden)]
pub use config::is_secret_option;
pub use config::{
    Commit, Compression, Flush, OnTruncated, Partitioner, Storage, TopicSettings, Variable,
    WhenFull, WhenSlow, environment_options, option_of_variable,
};
#[doc(hidden)]
pub use connection::Environment;
#[doc(hidden)]
pub use connection::renewal_help;
pub use consumer::table::{OpenTable, Table};
pub use consumer::{
    Position, RecordRef, Subscribe, SubscribeTopics, Subscription, TopicsSubscription,
};
pub use contexts::Contexts;
#[doc(hidden)]
pub use contexts::KnownCluster;
pub use core::renewal::{RenewCertificate, RenewedCertificate};
pub use error::{Error, ErrorKind, Result};
pub use event::inherited::InheritedSetting;
pub use event::{Event, Events, QuotaLimit};
pub use group::{
    BatchWait, Group, GroupRecord, HandlerRecord, JoinGroup, LoanReceipt, PartitionChange,
    PartitionNotice, PartitionNotices, RecordPlace, Reject, SettleRecords, SettledRecords,
};
pub use message::{Message, MessageRef};
pub use pool::State;
pub use position::{End, Start};
pub use producer::{
    BatchReceipt, BatchReport, Delivery, Permit, Producer, ProducerBuilder, Publish, ReportSink,
    TrySendError, Undelivered,
};
pub use quorate_protocol::{
    BrokerId, ClusterId, DebugPart, ErrorCode, ErrorInfo, Generation, GroupOrder, GroupSettings,
    GroupStart, HybridTime, LogIndex, MemberId, MessageId, Offset, Outcome, PartitionId, Term,
    TopicId,
};
pub use reader::get::Get;
pub use reader::{Read, ReadStream};
#[doc(hidden)]
pub use record::batch_filter::{BatchFilter, SkippedBatches};
pub use record::level::AckLevel;
pub use record::{Cursor, Gap, GapReason, Headers, Page, Receipt, Record};
pub use requester::{Ask, OpenRequester, Requester};
#[doc(hidden)]
pub use routing::broker_link::BrokerLink;
#[cfg(any(all(test, unix), fuzzing))]
#[doc(hidden)]
pub use spool::fuzzing::spool as fuzz_spool;
pub use spool::{OpenSpool, RejectedMessage, Spool, SpoolMessages, SpoolStatus};
#[doc(hidden)]
pub use spool::{SpoolDirectory, SpoolFile};
pub use stats::{CloseReport, LinkStats, Stats};
#[cfg(feature = "opentelemetry_0_33")]
pub use telemetry::otel::enable_opentelemetry;
