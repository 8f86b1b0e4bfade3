//! The text of a properties file: from the bytes that an editor saved, and back.

use std::collections::BTreeMap;

use encoding_rs::UTF_8;

/// Editors write it first to say which encoding follows; where files were joined, it stands further down, too.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The text of a file in the encoding that its byte order mark names, or in UTF-8. Any other is in
/// Latin-1, which is what Java takes every properties file for.
///
/// # Errors
/// The reason why the bytes are not text.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    let text = match UTF_8.decode(bytes) {
        (text, _, false) => text,
        (_, encoding, true) if encoding == UTF_8 => as_java_reads(bytes).into(),
        (_, _, true) => return Err("it has a UTF-16 byte order mark but is not valid UTF-16"),
    };
    if text.contains('\0') {
        return Err("it holds binary data, or UTF-16 without a byte order mark");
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
    use trialog_base::config::properties;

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
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(TEXT), "{saved:x?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
        // Windows-1252 has other characters for these bytes.
        assert_eq!(decode(b"\x80\x9f").as_deref(), Ok("\u{80}\u{9f}"));
        for binary in [
            &b"\xff\xfea"[..],
            b"a\0=\0",
            b"\x1f\x8b\x08\x00\x00",
            b"\0\0\0\0",
        ] {
            assert!(decode(binary).is_err(), "{binary:x?}");
        }
    }
}
