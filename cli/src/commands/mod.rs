//! The commands; each has a file or a directory.

pub(crate) mod acl;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod cert;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod ctx;
pub(crate) mod debug;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod gateway;
pub(crate) mod get;
pub(crate) mod group;
pub(crate) mod join;
pub(crate) mod manifests;
pub(crate) mod manual;
pub(crate) mod mirror;
pub(crate) mod producer;
pub(crate) mod publish;
pub(crate) mod quota;
pub(crate) mod read;
pub(crate) mod spool;
pub(crate) mod sub;
pub(crate) mod topic;
pub(crate) mod work;
