//! Client connections, from the Hello to the last stream.
//!
//! `hello` turns a connection into a session, and `dispatch` hands each of its streams to
//! `control`, `produce`, `copy` or `consume`. `connection` is the state of one session, and
//! `service` the state that all sessions share.
//!
//! This module does not know how records are stored or how frames are transported. The only records
//! in its memory are batches that wait for their turn and pages that are being sent, and each has
//! a permit of the account of memory.
//!
//! # The largest frames
//!
//! Several limits together fill a frame. A new list or field has to keep its row true.
//!
//! | frame | maximum | largest content | test |
//! |---|---|---|---|
//! | list of topics | 1 MB | 2.7 MB, so the client then asks for pages of 2,048 topics | `topics_beyond_one_frame_are_listed` |
//! | update of the topology | 1 MiB | 1.0 MB: 14 topics with 1,024 partitions of 16 replicas | `update_of_the_largest_topics_fits_its_frame` |
//! | lists of groups and of members | 1 MB | pages are cut by their bytes | `members_beyond_one_frame_are_described` |
//! | leaders of the topics of a pattern | 1 MB | not bounded: QRT-0408 asks for fewer topics | |
//!
//! The other replies may have 1,000 kB, and are bounded by their types, whose lists and texts all
//! have a maximum length. These sizes are calculated, and no test checks them:
//!
//! | reply | largest |
//! |---|---:|
//! | revocations | 956 kB |
//! | report of the balancer | 931 kB |
//! | page of groups for a copy | 753 kB |
//! | gateway tokens | 728 kB |
//! | page of the cluster's status | 681 kB |
//! | history | 626 kB |
//! | access rules | 526 kB |

mod connection;
mod consume;
mod control;
mod copy;
mod dispatch;
mod hello;
mod produce;
mod requests;
mod service;
mod stream;
mod takeover;

pub use crate::session::service::diagnostics::{DebugFuture, Diagnostics};
pub use crate::session::service::{Service, ServiceParts};
