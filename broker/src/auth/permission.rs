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
        use Permission::{Backup, Connect, Join, ManageCluster};
        let all_but = |allowed: &[Permission]| {
            Vec::from_iter(
                Permission::ALL
                    .into_iter()
                    .filter(|one| !allowed.contains(one)),
            )
        };

        assert_eq!(refused("admin"), [Join]);
        assert_eq!(refused("client"), [ManageCluster, Join]);
        assert_eq!(refused("broker"), [ManageCluster, Join, Backup]);
        assert_eq!(refused("gateway"), all_but(&[Connect]));
        assert_eq!(refused("join"), all_but(&[Connect, Join]));
    }
}
