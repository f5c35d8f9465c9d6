//! Executes requests about access rules and revocations.

use quorate_protocol::{
    Access, AccessRuleList, AccessRulesChanged, AccessTested, AccessTrial, AccessTrialEnded,
    Bounded, ChangeAccessRules, ChangeRevocation, EndAccessTrial, ListAccessRules, ListRevocations,
    ListUsedAccess, Permission, RevocationChanged, RevocationList, ShowAccessTrial, TestAccess,
    Text, TryAccessRules, UsedAccessList, UsedAccessText,
};

use crate::auth::{GROUP_PREFIX, Principal, Use};
use crate::session::connection::Session;
use crate::session::requests::running::{Running, invalid};
use crate::session::stream::Refusal;

/// Maximum entries in one reply about used access.
const USES_PER_REPLY: usize = 2_048;
/// The permission that represents each action of a rule.
const ACTIONS: [(&str, Permission); 8] = [
    ("publish", Permission::Publish),
    ("consume", Permission::Subscribe),
    ("see", Permission::Describe),
    ("create", Permission::Create),
    ("alter", Permission::Alter),
    ("delete", Permission::Delete),
    ("monitor", Permission::DescribeCluster),
    ("backup", Permission::Backup),
];

pub(super) fn list(session: &Session, wanted: &ListAccessRules) -> AccessRuleList {
    let metadata = session.service().metadata();
    metadata.list_access_rules(wanted.principal.as_str())
}

pub(super) async fn change(
    running: &Running<'_>,
    wanted: &ChangeAccessRules,
) -> Result<AccessRulesChanged, Refusal> {
    let changed = running.metadata.change_access_rules(wanted).await?;
    if !wanted.dry_run {
        log_change(running, wanted, &changed);
    }
    Ok(changed)
}

pub(super) async fn try_rules(
    running: &Running<'_>,
    wanted: &TryAccessRules,
) -> Result<AccessRulesChanged, Refusal> {
    let changed = running.metadata.try_access_rules(wanted).await?;
    if !wanted.change.dry_run {
        log_change(running, &wanted.change, &changed);
    }
    Ok(changed)
}

fn log_change(running: &Running<'_>, wanted: &ChangeAccessRules, changed: &AccessRulesChanged) {
    let (session, request) = (running.session, running.number);
    let id = session.id();
    let principal = session.identity();
    let removed = &*wanted.remove;
    let added = changed.added.len();
    let version = changed.version;
    tracing::info!(session = %id, request, %principal, added, ?removed, version, "access rules changed");
}

pub(super) async fn end_trial(
    running: &Running<'_>,
    wanted: EndAccessTrial,
) -> Result<AccessTrialEnded, Refusal> {
    let ended = running.metadata.end_access_trial(wanted.keep).await?;
    let session = running.session;
    let request = running.number;
    let kept = wanted.keep;
    let id = session.id();
    let principal = session.identity();
    tracing::info!(session = %id, request, %principal, kept, "the trial of access rules was ended");
    Ok(ended)
}

pub(super) fn show_trial(session: &Session, wanted: ShowAccessTrial) -> AccessTrial {
    let metadata = session.service().metadata();
    let is_meant = wanted.version == 0 || wanted.version == metadata.access_rules().version;
    let until_us = metadata.access_trial_until().filter(|_| is_meant);
    AccessTrial {
        until_us: until_us.unwrap_or_default(),
    }
}

pub(super) fn list_used(session: &Session, wanted: &ListUsedAccess) -> UsedAccessList {
    let after = wanted.after.as_ref().map(|after| Use {
        principal: after.principal.as_str().to_owned(),
        on: after.on.as_str().to_owned(),
        action: after.action.as_str().to_owned().into(),
    });
    let used = session.service().authorizer().used();
    let used = used.behind(after.as_ref(), USES_PER_REPLY + 1);
    let texts = used
        .iter()
        .take(USES_PER_REPLY)
        .map(|access| UsedAccessText {
            principal: Text::clipped(&access.principal),
            on: Text::clipped(&access.on),
            action: Text::clipped(&access.action),
        });
    UsedAccessList {
        used: Bounded::clipped(texts),
        more: used.len() > USES_PER_REPLY,
    }
}

pub(super) async fn revoke(
    running: &Running<'_>,
    wanted: &ChangeRevocation,
) -> Result<RevocationChanged, Refusal> {
    let changed = running.metadata.change_revocation(wanted).await?;
    let revocation = &changed.revocation;
    if !wanted.dry_run {
        let (session, request) = (running.session, running.number);
        let id = session.id();
        let by = session.identity();
        let undone = wanted.undo;
        let principal = revocation.principal.as_str();
        let serial = revocation.serial.as_str();
        tracing::info!(session = %id, request, %by, principal, serial, undone, "certificates revoked");
    }
    Ok(changed)
}

pub(super) fn list_revocations(session: &Session, wanted: &ListRevocations) -> RevocationList {
    let metadata = session.service().metadata();
    metadata.list_revocations(wanted.principal.as_str())
}

pub(super) fn test(session: &Session, wanted: &TestAccess) -> Result<AccessTested, Refusal> {
    let domain = session.identity().trust_domain();
    let principal = Principal::named(wanted.principal.as_str(), domain).map_err(invalid)?;
    let action = wanted.action.as_str();
    let known = ACTIONS.iter().find(|(name, _)| *name == action);
    let (_, permission) = known.ok_or_else(|| {
        let names = ACTIONS.map(|(name, _)| name).join(", ");
        invalid(format!("`{}` is not one of {names}", action.escape_debug()))
    })?;
    let rules = session.service().metadata().access_rules();
    let tested = match wanted.on.as_str().strip_prefix(GROUP_PREFIX) {
        Some(group) if matches!(permission, Permission::Subscribe | Permission::Describe) => {
            let access = Access::to(*permission).in_group(group);
            let owner = session.service().authorizer().owner_in(access);
            rules.check_group(&principal, access, owner.as_ref())
        }
        Some(_) => {
            return Err(invalid(
                "the actions on consumer groups are consume and see",
            ));
        }
        None => rules.check(&principal, *permission, Some(wanted.on.as_str())),
    };
    let reason = tested.as_ref().err().map(ToString::to_string);
    Ok(AccessTested {
        allowed: tested.is_ok(),
        reason: Text::clipped(reason.as_deref().unwrap_or_default()),
    })
}
