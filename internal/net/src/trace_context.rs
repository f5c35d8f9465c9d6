//! The header `traceparent` of the W3C standard for trace contexts.

/// The flag of a context whose trace is recorded.
const RECORDED: u8 = 1;

/// The trace context that the sender of a message or request has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The id of the trace.
    pub trace: u128,
    /// The sender's span.
    pub parent: u64,
    /// Whether the trace is recorded.
    pub recorded: bool,
}

impl TraceContext {
    /// The name of the header. In a record, its case may be that of an HTTP library.
    pub const HEADER: &str = "traceparent";

    /// Parses `00-TRACE-PARENT-FLAGS` in hexadecimal digits. Later versions may append fields.
    #[must_use]
    pub fn parse(header: &[u8]) -> Option<Self> {
        let mut parts = std::str::from_utf8(header).ok()?.split('-');
        let mut digits = |count: usize| {
            let part = parts.next()?;
            let lower = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
            let fits = part.len() == count && part.bytes().all(lower);
            fits.then(|| u128::from_str_radix(part, 16).ok()).flatten()
        };
        let version = digits(2)?;
        let trace = digits(32)?;
        let parent = digits(16)?;
        let flags = digits(2)?;
        let complete = version != 0xff && (version != 0 || parts.next().is_none());
        let parent = u64::try_from(parent).ok()?;
        let flags = u8::try_from(flags).ok()?;
        (complete && trace != 0 && parent != 0).then_some(Self {
            trace,
            parent,
            recorded: flags & RECORDED != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn context_is_parsed_as_the_w3c_standard_defines_it() {
        let read = |text: &str| TraceContext::parse(text.as_bytes());
        let context = read(SAMPLE).unwrap();
        assert_eq!(context.trace, 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        assert_eq!(context.parent, 0x00f0_67aa_0ba9_02b7);
        assert!(context.recorded);
        assert!(
            read(&SAMPLE.replace("00-4", "01-4")).is_some(),
            "a later version"
        );
        assert!(read(&format!("{}-more", SAMPLE.replace("00-4", "01-4"))).is_some());
        for wrong in [
            "",
            "00",
            &SAMPLE.to_uppercase(),
            &SAMPLE.replace("00-4", "ff-4"),
            &format!("{SAMPLE}-more"),
            &SAMPLE.replace('b', "+"),
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
