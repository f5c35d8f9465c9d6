//! The two clusters of a mirror, and the revocations, rules and quotas that go from one to the
//! other.

use std::convert::Infallible;
use std::time::Duration;

use crate::destination::TargetCluster;
use crate::error::{Error, Result, with_cluster_options};
use crate::mirror::standby::{OwnTopics, Standby};
use crate::point::{AccessPoint, TopicQuotaPoint};
use crate::source::SourceCluster;
use crate::widening::{QuotaLimits, Widening, of_topic, quota_widenings, widenings};

/// How often revocations are copied during a long round. The first round of a large cluster takes
/// hours.
const REVOCATIONS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct MirrorRoute {
    pub(super) source: SourceCluster,
    pub(super) target: TargetCluster,
    /// What messages call the clusters.
    pub(super) source_name: String,
    pub(super) target_name: String,
    /// The options with which a command reaches them, each after a space.
    pub(super) source_options: String,
    pub(super) target_options: String,
}

impl MirrorRoute {
    /// Gives the target the source's revocations. Returns a sentence for each principal that only
    /// the target has banned.
    pub(super) async fn copy_revocations(&self, access: &AccessPoint) -> Result<Vec<String>> {
        let Self {
            source_name,
            target_name,
            ..
        } = self;
        self.target.add_revocations(&access.revocations).await?;
        let mut bans = self.target.client().admin().revocations().await?;
        bans.retain(|ban| {
            let mut known = access.revocations.iter();
            ban.banned && !known.any(|known| known.banned && known.principal == ban.principal)
        });
        let note = |ban: quorate::admin::Revocation| {
            format!(
                "{0} is banned in {target_name}, but not in {source_name}, which may admit it; to ban it in both, run `quorate cert revoke {0} --ban{1}` in {source_name}; only if it is to have access again, run `quorate cert revoke {0} --undo{2}` in {target_name}",
                ban.principal, self.source_options, self.target_options
            )
        };
        Ok(bans.into_iter().map(note).collect())
    }

    /// Copies the revocations again and again. The next round reports a failure that lasts.
    pub(super) async fn follow_revocations(&self) -> Infallible {
        loop {
            tokio::time::sleep(REVOCATIONS_INTERVAL).await;
            let copied = async {
                let access = AccessPoint::of(self.source.client()).await?;
                self.target.add_revocations(&access.revocations).await
            };
            if let Err(error) = Box::pin(copied).await {
                tracing::warn!(%error, "could not copy the revocations; will retry");
            }
        }
    }

    /// One sentence for each way in which the source's rules allow more than the target's. Outside
    /// a failback, that is the usual effect of a change in the source, and only the rules that the
    /// source lacks and those for the target's own topics are named.
    ///
    /// # Errors
    /// With `replaces`, a failback would remove a denial.
    pub(super) async fn compare_rules(
        &self,
        access: &AccessPoint,
        standby: &Standby,
        own_topics: &OwnTopics,
        replaces: bool,
    ) -> Result<Vec<String>> {
        let (source, target) = (&self.source_name, &self.target_name);
        let is_failback = *standby == Standby::Former;
        let is_replaced = replaces && *standby == Standby::Passive;
        if !(is_failback || is_replaced) {
            return Ok(Vec::new());
        }
        let present = AccessPoint::of(self.target.client()).await?.rules;
        let all = widenings(&present, &access.rules).into_iter();
        let (lifted, granted): (Vec<_>, Vec<_>) =
            all.partition(|widening| matches!(widening, Widening::Lifted(_)));
        if is_failback && replaces && !lifted.is_empty() {
            let lifted: Vec<_> = lifted.iter().map(ToString::to_string).collect();
            return Err(Error::refused(
                format!(
                    "the failback would remove rules of {target}: those of {source} {}",
                    lifted.join(", and ")
                ),
                format!(
                    "add each of them in {source} with `quorate acl`; if one is not wanted any more, remove it in {target}"
                ),
            ));
        }
        let is_named = |granted: &Widening<'_>| {
            let (Widening::Granted(rule) | Widening::Lifted(rule)) = granted;
            let applies =
                |name: &str| !of_topic(std::slice::from_ref(*rule), name, name).is_empty();
            is_failback
                || own_topics.has_hidden
                || own_topics.visible.iter().any(|topic| applies(&topic.name))
        };
        let named = lifted
            .into_iter()
            .chain(granted.into_iter().filter(is_named));
        let sentences = named.map(|widening| {
            format!("unlike those that {target} had, the rules of {source} {widening}; if that is a mistake, in {source} {}", with_cluster_options(&widening.remedy(), &self.source_options))
        });
        Ok(sentences.collect())
    }

    /// One sentence for each way in which clients may do more in the target with these rules.
    pub(super) async fn widenings(&self, access: &AccessPoint) -> Result<Vec<String>> {
        let present = AccessPoint::of(self.target.client()).await?.rules;
        let target = &self.target_name;
        let all = widenings(&present, &access.rules).into_iter();
        Ok(all
            .map(|widening| {
                format!("unlike the present rules of {target}, its new ones {widening}")
            })
            .collect())
    }

    /// As [`Self::widenings`], for the quotas.
    pub(super) async fn quota_widenings(
        &self,
        access: &AccessPoint,
        topic_quotas: &[TopicQuotaPoint],
    ) -> Result<Vec<String>> {
        let client = self.target.client();
        let present = AccessPoint::of(client).await?.quotas;
        let [old, new] = [&present, &access.quotas].map(|quotas| {
            quotas
                .iter()
                .map(QuotaLimits::of_principals)
                .collect::<Vec<_>>()
        });
        let mut all = quota_widenings(&old, &new);
        let present = client.admin().quotas().await?.topic_quotas.into_iter();
        let present: Vec<_> = present.map(TopicQuotaPoint::from).collect();
        let [old, new] = [present.as_slice(), topic_quotas].map(|quotas| {
            quotas
                .iter()
                .map(QuotaLimits::of_topics)
                .collect::<Vec<_>>()
        });
        all.extend(quota_widenings(&old, &new));
        let target = &self.target_name;
        Ok(all
            .iter()
            .map(|change| format!("in {target}, {change}"))
            .collect())
    }

    /// Gives the target the source's rules and quotas. Returns the reason if they differ and have
    /// to stay as they are.
    pub(super) async fn copy_rules(
        &self,
        access: &AccessPoint,
        topic_quotas: &[TopicQuotaPoint],
        standby: &Standby,
    ) -> Result<Option<String>> {
        let (target, target_name) = (&self.target, &self.target_name);
        let obstacle = match standby {
            Standby::PartlyPromoted(topic) => Some(format!("its copy {topic} is promoted")),
            Standby::Unproven if target.client().admin().access_rules().await?.version > 0 => {
                Some(format!(
                    "it has rules of its own, and {} has no topic yet",
                    self.source_name
                ))
            }
            Standby::Unproven | Standby::Passive | Standby::Former => None,
        };
        let replaces = obstacle.is_none();
        let is_same = target.apply_access(access, replaces).await?
            && target.apply_topic_quotas(topic_quotas, replaces).await?;
        Ok(obstacle.filter(|_| !is_same).map(|why| {
            format!("the rules and quotas of {target_name} are not replaced while {why}")
        }))
    }
}
