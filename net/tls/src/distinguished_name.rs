//! Prints an X.500 name as Java's `X500Principal.getName()` does (RFC 2253), because ACLs and mapping rules are written for that text.

use std::fmt::Write;

use der::{Decode, Length, Reader, SliceReader, Tag};

use crate::asn1::{self, Malformed, RawSequence};

pub(crate) const COMMON_NAME: &str = "2.5.4.3";
/// Other attributes are printed as a dotted identifier with a hexadecimal value.
const KEYWORDS: [(&str, &str); 9] = [
    (COMMON_NAME, "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];
/// The tags of UTF8String, PrintableString, T61String, IA5String, GeneralString and BMPString. Java 17 decodes all of them as UTF-8.
const STRING_TAGS: [u8; 6] = [0x0c, 0x13, 0x14, 0x16, 0x1b, 0x1e];

/// An attribute's identifier and value.
pub(crate) type Attribute<'a> = (String, Value<'a>);

/// An attribute's value. `der::AnyRef` cannot hold a GeneralString or a UniversalString.
pub(crate) struct Value<'a> {
    tag: u8,
    pub content: &'a [u8],
    /// The tag, the length and the content.
    encoded: &'a [u8],
}

/// The relative names in the content of a `Name`, the most specific first.
pub(crate) fn parse(name: &[u8]) -> Result<Vec<Vec<Attribute<'_>>>, Malformed> {
    let mut name = SliceReader::new(name)?;
    let mut relative_names = Vec::new();
    while !name.is_finished() {
        let mut set = SliceReader::new(asn1::content(name.decode()?, Tag::Set)?)?;
        let mut attributes = Vec::new();
        while !set.is_finished() {
            attributes.push(parse_attribute(set.decode()?)?);
        }
        relative_names.push(attributes);
    }
    relative_names.reverse();
    Ok(relative_names)
}

pub(crate) fn print(name: &[u8]) -> Result<String, Malformed> {
    let join = |attributes: &Vec<_>| Vec::from_iter(attributes.iter().map(attribute)).join("+");
    Ok(Vec::from_iter(parse(name)?.iter().map(join)).join(","))
}

fn parse_attribute(attribute: RawSequence<'_>) -> Result<Attribute<'_>, Malformed> {
    let mut fields = SliceReader::new(attribute.content)?;
    let oid = dotted(asn1::content(fields.decode()?, Tag::ObjectIdentifier)?)?;
    let mut value = fields.clone();
    let tag = value.read_byte()?;
    let length = Length::decode(&mut value)?;
    let value = Value {
        tag,
        content: value.read_slice(length)?,
        encoded: fields.read_slice(length.for_tlv()?)?,
    };
    Ok((oid, value))
}

/// Prints an object identifier. The arcs of `der`'s type have 32 bits, and a UUID needs 128.
fn dotted(oid: &[u8]) -> Result<String, Malformed> {
    if oid.last().is_none_or(|last| *last >= 0x80) {
        return Err(Malformed);
    }
    let mut dotted = String::new();
    for digits in oid.split_inclusive(|digit| *digit < 0x80) {
        let shift = |arc: u128, digit: &u8| Some(arc.checked_mul(128)? | u128::from(digit & 0x7f));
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

fn attribute((oid, value): &Attribute<'_>) -> String {
    let keyword = KEYWORDS.iter().find(|(known, _)| known == oid);
    let mut text = format!("{}=", keyword.map_or(oid.as_str(), |(_, keyword)| keyword));
    // Java replaces invalid UTF-8, which gives different subjects one name. They are printed in hexadecimal here.
    let is_string = keyword.is_some() && STRING_TAGS.contains(&value.tag);
    let Some(value) = str::from_utf8(value.content).ok().filter(|_| is_string) else {
        text.push('#');
        for byte in value.encoded {
            let _ = write!(text, "{byte:02x}");
        }
        return text;
    };
    let blank = [' ', '\r'];
    let inner =
        value.len() - value.trim_start_matches(blank).len()..value.trim_end_matches(blank).len();
    for (at, character) in value.char_indices() {
        match character {
            '\0' => text.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) => {
                text.extend(['\\', character])
            }
            _ => text.push(character),
        }
    }
    text
}
