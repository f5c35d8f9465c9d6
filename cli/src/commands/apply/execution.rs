//! Makes the changes of a plan, and counts them.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use indicatif::ProgressBar;
use quorate::Client;
use quorate::admin::ConfiguredGroup;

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
    pub(super) new_groups: Vec<ConfiguredGroup>,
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
        let (waiting, ready): (Vec<_>, Vec<_>) =
            of_kind(DefinitionKind::Topic).partition(|change| change.needs_new_quota);
        self.make(client, ready.into_iter()).await?;
        let quotas = plan
            .changes
            .iter()
            .filter(|change| change.wanted.kind.is_quota());
        self.make(client, quotas).await?;
        self.make(client, waiting.into_iter()).await?;
        self.make(client, of_kind(DefinitionKind::Group)).await?;
        if let Some(rules) = &plan.rules {
            let replaced = mode.apply_to(rules.request(&client.admin())).await;
            replaced.map_err(|error| Failure::from(error).about("access rules"))?;
            self.applied += 1;
        }
        Ok(())
    }

    /// After an error no request is started, and the running ones are awaited to be counted.
    async fn make(
        &mut self,
        client: &Client,
        mut changes: impl Iterator<Item = &'a DefinitionChange>,
    ) -> Result<(), Failure> {
        let mut running = FuturesUnordered::new();
        let mut first_failure = None;
        loop {
            if first_failure.is_none() {
                for change in changes.by_ref().take(REQUESTS_MAX - running.len()) {
                    running.push(async move { (change, change.make(client).await) });
                }
            }
            let Some((change, result)) = running.next().await else {
                return first_failure.map_or(Ok(()), Err);
            };
            match result {
                Ok(new_group) => {
                    self.applied += 1;
                    self.new_groups.extend(new_group);
                }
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
