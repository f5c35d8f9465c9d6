//! Loads `tls.crl_file`, reloads it while the broker runs, and reports lists that are damaged,
//! outdated or missing.

use std::sync::Arc;
use std::time::Duration;

use quorate_net::RevocationLists;

use crate::alarms::{AlarmKind, OwnState};
use crate::auth::{ListSigner, ListSummary};
use crate::certificates::stored_lists::StoredLists;
use crate::clock::Clock;
use crate::config::{ChangedFiles, CrlFile, FileChange, TlsMaterial};
use crate::transport::{BrokerTls, CrlText, ListsInForce, TlsConfigError};

/// A problem, and the next step.
type ListProblem = (String, String);

/// The lists in force, and the file that they are from.
pub(crate) struct LoadedCrl {
    file: CrlFile,
    changed: ChangedFiles<CrlText>,
    in_force: ListsInForce,
    lists: RevocationLists,
    stored: Arc<StoredLists>,
    /// The lists that the file had lost before the start. They raise no alarm, so that a CA can be
    /// retired.
    retired: Vec<Vec<u8>>,
}

impl LoadedCrl {
    /// Puts the lists in `text`, the content of `file`, in force. Fails if they revoke this
    /// broker's certificate. Writes nothing.
    pub(crate) fn load(
        file: CrlFile,
        text: Vec<u8>,
        stored: StoredLists,
        material: &TlsMaterial,
        tls: &BrokerTls,
    ) -> Result<Self, TlsConfigError> {
        let text = CrlText::new(text, material);
        let (set, in_force) = text.parse(&stored.read()?)?;
        let lists = tls.revocation_lists().clone();
        lists.replace(set);
        tls.replace(material)?;
        Ok(Self {
            file,
            changed: ChangedFiles::of(text),
            retired: in_force.kept.iter().map(|list| list.der.clone()).collect(),
            in_force,
            lists,
            stored: Arc::new(stored),
        })
    }

    /// Stores the lists in force for the next start.
    pub(crate) fn store(&self) {
        self.stored.write(self.in_force.encode());
    }

    /// Reads the file, and puts its lists in force if they have changed and can be used. Blocks.
    fn reload(&mut self, material: &TlsMaterial) -> FileChange {
        let text = self.file.read().map(|text| CrlText::new(text, material));
        let change = self.changed.check_content(text, |text| {
            let (set, in_force) = text.parse(&self.in_force.encode())?;
            self.lists.replace(set);
            self.in_force = in_force;
            Ok::<(), TlsConfigError>(())
        });
        if change == FileChange::Used {
            self.store();
        }
        change
    }

    /// What an operator should know before a start at the Unix time `now`.
    pub(crate) fn warnings(&self, now: Duration) -> Vec<ListProblem> {
        let kept = self.in_force.kept.iter().map(|list| {
            let path = self.stored.path().display();
            let help = format!("unless that CA is retired, put its current list into the file; the earlier one is in {path}");
            (self.loss_of(list), help)
        });
        let others = [self.stale(now), self.unverified(), self.unknown_ca()];
        kept.chain(others.into_iter().flatten()).collect()
    }

    /// A list that should have been replaced before the Unix time `now`.
    fn stale(&self, now: Duration) -> Option<ListProblem> {
        let lists = self.in_force.of_file.iter().chain(self.lost_lists());
        let oldest = lists.min_by_key(|list| list.next_update)?;
        (oldest.next_update <= now).then(|| {
            let issuer = &oldest.issuer;
            (
                format!("the list of `{issuer}` in tls.crl_file is outdated, and stays in force"),
                "fetch the current list from that CA".to_owned(),
            )
        })
    }

    /// A list whose signature could not be verified.
    fn unverified(&self) -> Option<ListProblem> {
        let mut lists = self.in_force.of_file.iter();
        let issuer = &lists
            .find(|list| list.signer == ListSigner::Unchecked)?
            .issuer;
        Some((
            format!(
                "the list of `{issuer}` in tls.crl_file is in force, but damage to it may go unnoticed"
            ),
            "append the certificate of that CA to the file, so that the signature is verified"
                .to_owned(),
        ))
    }

