//! Answers whether changes would be refused, without making them.

use quorate_protocol::{Access, CheckGrowth, ClusterChanged, Permission, SetGroup, Text};

use crate::session::connection::Session;
use crate::session::requests::group_rights;
use crate::session::stream::Refusal;

pub(super) async fn group_rights(
    session: &Session,
    wanted: &SetGroup,
) -> Result<ClusterChanged, Refusal> {
    group_rights::check_set(session, wanted).await?;
    Ok(unchanged())
}

/// A refusal has counts of the whole cluster, so the client must be allowed to add to them.
pub(super) fn growth(session: &Session, added: &CheckGrowth) -> Result<ClusterChanged, Refusal> {
    if added.topics > 0 {
        session.check(Access::to(Permission::Create))?;
    } else if added.partitions > 0 || added.replicas > 0 {
        session.check(Access::to(Permission::Alter))?;
    }
    if added.groups > 0 {
        session.check(Access::to(Permission::ManageGroup))?;
    }
    session.service().metadata().check_growth(added)?;
    Ok(unchanged())
}

fn unchanged() -> ClusterChanged {
    ClusterChanged {
        changed: false,
        detail: Text::default(),
    }
}
