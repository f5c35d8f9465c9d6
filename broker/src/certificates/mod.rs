//! This broker's own certificate: checks its validity, renews it, and reloads its files.

pub(crate) mod crl_file;
pub(crate) mod files;
pub(crate) mod gateway;
pub(crate) mod issuers;
pub(crate) mod renewal;
pub(crate) mod rule_files;
pub(crate) mod stored_lists;
pub(crate) mod validity;
