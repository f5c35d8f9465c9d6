//! Finds known names that are similar to a misspelled one.

/// Texts are compared up to this length, so that a comparison takes microseconds.
const CHARACTERS_MAX: usize = 64;
/// Maximum number of names that are compared. A cluster can have ten times as many topics.
const NAMES_MAX: usize = 1000;
/// Maximum number of names that are returned.
const SIMILAR_MAX: usize = 3;

/// Number of characters to insert, remove or replace to change one text into the other (Levenshtein
/// distance).
#[must_use]
pub fn edit_distance(from: &str, to: &str) -> usize {
    let clip = |text: &str| text.chars().take(CHARACTERS_MAX).collect::<String>();
    strsim::levenshtein(&clip(from), &clip(to))
}

/// The names that differ from `name` by a few typing errors, the most similar first; at most three.
#[must_use]
pub fn similar_names<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let edits_max = match name.chars().count() {
        0..4 => 1,
        4..8 => 2,
        _ => 3,
    };
    let name = name.to_lowercase();
    let known = known.into_iter().take(NAMES_MAX);
    let compared = known.map(|known| (edit_distance(&name, &known.to_lowercase()), known));
    let mut similar: Vec<_> = compared.filter(|(edits, _)| *edits <= edits_max).collect();
    similar.sort_unstable();
    similar.truncate(SIMILAR_MAX);
    similar.into_iter().map(|(_, known)| known).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_distance_counts_single_characters() {
        for (from, to, edits) in [
            ("", "abc", 3),
            ("abc", "", 3),
            ("kitten", "sitting", 3),
            ("tick_ms", "tick_mss", 1),
            ("orders", "orders", 0),
        ] {
            assert_eq!(edit_distance(from, to), edits, "{from} {to}");
        }
    }

    #[test]
    fn only_similar_names_are_returned() {
        let known = ["orders", "order", "payments", "a", "Audit"];
        assert_eq!(similar_names("ordres", known), ["order", "orders"]);
        assert_eq!(similar_names("audit", known), ["Audit"]);
        assert_eq!(similar_names("shipments", known), [""; 0]);
        assert_eq!(similar_names("xyz", known), [""; 0]);
    }
}
