//! What certificates and key stores need in addition to the `der` crate.

use der::{AnyRef, Decode, Encode, Length, Reader, SliceReader, Tag, Tagged, Writer};

/// The input does not have the expected structure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

impl From<der::Error> for Malformed {
    fn from(_: der::Error) -> Malformed {
        Malformed
    }
}

/// A sequence that stays encoded, because its bytes are signed or compared.
#[derive(Clone, Copy)]
pub(crate) struct RawSequence<'a> {
    pub content: &'a [u8],
    /// The tag, the length and the content.
    pub encoded: &'a [u8],
}

impl<'a> Decode<'a> for RawSequence<'a> {
    fn decode<R: Reader<'a>>(reader: &mut R) -> der::Result<Self> {
        let encoded = reader.tlv_bytes()?;
        let content = content(AnyRef::from_der(encoded)?, Tag::Sequence)?;
        Ok(RawSequence { content, encoded })
    }
}

impl Encode for RawSequence<'_> {
    fn encoded_len(&self) -> der::Result<Length> {
        self.encoded.len().try_into()
    }

    fn encode(&self, writer: &mut impl Writer) -> der::Result<()> {
        writer.write(self.encoded)
    }
}

/// The content of a value that must have this tag.
pub(crate) fn content(value: AnyRef<'_>, tag: Tag) -> der::Result<&[u8]> {
    value.tag().assert_eq(tag)?;
    Ok(value.value())
}

/// Decodes the first value, and ignores what follows it.
pub(crate) fn decode_first<'a, T: Decode<'a>>(input: &'a [u8]) -> der::Result<T> {
    SliceReader::new(input)?.decode()
}
