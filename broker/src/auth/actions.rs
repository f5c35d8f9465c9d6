//! The actions that access rules name, and which of them each permission needs.

use std::fmt;

use quorate_protocol::Permission;

const PUBLISH: u16 = 1;
pub(super) const CONSUME: u16 = 1 << 1;
pub(super) const SEE: u16 = 1 << 2;
const CREATE: u16 = 1 << 3;
const ALTER: u16 = 1 << 4;
const DELETE: u16 = 1 << 5;
pub(super) const MONITOR: u16 = 1 << 6;
const BACKUP: u16 = 1 << 7;
/// Everything that concerns a topic.
pub(super) const ALL: u16 = PUBLISH | CONSUME | SEE | CREATE | ALTER | DELETE;

/// The actions that use up the quota of a topic.
pub(super) const FILL: u16 = PUBLISH | CREATE | ALTER;

const NAMES: [(&str, u16); 9] = [
    ("all", ALL),
    ("publish", PUBLISH),
    ("consume", CONSUME),
    ("see", SEE),
    ("create", CREATE),
    ("alter", ALTER),
    ("delete", DELETE),
    ("monitor", MONITOR),
    ("backup", BACKUP),
];

/// What a rule allows or denies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Actions(pub(super) u16);

impl Actions {
    /// Reads names such as `publish,consume`.
    ///
    /// # Errors
    /// There is no name, or one is not known.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut actions = 0;
        for name in text.split(',').map(str::trim) {
            let known = NAMES.iter().find(|(known, _)| *known == name);
            let (_, action) = known.ok_or_else(|| {
                let names: Vec<_> = NAMES.iter().map(|(name, _)| *name).collect();
                let name = name.escape_debug();
                format!("`{name}` is not one of {}", names.join(", "))
            })?;
            actions |= action;
        }
        Ok(Self(actions))
    }

    /// Whether a rule with these actions says anything about consumer groups.
    pub(crate) const fn concern_groups(self) -> bool {
        self.0 & (CONSUME | SEE) != 0
    }

    /// The stored value.
    #[must_use]
    pub const fn get(self) -> u16 {
        self.0
    }

    /// The actions with this stored value; `None` if this version does not know one of them.
    #[must_use]
    pub fn new(stored: u16) -> Option<Self> {
        (stored != 0 && stored & !(ALL | MONITOR | BACKUP) == 0).then_some(Self(stored))
    }
}

impl fmt::Display for Actions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut left = self.0;
        let mut separator = "";
        for (name, actions) in NAMES {
            if left & actions == actions {
                write!(f, "{separator}{name}")?;
                separator = ",";
                left &= !actions;
            }
        }
        Ok(())
    }
}

/// The actions that a permission needs: one of `allowed` and none of `denied`.
pub(super) struct NeededActions {
    pub(super) allowed: u16,
    pub(super) denied: u16,
}

/// `None` if only the role decides.
pub(super) const fn needed(permission: Permission) -> Option<NeededActions> {
    let action = match permission {
        Permission::Describe => {
            return Some(NeededActions {
                allowed: SEE | PUBLISH | CONSUME,
                denied: SEE,
            });
        }
        Permission::Create => CREATE,
        Permission::Alter => ALTER,
        Permission::Delete => DELETE,
        Permission::Publish => PUBLISH,
        Permission::Subscribe
        | Permission::Read
        | Permission::ManageGroup
        | Permission::DescribeGroup => CONSUME,
        Permission::DescribeCluster => MONITOR,
        Permission::Backup => BACKUP,
        // The role alone decides, and no role has a permission that it does not know.
        _ => return None,
    };
    Some(NeededActions {
        allowed: action,
        denied: action,
    })
}

/// Whether the action `backup` gives this permission too. None of these changes anything.
pub(super) const fn comes_with_backup(permission: Permission) -> bool {
    matches!(
        permission,
        Permission::Describe
            | Permission::Read
            | Permission::DescribeGroup
            | Permission::DescribeCluster
    )
}

/// The name of the action that gives a permission; `None` if only the role decides.
pub(super) fn action_of(permission: Permission) -> Option<&'static str> {
    let needed = needed(permission)?;
    let named = NAMES.iter().find(|(_, actions)| *actions == needed.denied);
    named.map(|(name, _)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_are_read_and_printed() {
        for (text, printed) in [
            ("publish", "publish"),
            ("consume, publish", "publish,consume"),
            ("monitor,all", "all,monitor"),
            ("backup,see", "see,backup"),
            ("publish,consume,see,create,alter,delete", "all"),
        ] {
            assert_eq!(Actions::parse(text).unwrap().to_string(), printed);
        }
        assert!(Actions::parse("write").unwrap_err().contains("publish"));
        assert!(Actions::parse("").is_err());
        assert_eq!(Actions::new(0), None);
        assert_eq!(Actions::new(1 << 8), None);
    }
}
