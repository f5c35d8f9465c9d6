//! Bytes as hexadecimal text.

/// Two lower-case digits for each byte.
pub fn hex<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> String {
    let bytes = bytes.into_iter();
    let mut text = String::with_capacity(2 * bytes.size_hint().0);
    for byte in bytes {
        for half in [byte >> 4, byte & 0x0f] {
            let first = if half < 10 { b'0' } else { b'a' - 10 };
            text.push(char::from(first + half));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_has_two_lower_case_digits() {
        assert_eq!(hex(&[0, 0x0a, 0xff]), "000aff");
    }
}
