//! The permissions that each role has on the client plane.

use quorate_protocol::Permission;

use crate::auth::{Principal, Role};

/// Whether the role of a principal has a permission. Access rules can forbid more.
#[must_use]
pub fn permits(principal: &Principal, permission: Permission) -> bool {
    match (principal.role(), permission) {
        (_, Permission::Connect) => true,
        (role, Permission::Join) => role == Role::Join,
        (Role::Admin, _) => true,
        (role, Permission::Backup) => role == Role::Client,
        // A broker connects as the HTTP gateway in its process. Only members get a session.
        (Role::Client | Role::Broker, _) => permission != Permission::ManageCluster,
        (Role::Gateway | Role::Join, _) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::TrustDomain;

    fn refused(role: &str) -> Vec<Permission> {
        let domain = TrustDomain::parse("prod").unwrap();
        let principal = Principal::named(&format!("{role}/x"), &domain).unwrap();
        let all = Permission::ALL.into_iter();
        all.filter(|needed| !permits(&principal, *needed)).collect()
    }

    #[test]
    fn each_role_has_its_permissions_only() {
        let of_client = [Permission::ManageCluster, Permission::Join];
        assert_eq!(refused("admin"), [Permission::Join]);
        assert_eq!(refused("client"), of_client);
        assert_eq!(refused("broker"), of_client);
        assert_eq!(refused("gateway"), Permission::ALL[1..]);
        assert_eq!(refused("join"), Permission::ALL[1..13]);
    }

    #[test]
    fn only_clients_and_administrators_may_back_up() {
        let domain = TrustDomain::parse("prod").unwrap();
        let may = ["admin", "client", "broker", "gateway", "join"].map(|role| {
            let principal = Principal::named(&format!("{role}/x"), &domain).unwrap();
            permits(&principal, Permission::Backup)
        });
        assert_eq!(may, [true, true, false, false, false]);
    }
}
