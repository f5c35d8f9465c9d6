//! Why a replica stopped taking part in its group.

/// Why a replica halted. Its files stay as they are.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Halt {
    /// The replica's state contradicts its group's, or the engine failed.
    #[error("{0}")]
    Broken(String),
    /// A read failed with an I/O error; the stored data may be intact.
    #[error("{0}")]
    ReadFailed(String),
}
