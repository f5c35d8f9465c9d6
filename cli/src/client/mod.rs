//! How commands connect to a cluster: contexts, client settings and cached cluster metadata.

pub(crate) mod contexts;
pub(crate) mod known_cluster;
pub(crate) mod principal;
pub(crate) mod settings;
pub(crate) mod tunnel_file;
