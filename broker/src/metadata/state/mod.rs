//! The replicated state of group 0: the commands that change it, and how they are applied.

pub(super) mod apply;
pub(super) mod checkpoint;
pub(super) mod command;
pub(super) mod effect;
pub(super) mod encoding;
pub(super) mod limits;
pub(super) mod machine;
pub(super) mod origin;
pub(super) mod replayed;
pub(super) mod topology;