    fn unknown_ca(&self) -> Option<ListProblem> {
        let name = self.in_force.unknown_ca.as_ref()?;
        Some((
            format!(
                "the lists in tls.crl_file cannot be applied to `{name}`, which is above a trusted CA"
            ),
            "append the certificate of that CA to the file".to_owned(),
        ))
    }

    /// The lists that the file has lost since the start.
    fn lost_lists(&self) -> impl Iterator<Item = &ListSummary> {
        let kept = self.in_force.kept.iter();
        kept.filter(|list| !self.retired.contains(&list.der))
    }

    fn lost(&self) -> Option<ListProblem> {
        let list = self.lost_lists().next()?;
        let retirement = if self.stored.has_failed() {
            "do that before a restart, because the broker cannot store the list in node.state_dir"
        } else {
            "if that key is retired, a restart ends this alarm and keeps the list"
        };
        let help = format!(
            "put the current list and the certificate of each key of that CA into the file; {retirement}"
        );
        Some((self.loss_of(list), help))
    }

    fn loss_of(&self, kept: &ListSummary) -> String {
        let mut of_file = self.in_force.of_file.iter();
        let problem = if of_file.any(|list| list.is_of_series(kept)) {
            "is older than the loaded one"
        } else {
            "is missing, or has another key or scope"
        };
        let issuer = &kept.issuer;
        format!(
            "in tls.crl_file, the list of `{issuer}` {problem}, so the earlier one stays in force"
        )
    }
}

/// Follows the file of a running broker.
pub(crate) struct CrlWatch {
    /// `None` without `tls.crl_file`.
    loaded: Option<LoadedCrl>,
    /// Why the changed file cannot be used.
    refusal: Option<String>,
    own_state: Arc<OwnState>,
    clock: Arc<dyn Clock>,
}

impl CrlWatch {
    pub(crate) fn new(
        loaded: Option<LoadedCrl>,
        own_state: Arc<OwnState>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let watch = Self {
            loaded,
            refusal: None,
            own_state,
            clock,
        };
        watch.set_alarms();
        watch
    }

    /// Looks at the file once. `material`: the certificates in use.
    pub(crate) async fn poll(&mut self, material: &TlsMaterial) -> FileChange {
        let Some(mut loaded) = self.loaded.take() else {
            return FileChange::None;
        };
        let material = material.clone();
        // Parsing a long list takes longer than Raft's heartbeats can wait.
        let reloaded = tokio::task::spawn_blocking(move || (loaded.reload(&material), loaded));
        let change = match reloaded.await {
            Ok((change, loaded)) => {
                self.loaded = Some(loaded);
                change
            }
            Err(error) => FileChange::Refused(format!(
                "`tls.crl_file` is not read again until a restart: {error}"
            )),
        };
        self.report(&change);
        self.set_alarms();
        change
    }

    fn report(&mut self, change: &FileChange) {
        self.refusal = match change {
            FileChange::None | FileChange::Incomplete | FileChange::StillRefused => return,
            FileChange::Used | FileChange::Restored => {
                tracing::info!("reloaded the revocation lists");
                None
            }
            FileChange::Refused(error) => {
                tracing::error!(
                    error,
                    "cannot use the changed revocation lists; keeping the loaded ones"
                );
                Some(format!(
                    "the earlier revocation lists stay in force: {error}"
                ))
            }
        };
    }

    fn set_alarms(&self) {
        let text = |(problem, help): ListProblem| format!("{problem}: {help}");
        let loaded = self.loaded.as_ref();
        let incomplete = loaded.and_then(|loaded| loaded.lost().or_else(|| loaded.unknown_ca()));
        let alarm = self.refusal.clone().or_else(|| incomplete.map(text));
        self.own_state.set_alarm(AlarmKind::CrlReload, alarm);
        if let Some(loaded) = loaded {
            let stale = loaded.stale(Duration::from_micros(self.clock.now_micros()));
            self.own_state
                .set_alarm(AlarmKind::CrlStale, stale.map(text));
        }
    }
}
