//! The error with which a handler gives up a record.

use std::error::Error;
use std::fmt;

/// Gives up the record of a handler of [`Group::process`](crate::Group::process): the group parks
/// it, or makes it a dead letter, without further attempts. Any other error lets it try again.
///
/// ```no_run
/// # async fn bill(mut orders: quorate::Group) -> quorate::Result<()> {
/// use quorate::Reject;
///
/// orders.process(8, std::future::pending(), |order| async move {
///     let cents: u32 = order.text().unwrap_or_default().parse().map_err(Reject::new)?;
///     println!("billing {cents} cents");
///     Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
/// }).await
/// # }
/// ```
///
/// It also counts as the source of another error, and inside an `anyhow` error. The handlers of
/// [`Group::run`](crate::Group::run) must return it as it is, or in a `Box<dyn Error + Send + Sync>`.
#[derive(Debug)]
pub struct Reject(Rejection);

/// The source of a [`Reject`]. Types such as that of `anyhow` hide an error, but pass on its source.
#[derive(Debug)]
struct Rejection(Box<dyn Error + Send + Sync>);

impl Reject {
    /// `reason` is an error or a text. It is stored with the record.
    pub fn new(reason: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(Rejection(reason.into()))
    }
}

/// Whether a [`Reject`] is among these sources.
pub(super) fn is_rejection(source: Option<&(dyn Error + 'static)>) -> bool {
    std::iter::successors(source, |&error| error.source()).any(<dyn Error>::is::<Rejection>)
}

impl fmt::Display for Reject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Error for Reject {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Error for Rejection {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()
    }
}
