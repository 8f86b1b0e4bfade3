//! Reads the DER encoding (X.690) of certificates and key stores. It never recurses, and never allocates by a length field.

use std::fmt::Write;

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;

/// The tag `[number] EXPLICIT`.
pub(crate) const fn explicit(number: u8) -> u8 {
    0xa0 | number
}

/// The input does not have the expected structure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// One value.
#[derive(Clone, Copy)]
pub(crate) struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The tag, the length and the content.
    pub encoded: &'a [u8],
}

/// The unread values of a sequence or set.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn any(&mut self) -> Result<Element<'a>, Malformed> {
        let (&[tag, first], rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        let (len, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let digits = usize::from(first & 0x7f);
                let (digits, rest) = rest.split_at_checked(digits).ok_or(Malformed)?;
                let shift = |len, digit: &u8| len << 8 | usize::from(*digit);
                (digits.iter().fold(0, shift), rest)
            }
            _ => return Err(Malformed),
        };
        let (content, rest) = rest.split_at_checked(len).ok_or(Malformed)?;
        let encoded = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Ok(Element {
            tag,
            content,
            encoded,
        })
    }

    pub fn element(&mut self, tag: u8) -> Result<Element<'a>, Malformed> {
        self.optional(tag)?.ok_or(Malformed)
    }

    /// The next value, if it has this tag.
    pub fn optional(&mut self, tag: u8) -> Result<Option<Element<'a>>, Malformed> {
        let is_next = self.0.first() == Some(&tag);
        is_next.then(|| self.any()).transpose()
    }

    pub fn content(&mut self, tag: u8) -> Result<&'a [u8], Malformed> {
        Ok(self.element(tag)?.content)
    }

    pub fn nested(&mut self, tag: u8) -> Result<Reader<'a>, Malformed> {
        self.content(tag).map(Reader)
    }

    pub fn sequence(&mut self) -> Result<Reader<'a>, Malformed> {
        self.nested(SEQUENCE)
    }

    /// A bit string without unused bits.
    pub fn bits(&mut self) -> Result<&'a [u8], Malformed> {
        let content = self.content(BIT_STRING)?;
        content.strip_prefix(&[0]).ok_or(Malformed)
    }

    pub fn unsigned(&mut self) -> Result<u32, Malformed> {
        match self.content(INTEGER)? {
            digits @ [0..0x80, ..] if digits.len() <= 4 => {
                Ok(digits.iter().fold(0, |n, digit| n << 8 | u32::from(*digit)))
            }
            _ => Err(Malformed),
        }
    }

    /// An object identifier in dotted notation.
    pub fn oid(&mut self) -> Result<String, Malformed> {
        let content = self.content(OID)?;
        if content.last().is_none_or(|last| *last >= 0x80) {
            return Err(Malformed);
        }
        let mut dotted = String::new();
        for digits in content.split_inclusive(|digit| *digit < 0x80) {
            let shift =
                |arc: u128, digit: &u8| Some(arc.checked_mul(128)? | u128::from(digit & 0x7f));
            let arc = digits.iter().try_fold(0, shift).ok_or(Malformed)?;
            let _ = if dotted.is_empty() {
                let first = (arc / 40).min(2);
                write!(dotted, "{first}.{}", arc - 40 * first)
            } else {
                write!(dotted, ".{arc}")
            };
        }
        Ok(dotted)
    }
}

/// Encodes one value whose content is the concatenation of `parts`.
pub(crate) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let digits = content.len().to_be_bytes();
    let digits = &digits[content.len().leading_zeros() as usize / 8..];
    match u8::try_from(content.len()) {
        Ok(len @ 0..0x80) => [&[tag, len], &content[..]].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8], digits, &content].concat(),
    }
}
