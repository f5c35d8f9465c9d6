//! Everything that a start verifies before it takes the ports and the data directory. `serve`,
//! `serve --check`, `doctor` and the check before a restart all run this list, so a check that
//! belongs to a start is added here and nowhere else.

use quorate_broker::config::Config;
use quorate_broker::{Environment, InitMode, StartError, check_data_dir, check_listeners};

use crate::failure::Failure;
use crate::server::audit_log::AuditFile;
use crate::server::certificate::{check_files, uncovered_host};
use crate::server::failures::start_failed;
use crate::server::{gateway, traces};

/// The name of the step that checks the files in `[tls]`.
pub(super) const CERTIFICATE: &str = "broker certificate";

/// The name of a step, and its result: a failure, or perhaps a warning with its help.
pub(super) type Finding = (&'static str, Result<Option<(String, String)>, Failure>);

/// Runs the steps that apply to this configuration. Changes nothing.
pub(super) fn findings(config: &Config, mode: InitMode) -> Vec<Finding> {
    let environment = Environment::machine();
    let plain = |name, checked: Result<(), Failure>| (name, checked.map(|()| None));
    let files = check_files(config);
    let warnings = files.as_ref().cloned().unwrap_or_default();
    let mut found = vec![(CERTIFICATE, files.map(|_| uncovered_host(config)))];
    found.extend(
        warnings
            .into_iter()
            .map(|(subject, warning)| (subject, Ok(Some(warning)))),
    );
    if config.gateway.is_some() {
        found.push(("gateway", gateway::check(config)));
    }
    if let Some((_, _, keys)) = config.gateway_jwt() {
        found.push(("keys for JWTs", gateway::check_jwt_keys(keys)));
    }
    if config.metrics.otlp_endpoint.is_some() {
        found.push(plain("traces", traces::check(config)));
    }
    if let Some(file) = &config.audit.file {
        let failed = |error| Failure::file("write to `logging.audit_file`", file, &error);
        found.push(plain("audit file", AuditFile::check(file).map_err(failed)));
    }
    let data = match check_data_dir(config, mode, &environment) {
        Ok(()) => Ok(None),
        // A configuration is commonly checked before the first start.
        Err(StartError::NotInitialised(dir)) => Ok(Some((
            format!("{} contains no broker data yet", dir.display()),
            "the first start needs --init".to_owned(),
        ))),
        Err(error) => Err(start_failed(&error)),
    };
    found.push(("data directory", data));
    let listeners = check_listeners(config, &environment);
    found.push(plain(
        "listener hosts",
        listeners.map_err(|error| start_failed(&error)),
    ));
    found
}
