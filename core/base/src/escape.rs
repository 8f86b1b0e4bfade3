//! Escapes the characters that could command a terminal, forge a line, reorder text or hide in it.
//!
//! Clients choose names such as group ids, and operators read them in the output of commands, in logs and in metrics.

use std::borrow::Cow;

/// Whether `character` is a control or format character, a line or paragraph separator, or a default ignorable code point (UAX #44).
#[must_use]
pub fn is_invisible(character: char) -> bool {
    if character.is_ascii() {
        return character.is_ascii_control();
    }
    matches!(
        u32::from(character),
        0x80..=0x9f
            | 0xad
            | 0x34f
            | 0x600..=0x605
            | 0x61c
            | 0x6dd
            | 0x70f
            | 0x890..=0x891
            | 0x8e2
            | 0x115f..=0x1160
            | 0x17b4..=0x17b5
            | 0x180b..=0x180f
            | 0x200b..=0x200f
            | 0x2028..=0x202e
            | 0x2060..=0x206f
            | 0x3164
            | 0xfe00..=0xfe0f
            | 0xfeff
            | 0xffa0
            | 0xfff0..=0xfffb
            | 0x1_10bd
            | 0x1_10cd
            | 0x1_3430..=0x1_343f
            | 0x1_bca0..=0x1_bca3
            | 0x1_d173..=0x1_d17a
            | 0xe_0000..=0xe_0fff
    )
}

/// Text that stays on one line. Invisible characters appear as in Rust: `\n`, `\u{202e}`.
#[must_use]
pub fn line(text: &str) -> Cow<'_, str> {
    replace(text, is_invisible, |character, escaped| {
        escaped.extend(character.escape_default());
    })
}

/// Finished output, whether text or JSON. Line feeds and tabs stay, and other invisible characters appear as in JSON: `\u202e`.
///
/// Serialized JSON has them only inside strings, so it still decodes to the same value.
#[must_use]
pub fn output(text: &str) -> Cow<'_, str> {
    let is_escaped = |character: char| is_invisible(character) && !matches!(character, '\n' | '\t');
    replace(text, is_escaped, |character, escaped| {
        let mut units = [0; 2];
        let units = character.encode_utf16(&mut units).iter();
        escaped.extend(units.map(|unit| format!("\\u{unit:04x}")));
    })
}

fn replace(
    text: &str,
    is_escaped: impl Fn(char) -> bool,
    escape: impl Fn(char, &mut String),
) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_escaped(character) {
            true => escape(character, &mut escaped),
            false => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}
