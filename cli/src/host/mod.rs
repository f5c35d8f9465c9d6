//! Administration on a broker's own host: its first configuration, its systemd service, and admin
//! credentials from the CAs that it stores.

pub(crate) mod admin_context;
pub(crate) mod initial_access;
pub(crate) mod local_admin;
pub(crate) mod new_broker;
pub(crate) mod service;
