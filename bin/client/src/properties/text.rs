//! The text of a properties file: from the bytes that an editor saved, and back.

use std::collections::BTreeMap;

/// Editors write it first to say which encoding follows; where files were joined, it stands further down, too.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The text of a file in UTF-8 or UTF-16, or else in Latin-1, which is what Java takes every properties file for.
///
/// # Errors
/// The reason why the bytes are not text.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let sixteen = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units = pairs.iter().map(|pair| unit(*pair));
        let text: Result<String, _> = char::decode_utf16(units).collect();
        match text {
            Ok(text) if rest.is_empty() => Ok(text),
            _ => Err("it has a UTF-16 byte order mark but is not valid UTF-16"),
        }
    };
    let text = match bytes {
        // With the mark, or by the first character, which is no other than ASCII.
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => sixteen(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => sixteen(u16::from_be_bytes)?,
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(_) => as_java_reads(bytes),
        },
    };
    if text.contains('\0') {
        return Err("it holds binary data");
    }
    Ok(text.replace(BYTE_ORDER_MARK, ""))
}

/// Every byte is a character of Latin-1.
pub fn as_java_reads(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// The text of a file that is read as these properties.
pub fn write(properties: &BTreeMap<String, String>) -> String {
    let escaped = |text: &str, also: &str| {
        let escape = |c: char| match c {
            '\n' => "\\n".to_owned(),
            '\r' => "\\r".to_owned(),
            c if c == '\\' || also.contains(c) => format!("\\{c}"),
            c => c.to_string(),
        };
        text.chars().map(escape).collect::<String>()
    };
    let line = |(name, value): (&String, &String)| {
        format!("{}={}\n", escaped(name, " \t\u{c}=:#!"), escaped(value, ""))
    };
    properties.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use trialog_core::config::properties;

    use super::*;

    #[test]
    fn what_is_written_is_what_is_read() {
        let all = [
            ("# a b", "c\\d = e\\"),
            ("log.dirs", "Größe\nnode.id=2"),
            ("empty", ""),
        ];
        let all: BTreeMap<String, String> = all.map(|(n, v)| (n.into(), v.into())).into();
        assert_eq!(properties::read(&write(&all)), Ok(all));
    }

    #[test]
    fn a_file_is_read_in_the_encoding_in_which_it_was_saved() {
        const TEXT: &str = "log.dirs=Größe\r\n";
        let marked = format!("{BYTE_ORDER_MARK}{TEXT}");
        let sixteen = |text: &str, bytes: fn(u16) -> [u8; 2]| {
            let units = text.encode_utf16();
            units.flat_map(bytes).collect::<Vec<u8>>()
        };
        for saved in [
            TEXT.into(),
            marked.clone().into_bytes(),
            b"log.dirs=Gr\xf6\xdfe\r\n".to_vec(),
            sixteen(&marked, u16::to_le_bytes),
            sixteen(&marked, u16::to_be_bytes),
            sixteen(TEXT, u16::to_le_bytes),
            sixteen(TEXT, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(TEXT), "{saved:x?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
        for binary in [&b"\xff\xfea"[..], b"\x1f\x8b\x08\x00\x00", b"\0\0\0\0"] {
            assert!(decode(binary).is_err(), "{binary:x?}");
        }
    }
}
