//! Checks that a private key file's permissions exclude other users.

use crate::error::PemError;

const ROOT: u32 = 0;
/// The permission bits of group and others.
const SHARED_BITS: u32 = 0o077;
/// The permission bits of group and others, without group read permission.
const SHARED_BITS_OF_ROOT: u32 = 0o037;

/// Checks which users have access to a private key: only its owner, except that a group may read a
/// key owned by root. Kubernetes mounts secrets in that way for a process that is not root, and
/// Debian has such a group.
///
/// `mode` and `owner` are those of the open file, `own_uid` is the effective user of this process.
///
/// # Errors
/// Other users have access. The remedy leaves this process the right to read the file.
pub fn check_key_permissions(mode: u32, owner: u32, own_uid: u32) -> Result<(), PemError> {
    let refused = match owner {
        ROOT => SHARED_BITS_OF_ROOT,
        _ => SHARED_BITS,
    };
    if mode & refused == 0 {
        return Ok(());
    }
    Err(if own_uid == owner || own_uid == ROOT {
        PemError::SHARED_KEY
    } else {
        PemError::SHARED_KEY_OF_ANOTHER_USER
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: u32 = 1000;

    #[test]
    fn key_of_a_user_is_for_its_owner_only() {
        for own_uid in [USER, ROOT] {
            for mode in [0o600, 0o400, 0o100_600] {
                assert_eq!(check_key_permissions(mode, USER, own_uid), Ok(()));
            }
            for mode in [0o640, 0o440, 0o604, 0o620, 0o666, 0o601] {
                let refused = check_key_permissions(mode, USER, own_uid);
                assert_eq!(refused, Err(PemError::SHARED_KEY), "{mode:o}");
            }
        }
    }

    #[test]
    fn key_of_root_may_be_read_by_its_group() {
        for own_uid in [USER, ROOT] {
            for mode in [0o600, 0o400, 0o640, 0o440, 0o100_440] {
                assert_eq!(check_key_permissions(mode, ROOT, own_uid), Ok(()));
            }
            for mode in [0o644, 0o444, 0o660, 0o650, 0o641] {
                assert!(
                    check_key_permissions(mode, ROOT, own_uid).is_err(),
                    "{mode:o}"
                );
            }
        }
    }

    #[test]
    fn remedy_keeps_the_key_readable_for_this_process() {
        let own = check_key_permissions(0o644, USER, USER).unwrap_err();
        assert_eq!(own.remedy("key.pem"), "chmod 600 key.pem");
        for owner in [ROOT, USER + 1] {
            let other = check_key_permissions(0o644, owner, USER).unwrap_err();
            let remedy = other.remedy("key.pem");
            assert!(remedy.contains("chmod 640 key.pem"), "{remedy}");
        }
    }
}
