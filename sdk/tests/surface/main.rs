//! The public items of release 0.1.0, used as an application may use them: a change that breaks such a program does not
//! compile here.
//!
//! An item is added here when it is released, and never changed. Unreleased items may still change, and are not listed.
//! Nothing connects to a broker.

mod admin;
mod client;
mod consumer;
mod errors;
mod producer;

use std::fmt::{Debug, Display};

/// Checks the exact type of `_value`. A method is passed as a function pointer.
fn has_type<T>(_value: T) {}

/// Awaits `work`, which must be `Send` and give exactly this result.
async fn wait<T>(work: impl Future<Output = quorate::Result<T>> + Send) -> quorate::Result<T> {
    work.await
}

/// Awaits a builder, of which the future must be `Send`.
async fn build<T, B>(builder: B) -> quorate::Result<T>
where
    B: IntoFuture<Output = quorate::Result<T>> + Debug + Clone + Send + Sync + 'static,
    B::IntoFuture: Send + Unpin + 'static,
{
    builder.into_future().await
}

fn is_shared<T: Debug + Send + Sync + 'static>() {}

/// A plain value.
fn is_value<T: Debug + Clone + Send + Sync + 'static>() {}

/// A plain value that can be compared.
fn is_comparable<T: Debug + Clone + Eq + Send + Sync + 'static>() {}

/// A plain value that can be compared and is copied.
fn is_copied<T: Debug + Copy + Eq + Send + Sync + 'static>() {}

fn is_text<T: Display + std::str::FromStr<Err = String>>() {}
