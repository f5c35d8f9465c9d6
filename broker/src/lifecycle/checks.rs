//! Runs the steps of a start that verify the configuration and files, without their effects. A
//! broker with this configuration may be running meanwhile.

use std::time::Duration;

use quorate_storage::{Access, StateLog};

use crate::certificates::files::check_listeners_fit;
use crate::config::Config;
use crate::environment::Environment;
use crate::lifecycle::data_dir::{InitMode, STATE_LOGS, open_data, starting_point};
use crate::lifecycle::dry_storage::DryStorage;
use crate::lifecycle::error::StartError;
use crate::lifecycle::sockets::{CLIENTS, PEERS, bind};
use crate::lifecycle::tls::{load_crl, load_tls};
use crate::metadata::MetadataStartError;
use crate::replication::journal_dir;
use crate::transport::BindError;

/// What a warning is about, and the problem with the next step.
pub type TlsWarning = (&'static str, (String, String));

/// Loads the files in `[tls]` as a start does, and checks that they fit the listeners. Issues and
/// renews no certificate. Returns warnings about the revocation lists and the identity rules.
///
/// # Errors
/// The files cannot be used.
pub fn check_tls(
    config: &Config,
    environment: &Environment,
) -> Result<Vec<TlsWarning>, StartError> {
    let (material, tls) = load_tls(config, environment)?;
    let crl = load_crl(config, environment, &material, &tls)?;
    check_listeners_fit(config).map_err(BindError::from)?;
    let now = Duration::from_micros(environment.clock.now_micros());
    let of_lists = crl.iter().flat_map(|crl| crl.warnings(now));
    let of_lists = of_lists.map(|warning| ("revocation lists", warning));
    let of_rules = tls.rules().borrow().warnings().into_iter();
    let of_rules = of_rules.map(|warning| ("identity rules", warning));
    Ok(of_lists.chain(of_rules).collect())
}

/// Checks that the hosts of both listeners are addresses of this machine. Their ports are not
/// tried.
///
/// # Errors
/// A socket cannot be opened.
pub fn check_listeners(config: &Config, environment: &Environment) -> Result<(), StartError> {
    for (key, address) in [
        (CLIENTS, config.listeners.client),
        (PEERS, config.listeners.peer),
    ] {
        let mut any_port = address;
        any_port.set_port(0);
        bind(key, any_port, environment)?;
    }
    Ok(())
}

/// Opens the data directory and its state logs as a start in this mode does, but takes no lock and
/// writes nothing. The logs of the replicas are not read. `environment` must have the disk of this
/// machine. Blocks on it.
///
/// # Errors
/// The error with which that start would fail.
pub fn check_data_dir(
    config: &Config,
    mode: InitMode,
    environment: &Environment,
) -> Result<(), StartError> {
    let dry = Environment {
        storage: DryStorage::over(&environment.storage),
        ..environment.clone()
    };
    let (data, fresh) = open_data(config, mode, &dry)?;
    let start = starting_point(config, mode, fresh, &dry)?;
    for name in STATE_LOGS {
        let location = data.state_log(name, !fresh);
        StateLog::open(&dry.storage, &location)?;
        // A start writes nothing there, but the broker stops at its first small write if it cannot.
        let path = journal_dir(&location);
        let created = dry.storage.exists(&path).and_then(|exists| {
            if exists {
                dry.storage
                    .open(&path.join("new"), Access::CreateNew)
                    .map(drop)
            } else {
                Ok(())
            }
        });
        created.map_err(|error| StartError::Storage {
            path,
            error: error.to_string(),
        })?;
    }
    if start.origin.is_none() && start.seeds.iter().all(|seed| seed.id == config.node.id) {
        Err(MetadataStartError::NoPeers.into())
    } else {
        Ok(())
    }
}
