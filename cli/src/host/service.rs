//! The systemd service of the Debian package. It runs the broker whose configuration is in
//! `/etc/quorate`.

use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::{Command, Output};
use std::{fs, io};

use crate::failure::Failure;

/// The name of the service, and of its user and group.
const NAME: &str = "quorate";
/// Exists where systemd runs.
const SYSTEMD: &str = "/run/systemd/system";
const GROUPS: &str = "/etc/group";

/// The installed service, which this process may start.
#[derive(Debug)]
pub(crate) struct InstalledService {
    /// The group of its user.
    group: u32,
}

impl InstalledService {
    /// Finds the service; `None` if it is not installed, or this process is not root.
    pub(crate) fn find() -> Option<Self> {
        if !rustix::process::geteuid().is_root() || !Path::new(SYSTEMD).exists() {
            return None;
        }
        let group = group_id(&fs::read_to_string(GROUPS).ok()?)?;
        let unit = systemctl(&["cat", NAME]).ok()?;
        unit.status.success().then_some(Self { group })
    }

    /// Lets the service read a file or list a directory; root remains its owner.
    pub(crate) fn share(&self, path: &Path) -> Result<(), Failure> {
        let mode = if path.is_dir() { 0o750 } else { 0o640 };
        chown(path, None, Some(self.group))
            .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
            .map_err(|error| Failure::file("change the group of", path, &error))
    }

    /// Starts the service, and enables it at boot.
    pub(crate) fn start(&self) -> Result<(), Failure> {
        let started = systemctl(&["enable", "--now", NAME])
            .map_err(|error| Failure::system("cannot run systemctl", &error))?;
        if started.status.success() {
            return Ok(());
        }
        let help = format!("journalctl -u {NAME}; then: systemctl restart {NAME}");
        Err(Failure::local(format!("the service {NAME} did not start"))
            .with_cause("the configuration was written, and systemd will retry")
            .with_help(help))
    }
}

fn systemctl(arguments: &[&str]) -> io::Result<Output> {
    Command::new("systemctl").args(arguments).output()
}

/// The gid of the service's group in the text of `/etc/group`.
fn group_id(groups: &str) -> Option<u32> {
    let mut lines = groups.lines().map(|line| line.split(':'));
    let mut fields = lines.find(|fields| fields.clone().next() == Some(NAME))?;
    fields.nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_is_found_by_its_whole_name() {
        let groups = "root:x:0:\nquorate-ops:x:7:quorate\nquorate:x:996:\n";
        assert_eq!(group_id(groups), Some(996));
        assert_eq!(group_id("root:x:0:quorate\nquorate:x"), None);
    }
}
