//! Tells a local path from an address that was meant for another machine.

use crate::error::{Error, Result};

const HELP: &str = "name a directory, or s3://BUCKET/PREFIX";

/// Where a backup is kept.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Location<'a> {
    Directory,
    /// `BUCKET/PREFIX`.
    Bucket(&'a str),
}

impl<'a> Location<'a> {
    /// A refusal does not repeat `text`, because an address may contain a password.
    pub(super) fn of(text: &'a str) -> Result<Self> {
        if text.is_empty() {
            return Err(Error::refused("the location is empty", HELP));
        }
        match text.split_once("://") {
            Some(("s3", path)) => return Ok(Self::Bucket(path)),
            Some((scheme, _)) => {
                let scheme = scheme.escape_debug();
                let message = format!("a backup cannot be kept at a {scheme}:// address");
                return Err(Error::refused(message, HELP));
            }
            None => {}
        }
        let mount = "mount the other machine's file system and name the directory, or use s3://BUCKET/PREFIX";
        let trimmed = text.trim_start();
        let first = trimmed.split('/').next().unwrap_or_default();
        let (problem, help) = if first.starts_with("s3:") {
            ("lacks the two slashes after s3:", HELP)
        } else if first.starts_with("arn:") || first.ends_with(".amazonaws.com") {
            (
                "names a bucket in another form than s3://BUCKET/PREFIX",
                HELP,
            )
        } else if first.starts_with(['~', '$']) {
            (
                "begins with a ~ or a variable that no shell has expanded",
                "write the whole path",
            )
        } else if trimmed.starts_with("//") || first.starts_with('\\') || has_host(first) {
            ("looks like a path on another machine", mount)
        } else {
            return Ok(Self::Directory);
        };
        Err(Error::refused(
            format!("the location {problem}"),
            format!("{help}; for a local directory of that name, begin with ./"),
        ))
    }
}

/// Whether the first part of a path has a colon, as in `nas:backups`, other than in a time of day.
fn has_host(part: &str) -> bool {
    let Some((before, after)) = part.split_once(':') else {
        return false;
    };
    let hour = before
        .chars()
        .rev()
        .take_while(char::is_ascii_digit)
        .count();
    let minute = after.chars().take_while(char::is_ascii_digit).count();
    hour != 2 || minute != 2 || before.contains('@')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_that_looks_remote_is_no_directory() {
        for text in [
            "",
            "nas:/srv/backups",
            "nas01:backups",
            "root@nas:backups",
            "user:secret@nas/backups",
            "10.0.0.12:/backups",
            "[::1]:backups",
            "arn:aws:s3:::backups/prod",
            "backups.s3.amazonaws.com/prod",
            "s3:/backups",
            " s3://backups",
            "sftp://user:secret@nas/backups",
            "~/backups",
            "$HOME/backups",
            "//nas/backups",
            r"\\nas\backups",
            r"C:\backups",
        ] {
            let refusal = Location::of(text).expect_err(text);
            assert!(!refusal.to_string().contains("secret"));
        }
        for text in [
            "backups",
            "/mnt/nas:1",
            "./nas:backups",
            "./~",
            "prod-2027-01-05T12:00:00Z",
        ] {
            assert_eq!(Location::of(text).unwrap(), Location::Directory);
        }
        assert_eq!(Location::of("s3://b/p").unwrap(), Location::Bucket("b/p"));
    }
}
