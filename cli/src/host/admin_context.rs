//! Creates an admin context on a broker's host, for root and for the user that invoked `sudo`.
//!
//! Root can already read the CA keys on that host, so neither user gains any privilege.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_certs::{Authority, ClientFiles, IssueRequest, Role};
use rustix::process::{Gid, Uid};

use crate::client::contexts::Contexts;
use crate::client::settings;
use crate::failure::Failure;
use crate::output::Output;
use crate::process::{clock, platform};

#[derive(Debug, Clone, Copy)]
pub(crate) struct AdminContext<'a> {
    /// The name of the context.
    pub(crate) name: &'a str,
    /// The directory of the CAs.
    pub(crate) authority: &'a Path,
    pub(crate) servers: &'a str,
}

/// The user that invoked this command through `sudo`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SudoUser {
    name: String,
    uid: u32,
    gid: u32,
    home: PathBuf,
}

impl SudoUser {
    /// `None` without `sudo`, or if the invoking user is root.
    pub(crate) fn find() -> Option<Self> {
        let uid = env::var("SUDO_UID").ok()?.parse::<u32>().ok()?;
        if uid == 0 || !rustix::process::geteuid().is_root() {
            return None;
        }
        if !platform::is_linux() {
            // macOS has no `getent`, and its `sudo` keeps the user's home directory.
            return Some(Self {
                name: env::var("SUDO_USER").ok()?,
                uid,
                gid: env::var("SUDO_GID").ok()?.parse().ok()?,
                home: env::var_os("HOME")?.into(),
            });
        }
        // Unlike /etc/passwd, this also knows the users of a directory service.
        let entry = Command::new("getent")
            .args(["passwd", &uid.to_string()])
            .output()
            .ok()?;
        Self::parse(str::from_utf8(&entry.stdout).ok()?)
    }

    fn parse(entry: &str) -> Option<Self> {
        let fields: Vec<_> = entry.trim_end().split(':').collect();
        let [name, _, uid, gid, _, home, _] = fields.as_slice() else {
            return None;
        };
        Some(Self {
            name: (*name).to_owned(),
            uid: uid.parse().ok()?,
            gid: gid.parse().ok()?,
            home: PathBuf::from(home),
        })
    }

    /// Whether these contexts are the user's, as with `sudo -E`. Root must not write them.
    pub(crate) fn owns(&self, contexts: &Contexts) -> bool {
        self.home != Path::new("/") && contexts.directory().starts_with(&self.home)
    }

    /// Runs `work` on a thread with the user's privileges, so that a symlink in the home directory
    /// cannot redirect a write to a path that the user may not access.
    fn run<T: Send>(&self, work: impl FnOnce() -> Result<T, Failure> + Send) -> Result<T, Failure> {
        let uid = Uid::from_raw(self.uid);
        let gid = Gid::from_raw(self.gid);
        let as_user = || {
            platform::become_user(uid, gid)
                .map_err(|error| Failure::system("cannot change the user", &error))?;
            work()
        };
        let joined = std::thread::scope(|scope| scope.spawn(as_user).join());
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// The name of the context that `quorate join` creates on a broker's host. The plain cluster name
/// is left for an application's context.
pub(crate) fn joined_name(cluster: &str) -> String {
    format!("{cluster}-admin")
}

impl AdminContext<'_> {
    /// Creates the current user's context, for the administrator `admin`. The broker works without
    /// it, so a failure is only a warning.
    pub(crate) fn add_for_own_user(self, admin: &str, output: &Output) {
        let add = || {
            let mut contexts = Contexts::load()?;
            if contexts.contains(self.name)
                || SudoUser::find().is_some_and(|user| user.owns(&contexts))
            {
                return Ok(false);
            }
            contexts.add(
                self.name,
                &settings::of_context(self.servers, &self.issue(admin)?),
            )?;
            contexts.save().map(|()| true)
        };
        self.report("this user", add(), output);
    }

    /// Creates the context of the user that invoked `sudo`, if any, with a certificate in that
    /// user's name.
    pub(crate) fn add_for_sudo_user(self, output: &Output) {
        if let Some(user) = SudoUser::find() {
            self.report(
                &format!("the user {}", user.name),
                self.add_for(&user),
                output,
            );
        }
    }

    fn add_for(self, user: &SudoUser) -> Result<bool, Failure> {
        let mut contexts = user.run(|| Contexts::load_in(&user.home))?;
        if contexts.contains(self.name) {
            return Ok(false);
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let admin = user.name.replace(|c| !allowed(c), "-");
        let issued = self.issue(&admin)?;
        let read = |name: &str| {
            let file = issued.join(name);
            quorate_pem::read_text_file(&file).map_err(|error| Failure::file("read", &file, &error))
        };
        let files = ClientFiles {
            ca: read("ca.pem")?,
            certificate: read("cert.pem")?,
            key: read("key.pem")?,
        };
        user.run(move || {
            let directory = contexts.directory().join(self.name);
            contexts.add(self.name, &settings::of_context(self.servers, &directory))?;
            files
                .write(&directory)
                .map_err(|error| Failure::usage(error.to_string()))?;
            contexts.save().map(|()| true)
        })
    }

    /// Returns the directory with this administrator's certificate; issues the certificate if it is
    /// missing.
    fn issue(self, admin: &str) -> Result<PathBuf, Failure> {
        let directory = self.authority.join("admins").join(admin);
        if directory.join("cert.pem").exists() {
            return Ok(directory);
        }
        let authority = Authority::load(self.authority)
            .map_err(|error| Failure::identity(error.to_string()))?;
        let issued = authority.issue(&IssueRequest {
            role: Role::Admin,
            name: admin.to_owned(),
            sans: Vec::new(),
            ttl: None,
            csr: None,
            out: Some(directory),
            now: clock::wall(),
        });
        issued
            .map(|issued| issued.dir)
            .map_err(|error| Failure::identity(error.to_string()))
    }

    fn report(self, user: &str, added: Result<bool, Failure>, output: &Output) {
        let name = self.name;
        match added {
            Ok(true) => output.note(format_args!("{user} can administer the cluster with the context `{name}`")),
            Ok(false) => {}
            Err(failure) => output.note(format_args!(
                "warning: {user} has no context `{name}`: {}; `quorate cert issue admin` and `quorate ctx add` create one",
                failure.message()
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_is_read_from_an_entry_of_passwd() {
        let user = SudoUser::parse("ops:x:1000:100:Operations,,,:/home/ops:/bin/sh\n").unwrap();
        assert_eq!(
            (user.uid, user.gid, user.home.as_path()),
            (1000, 100, Path::new("/home/ops"))
        );
        assert_eq!(SudoUser::parse(""), None);
    }
}
