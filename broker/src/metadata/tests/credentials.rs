//! The effect of revocations on the state, for each order that commands can have in the log.

use crate::auth::Revocation;
use crate::metadata::revocations::credentials::CredentialCommand;
use crate::metadata::revocations::issuers::IssuerValidity;
use crate::metadata::revocations::state::RevocationCommand;
use crate::metadata::state::apply::State;
use crate::metadata::state::command::Command;

fn revocation(issued_until_us: u64, banned: bool) -> Revocation {
    Revocation {
        principal: "client/laptop".to_owned(),
        serial: String::new(),
        issued_until_us,
        banned,
    }
}

fn revoke(issued_until_us: u64, banned: bool) -> Command {
    Command::Credential(CredentialCommand::Revoke(revocation(
        issued_until_us,
        banned,
    )))
}

fn after(commands: impl IntoIterator<Item = Command>) -> Vec<Revocation> {
    let mut state = State::default();
    for command in commands {
        state.apply(command).unwrap();
    }
    state.topology.revocations().list.clone()
}

#[test]
fn revocation_covers_a_renewal_that_overtook_it() {
    let issue = |issued_us| Command::Credential(CredentialCommand::Issue { issued_us });
    let stored = after([issue(9_000_000), issue(8_000_000), revoke(5_000_000, false)]);
    assert_eq!(stored, [revocation(9_000_000, false)]);
}

#[test]
fn second_revocation_accepts_nothing_again() {
    let stored = after([revoke(9, true), revoke(5, false)]);
    assert_eq!(stored, [revocation(9, true)]);
}

#[test]
fn command_of_level_2_replaces_a_ban_as_in_version_0_2() {
    let replace = |revocation| {
        let undo = false;
        Command::Revocation(RevocationCommand { revocation, undo })
    };
    let stored = after([revocation(9, true), revocation(5, false)].map(replace));
    assert_eq!(stored, [revocation(5, false)]);
}

#[test]
fn revocation_goes_when_every_earlier_issuer_has_ended() {
    const YEAR: u64 = 365 * 24 * 3_600 * 1_000_000;
    let trust = |from: u64, until: u64| {
        Command::Credential(CredentialCommand::Trust(IssuerValidity {
            from_us: from * YEAR,
            until_us: until.saturating_mul(YEAR),
        }))
    };
    let stays = |more: &[Command], now_us| {
        let expire = Command::Credential(CredentialCommand::Expire { now_us });
        let issuers = [trust(10, 15), trust(14, 19)];
        !after([&issuers, more, &[expire]].concat()).is_empty()
    };
    // The third is older than both CAs, so it came from another cluster.
    for (revoked, end) in [(11, 15), (14, 19), (8, 13)] {
        let revoked = [revoke(revoked * YEAR, false)];
        assert!(stays(&revoked, end * YEAR) && !stays(&revoked, end * YEAR + 1));
    }
    assert!(
        stays(&[revoke(19 * YEAR, false)], 19 * YEAR + 1),
        "a login may be valid"
    );
    assert!(stays(&[revoke(11 * YEAR, true)], 99 * YEAR), "a ban");
    assert!(stays(
        &[revoke(11 * YEAR, false), trust(0, u64::MAX)],
        99 * YEAR
    ));
}
