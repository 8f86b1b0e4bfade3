//! Prints an X.500 name as Java's `X500Principal.getName()` does (RFC 2253), because ACLs and mapping rules are written for that text.

use std::fmt::Write;

use crate::der::{Element, Malformed, Reader, SET};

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
pub(crate) type Attribute<'a> = (String, Element<'a>);

/// The relative names in the content of a `Name`, the most specific first.
pub(crate) fn parse(name: &[u8]) -> Result<Vec<Vec<Attribute<'_>>>, Malformed> {
    let mut name = Reader(name);
    let mut relative_names = Vec::new();
    while !name.is_empty() {
        let mut set = name.nested(SET)?;
        let mut attributes = Vec::new();
        while !set.is_empty() {
            let mut attribute = set.sequence()?;
            attributes.push((attribute.oid()?, attribute.any()?));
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
