//! Shortens the reason of a failure.

const MARK: &str = "...";

/// The start and the end of a text, in at most `bytes` bytes, which must be 3 or more. The end gets
/// more of them, because a traceback has its cause there.
pub fn abridged(text: &str, bytes: usize) -> String {
    if text.len() <= bytes {
        return text.to_owned();
    }

    let room = bytes.saturating_sub(MARK.len());
    let (start, _) = text.split_at(text.floor_char_boundary(room / 3));
    let (_, end) = text.split_at(text.ceil_char_boundary(text.len() - (room - start.len())));
    [start, MARK, end].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_beyond_the_limit_loses_its_middle() {
        assert_eq!(abridged("abcdefghi", 9), "abcdefghi");
        assert_eq!(abridged("abcdefghij", 9), "ab...ghij");
        assert_eq!(abridged("äöüäöü", 8), "...öü");
    }
}
