//! Spells the names of other systems, such as `Anna+test`, with the characters of principals.
//!
//! Invariant: two different names with the same number of `/` never get the same spelling. An
//! escaped name has one `/` more than its original, so it is no name that needs no escape. Its last
//! `_/` is the marker, because every later `_` is followed by a letter or a digit.

/// Stands before the first escaped character. What precedes it is unchanged, so that access rules
/// and quotas for a beginning still apply.
const MARKER: &str = "_/";

/// The spelling of a name that has printable ASCII characters which principals lack; `None` for any
/// other name.
pub(crate) fn escaped(name: &str) -> Option<String> {
    let is_plain = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '.' | '-' | '/');
    if !name.chars().all(|c| matches!(c, ' '..='~')) {
        return None;
    }
    let (start, rest) = name.split_at(name.find(|c| !is_plain(c) && c != '_')?);
    let mut spelling = format!("{start}{MARKER}");
    for c in rest.chars() {
        if is_plain(c) {
            spelling.push(c);
        } else if c.is_ascii_uppercase() {
            spelling.extend(['_', c.to_ascii_lowercase()]);
        } else {
            // The first digit is at most 7, so this is never taken for a capital.
            spelling.push_str(&format!("_{:02x}", u32::from(c)));
        }
    }
    Some(spelling)
}

/// The end of an error about a principal: its spelling, if identity rules would escape it.
pub(crate) fn spelling_hint(name: &str) -> String {
    let has_role = name.starts_with("client/") || name.starts_with("admin/");
    let spelling = escaped(name).filter(|_| has_role && !name.contains('*'));
    let hint = spelling.map(|spelling| format!("; identity rules spell this name {spelling}"));
    hint.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn original(spelling: &str) -> String {
        let (start, rest) = spelling.rsplit_once(MARKER).unwrap();
        let mut parts = rest.split('_');
        let mut name = format!("{start}{}", parts.next().unwrap());
        for part in parts {
            if part.starts_with(|c: char| c.is_ascii_digit()) {
                name.push(u8::from_str_radix(&part[..2], 16).unwrap().into());
                name.push_str(&part[2..]);
            } else {
                name.push_str(&part[..1].to_ascii_uppercase());
                name.push_str(&part[1..]);
            }
        }
        name
    }

    proptest! {
        #[test]
        fn spelling_has_one_original_and_one_part_more(name in "[_/aA2b+]{0,8}|[ -~]{0,20}") {
            let is_valid = |name: &str| name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '.' | '_' | '-' | '/'));
            let spelling = escaped(&name);
            prop_assert_eq!(spelling.is_none(), is_valid(&name));
            if let Some(spelling) = spelling {
                prop_assert!(is_valid(&spelling));
                prop_assert_eq!(spelling.matches('/').count(), name.matches('/').count() + 1);
                prop_assert_eq!(original(&spelling), name);
            }
        }
    }
}
