//! The option that chooses the access rules of a new cluster.

/// Whether a new cluster is closed or open.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct InitialAccess {
    /// Start with a rule that lets every client publish to, read and delete every topic
    #[arg(long)]
    open: bool,
}

impl InitialAccess {
    /// The value of `node.initial_access`.
    pub(crate) const fn setting(&self) -> &'static str {
        if self.open { "open" } else { "closed" }
    }
}
