//! Decides whether the cluster accepts the holder of a trusted certificate on the client port: it
//! is not revoked, and a broker is a member.

use quorate_protocol::{Access, ErrorCode, Permission, ReplicaId};

use crate::audit::AuditedAction;
use crate::auth::{AuditedRequester, Role};
use crate::session::service::Service;
use crate::session::stream::Refusal;
use crate::transport::Connection;

impl Service {
    /// Decides on a new connection, and counts and audits a refusal. Returns the membership of a
    /// broker.
    pub(in crate::session) async fn admit_holder(
        &self,
        connection: &Connection,
        requester: AuditedRequester<'_>,
    ) -> Result<Option<ReplicaId>, Refusal> {
        if self.authorizer().lacks_join_token(connection.principal()) {
            // Another broker may have created it a moment ago.
            self.metadata().confirm_current().await?;
        }
        let admitted = requester.admit(connection.credential());
        admitted.map_err(|revoked| Refusal::new(ErrorCode::REVOKED, revoked.to_string()))?;
        if connection.principal().role() != Role::Broker {
            return Ok(None);
        }
        let (metadata, name) = (self.metadata(), connection.principal().name());
        let membership = || metadata.membership_of_key(name, connection.public_key());
        if let Ok(found) = membership() {
            return Ok(Some(found));
        }
        // The gateway of a new broker may connect before this one has applied its registration.
        metadata.confirm_current().await?;
        let found = membership().inspect_err(|refusal| {
            let connect = Permission::Connect;
            self.authorizer().count_refusal(connect);
            let action = AuditedAction::new(connect.name(), Access::to(connect));
            requester.record(
                action,
                Some((ErrorCode::AUTHORIZATION_FAILED, &refusal.detail)),
            );
        })?;
        Ok(Some(found))
    }

    /// Decides on an open connection. `admitted`: the result of [`Self::admit_holder`].
    pub(in crate::session) fn check_holder(
        &self,
        connection: &Connection,
        admitted: Option<ReplicaId>,
    ) -> Result<(), Refusal> {
        let checked = self.authorizer().check_revocation(connection.credential());
        checked.map_err(|revoked| Refusal::new(ErrorCode::REVOKED, revoked.to_string()))?;
        let name = connection.principal().name();
        match admitted {
            Some(admitted) if self.metadata().membership(name)? != admitted => {
                let detail = format!("broker/{name} was replaced");
                Err(Refusal::new(ErrorCode::IDENTITY_REJECTED, detail))
            }
            _ => Ok(()),
        }
    }
}
