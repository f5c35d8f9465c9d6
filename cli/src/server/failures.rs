//! Maps each reason why a broker fails to start or crashes to an exit status and a next step.

use std::io::ErrorKind;

use quorate_broker::metadata::MetadataStartError;
use quorate_broker::transport::{BindError, TlsConfigError};
use quorate_broker::{RenewalError, StartError};

use crate::failure::{Exit, Failure};

pub(super) const IDENTITY_HELP: &str =
    "check the files in [tls]; `quorate cert show FILE` shows their content";
const SPACE_HELP: &str =
    "free some space, or raise the quota or limit in the message, then start again";
const REMOVED_HELP: &str = "leave it off; to use it again, empty its data directory, run `quorate cluster add` for it (`quorate \
     cluster replace` if `quorate cluster status` lists it), then `quorate cluster rejoin` on this host";

pub(crate) fn start_failed(error: &StartError) -> Failure {
    let message = error.to_string();
    match error {
        StartError::NotInitialised(_) => Failure::usage(message).with_help(
            "for a new broker add --init; for a broker that lost its disk, instead run `quorate cluster replace`, \
             then `quorate cluster rejoin` on this host",
        ),
        StartError::Metadata(MetadataStartError::NoPeers) => Failure::usage(message)
            .with_help("`quorate cluster rejoin` adds them, with an administrator's context"),
        StartError::LostData { id, file, .. } => Failure::usage(message).with_help(format!(
            "mount its disk; if the data is lost, run `quorate cluster replace {id}`, then `quorate cluster rejoin` on this \
             host; only if you abandon the whole cluster, delete {} to start a new one",
            file.display()
        )),
        StartError::Metadata(MetadataStartError::AllEmpty(file)) => Failure::usage(message).with_help(format!(
            "mount the disks of the brokers; to abandon the cluster and start a new one, delete {} and the same file of \
             every other broker",
            file.display()
        )),
        StartError::OtherCluster { file, .. } => Failure::usage(message).with_help(format!(
            "mount the right disk; if this directory is the right one, delete {}",
            file.display()
        )),
        StartError::MembershipFile { .. } => Failure::usage(message)
            .with_help("repair it; or delete it, list the other brokers in [[peers]], and start with --replace"),
        StartError::Metadata(MetadataStartError::Removed) => {
            Failure::new(quorate::ErrorCode::NOT_MEMBER, Exit::Removed, message).with_help(REMOVED_HELP)
        }
        StartError::Cluster(_) => Failure::usage(message),
        StartError::NotListed(_) => Failure::usage(message)
            .with_help("list every initial broker in [[peers]]; start a broker that joins later with --init"),
        StartError::AlreadyInitialised(_) => Failure::usage(message)
            .with_help("start it without --init, or set another node.data_dir"),
        StartError::Listen(BindError::Tls(error @ TlsConfigError::IdentityRules { .. })) => Failure::identity(error.to_string())
            .with_help("correct [[identity]]; `quorate cert show FILE --config FILE` applies the rules to a certificate"),
        StartError::Listen(BindError::Tls(error)) => Failure::identity(error.to_string()).with_help(IDENTITY_HELP),
        StartError::Renewal(RenewalError::Write { source, .. })
            if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
        {
            Failure::local(message).with_help(SPACE_HELP)
        }
        StartError::Certificates(_) | StartError::Renewal(_) => {
            Failure::identity(message).with_help(IDENTITY_HELP)
        }
        StartError::Socket { listener, .. } => Failure::local(message)
            .with_help(format!("stop the program that uses this address, bring the address up if it is missing, or set another {listener}")),
        error if error.is_in_use() => Failure::local(message).with_help(
            "the broker is probably running already: see `quorate cluster status`; a second broker needs another node.data_dir",
        ),
        error if error.is_temporary() => Failure::local(message).with_help(SPACE_HELP),
        error if error.is_copied_folder() => Failure::local(message).with_help(
            "start the broker on the original directory; if that is lost, empty this one and run `quorate cluster replace`, \
             then `quorate cluster rejoin` on this host; or use --accept-copy if it acknowledged nothing after the copy was made",
        ),
        StartError::TaskFailed(_) => broker_failed(quorate_broker::Exit::EndpointDied).with_cause(message),
        StartError::DataDir(_) | StartError::Io { .. } => Failure::local(message)
            .with_help("repair the directory in the message, or set another node.data_dir"),
        _ => Failure::local(message)
            .with_help("see the message and the log, fix the cause, then start again"),
    }
}

pub(super) fn broker_failed(exit: quorate_broker::Exit) -> Failure {
    let (exit, message, help) = match exit {
        quorate_broker::Exit::StoragePoisoned => (
            Exit::StoragePoisoned,
            "a write or flush failed; the broker has stopped acknowledging",
            "repair or replace the disk, then start again; acknowledged records are on the replicas",
        ),
        quorate_broker::Exit::EndpointDied => (
            Exit::EndpointDied,
            "a network endpoint or an essential task failed",
            "start the broker again, and report the error with its log",
        ),
        quorate_broker::Exit::MetadataHalted => (
            Exit::EndpointDied,
            "the metadata group stopped unexpectedly",
            "start the broker again, and report the error with its log",
        ),
        quorate_broker::Exit::RestartRequested => (
            Exit::RestartRequested,
            "an administrator asked this broker to restart",
            "start the broker again",
        ),
        quorate_broker::Exit::Removed => {
            return start_failed(&MetadataStartError::Removed.into());
        }
    };
    Failure::new(quorate::ErrorCode::INTERNAL, exit, message).with_help(help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_at_a_renewal_is_no_usage_error() {
        let exit_after = |kind: ErrorKind| {
            let error = RenewalError::Write {
                path: "cert.pem".into(),
                source: kind.into(),
            };
            start_failed(&error.into()).exit()
        };

        assert_eq!(exit_after(ErrorKind::StorageFull), Exit::Failed);
        assert_eq!(exit_after(ErrorKind::PermissionDenied), Exit::Usage);
    }
}
