//! Makes the changes of a plan, and counts them.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use indicatif::ProgressBar;
use quorate::{Client, ErrorCode};

use crate::commands::acl::ChangeMode;
use crate::commands::apply::change::DefinitionChange;
use crate::commands::apply::definition::DefinitionKind;
use crate::commands::apply::plan::ApplyPlan;
use crate::commands::apply::present::REQUESTS_MAX;
use crate::failure::Failure;

/// The progress of a plan, which outlives an interruption.
pub(super) struct PlanExecution<'a> {
    pub(super) plan: &'a ApplyPlan,
    pub(super) status: ProgressBar,
    /// The changes that the cluster has confirmed.
    pub(super) applied: usize,
}

impl<'a> PlanExecution<'a> {
    /// Topics come before quotas, because an exported topic may be older than a quota that would
    /// refuse it. The access rules come last, because they may deny the other changes.
    pub(super) async fn run(&mut self, client: &Client, mode: ChangeMode) -> Result<(), Failure> {
        let plan = self.plan;
        let of_kind = |kind| {
            plan.changes
                .iter()
                .filter(move |change| change.wanted.kind == kind)
        };
        let changes_quota = of_kind(DefinitionKind::TopicQuota).next().is_some();
        let deferred_code = changes_quota.then_some(ErrorCode::QUOTA_EXCEEDED);
        let deferred = self
            .make(client, of_kind(DefinitionKind::Topic), deferred_code)
            .await?;
        let quotas = plan
            .changes
            .iter()
            .filter(|change| change.wanted.kind.is_quota());
        self.make(client, quotas, None).await?;
        self.make(client, deferred.into_iter(), None).await?;
        self.make(client, of_kind(DefinitionKind::Group), None)
            .await?;
        if let Some(rules) = &plan.rules {
            let replaced = mode.apply_to(rules.request(&client.admin())).await;
            replaced.map_err(|error| Failure::from(error).about("access rules"))?;
            self.applied += 1;
        }
        Ok(())
    }

    /// Returns the changes that were refused with `deferred_code`. After any other error no request
    /// is started, and the running ones are awaited so that they are counted.
    async fn make(
        &mut self,
        client: &Client,
        mut changes: impl Iterator<Item = &'a DefinitionChange>,
        deferred_code: Option<ErrorCode>,
    ) -> Result<Vec<&'a DefinitionChange>, Failure> {
        let mut running = FuturesUnordered::new();
        let mut deferred = Vec::new();
        let mut first_failure = None;
        loop {
            if first_failure.is_none() {
                for change in changes.by_ref().take(REQUESTS_MAX - running.len()) {
                    running.push(async move { (change, change.make(client).await) });
                }
            }
            let Some((change, result)) = running.next().await else {
                return first_failure.map_or(Ok(deferred), Err);
            };
            match result {
                Ok(()) => self.applied += 1,
                Err(failure) if Some(failure.code()) == deferred_code => deferred.push(change),
                Err(failure) => {
                    first_failure.get_or_insert_with(|| failure.about(&change.wanted));
                }
            }
            let total = self.plan.change_count();
            self.status
                .set_message(format!("{} of {total} changes made", self.applied));
        }
    }
}
