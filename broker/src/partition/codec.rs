//! The rules for the fields of checkpoints and commands. Each value has exactly one encoding:
//! padded numbers, missing bytes and trailing bytes are errors.

pub(crate) use quorate_protocol::internal::FieldWriter as Writer;
use quorate_protocol::internal::{FieldReader, VARINT_LEN_MAX, varint_len};

/// Why the bytes of a checkpoint were refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    /// The bytes end inside a field.
    #[error("the state ends within a field")]
    Truncated,
    /// Bytes follow the last field.
    #[error("{0} bytes follow the last field of the state")]
    Trailing(usize),
    /// A variable-length number is padded or larger than its type.
    #[error("a number in the state is padded or too large")]
    Number,
    /// A count or length is above its limit.
    #[error("the state holds {actual} {what}, more than the limit of {limit}")]
    TooMany {
        /// What is counted.
        what: &'static str,
        /// The count found.
        actual: u64,
        /// The largest count allowed.
        limit: u64,
    },
    /// Fields are inconsistent.
    #[error("the state is inconsistent: {0}")]
    Invalid(&'static str),
    /// A version that this build cannot read.
    #[error(
        "the state has format version {0}, which this build cannot read: run the release that wrote it"
    )]
    Version(u16),
    /// A feature level that this build does not support.
    #[error(
        "the cluster has feature level {0}, which this version does not support: install the version of the other \
         brokers"
    )]
    Level(u16),
}

/// Reads fields from a buffer, in the order in which they were written.
#[derive(Debug)]
pub(crate) struct Reader<'a>(FieldReader<'a>);

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(FieldReader::new(bytes))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The bytes that are not read yet.
    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.0.rest()
    }

    pub(crate) fn u8(&mut self) -> Result<u8, CodecError> {
        self.0.u8().ok_or(CodecError::Truncated)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, CodecError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(CodecError::Invalid("a flag is neither 0 nor 1")),
        }
    }

    pub(crate) fn u16(&mut self) -> Result<u16, CodecError> {
        self.0.u16().ok_or(CodecError::Truncated)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, CodecError> {
        self.0.u32().ok_or(CodecError::Truncated)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, CodecError> {
        self.0.u64().ok_or(CodecError::Truncated)
    }

    pub(crate) fn u128(&mut self) -> Result<u128, CodecError> {
        self.0.u128().ok_or(CodecError::Truncated)
    }

    pub(crate) fn varint(&mut self) -> Result<u64, CodecError> {
        let before = self.0.len();
        match self.0.varint() {
            Some(value) if before - self.0.len() == varint_len(value) => Ok(value),
            None if before < VARINT_LEN_MAX => Err(CodecError::Truncated),
            _ => Err(CodecError::Number),
        }
    }

    /// A count of items; checked against its limit, so that the caller may allocate space for them.
    pub(crate) fn count(&mut self, what: &'static str, limit: usize) -> Result<usize, CodecError> {
        let actual = self.varint()?;
        match usize::try_from(actual) {
            Ok(count) if count <= limit => Ok(count),
            _ => Err(CodecError::TooMany {
                what,
                actual,
                limit: limit as u64,
            }),
        }
    }

    pub(crate) fn varint_u32(&mut self) -> Result<u32, CodecError> {
        u32::try_from(self.varint()?).map_err(|_| CodecError::Number)
    }

    pub(crate) fn bytes(
        &mut self,
        what: &'static str,
        limit: usize,
    ) -> Result<&'a [u8], CodecError> {
        let length = self.count(what, limit)?;
        self.0.bytes(length).ok_or(CodecError::Truncated)
    }

    pub(crate) fn text(&mut self, what: &'static str, limit: usize) -> Result<&'a str, CodecError> {
        let bytes = self.bytes(what, limit)?;
        std::str::from_utf8(bytes).map_err(|_| CodecError::Invalid("a text is not UTF-8"))
    }

    /// Checks that no bytes are left.
    pub(crate) fn finish(self) -> Result<(), CodecError> {
        match self.0.len() {
            0 => Ok(()),
            left => Err(CodecError::Trailing(left)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn varints_are_decoded_as_encoded(values in proptest::collection::vec(any::<u64>(), 0..20)) {
            let mut writer = Writer::default();
            for value in &values {
                writer.varint(*value);
            }
            let bytes = writer.into_bytes();
            let mut reader = Reader::new(&bytes);
            for value in &values {
                prop_assert_eq!(reader.varint(), Ok(*value));
            }
            prop_assert_eq!(reader.finish(), Ok(()));
        }
    }

    #[test]
    fn padded_varint_is_refused() {
        assert_eq!(Reader::new(&[0x80, 0x00]).varint(), Err(CodecError::Number));
        assert_eq!(Reader::new(&[0xff; 10]).varint(), Err(CodecError::Number));
    }

    #[test]
    fn count_above_its_limit_is_refused() {
        let mut writer = Writer::default();
        writer.varint(11);
        let refused = CodecError::TooMany {
            what: "ids",
            actual: 11,
            limit: 10,
        };
        assert_eq!(
            Reader::new(&writer.into_bytes()).count("ids", 10),
            Err(refused)
        );
    }

    #[test]
    fn missing_and_trailing_bytes_are_refused() {
        assert_eq!(Reader::new(&[1, 2]).u32(), Err(CodecError::Truncated));
        assert_eq!(Reader::new(&[0x80; 9]).varint(), Err(CodecError::Truncated));
        assert_eq!(Reader::new(&[1]).finish(), Err(CodecError::Trailing(1)));
    }
}
