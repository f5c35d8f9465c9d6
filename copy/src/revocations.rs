//! Unites revocations. Whatever a restore or a mirror does, a credential that one source refuses
//! stays refused.

use std::collections::BTreeMap;

use crate::clock;
use crate::point::RevocationPoint;

/// A revocation of a cluster in the form of a point.
pub(crate) fn point_of(revocation: quorate::admin::Revocation) -> RevocationPoint {
    RevocationPoint {
        principal: revocation.principal,
        serial: revocation.serial,
        issued_until_us: clock::micros_of(revocation.issued_until),
        banned: revocation.banned,
    }
}

/// One revocation for each principal and serial number, which refuses all that any of `all`
/// refuses. Ordered by both.
pub(crate) fn unite<'a>(
    all: impl IntoIterator<Item = &'a RevocationPoint>,
) -> Vec<RevocationPoint> {
    let mut united = BTreeMap::new();
    for revocation in all {
        let known = united
            .entry((&revocation.principal, &revocation.serial))
            .or_insert_with(|| revocation.clone());
        known.banned |= revocation.banned;
        known.issued_until_us = known.issued_until_us.max(revocation.issued_until_us);
    }
    united.into_values().collect()
}

/// The revocations to store so that a cluster with `present` refuses all that `wanted` refuses.
///
/// Those of administrators come last, because one of them may end the session that stores them.
pub(crate) fn missing(
    present: &[RevocationPoint],
    wanted: &[RevocationPoint],
) -> Vec<RevocationPoint> {
    let present = unite(present);
    let mut missing = unite(present.iter().chain(wanted));
    missing.retain(|revocation| {
        let found = present.binary_search_by(|known| {
            (&known.principal, &known.serial).cmp(&(&revocation.principal, &revocation.serial))
        });
        found.ok().and_then(|index| present.get(index)) != Some(revocation)
    });
    missing.sort_by_key(|revocation| revocation.principal.starts_with("admin/"));
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revocation(principal: &str, issued_until_us: u64, banned: bool) -> RevocationPoint {
        RevocationPoint {
            principal: principal.to_owned(),
            serial: None,
            issued_until_us,
            banned,
        }
    }

    #[test]
    fn union_has_the_later_time_and_any_ban() {
        let one = RevocationPoint {
            serial: Some("0b".to_owned()),
            ..revocation("client/a", 1, false)
        };
        let all = [
            revocation("client/a", 5, true),
            one.clone(),
            revocation("client/a", 9, false),
        ];
        let united = [revocation("client/a", 9, true), one];
        assert_eq!(unite(&all), united);
        assert_eq!(unite(all.iter().rev()), united);
    }

    #[test]
    fn only_wider_ones_are_missing_and_administrators_last() {
        let present = [
            revocation("client/a", 5, true),
            revocation("client/b", 5, false),
            revocation("client/c", 5, false),
        ];
        let wanted = [
            revocation("admin/a", 1, false),
            revocation("client/a", 4, false),
            revocation("client/b", 4, true),
        ];
        assert_eq!(
            missing(&present, &wanted),
            [
                revocation("client/b", 5, true),
                revocation("admin/a", 1, false)
            ]
        );
    }
}
