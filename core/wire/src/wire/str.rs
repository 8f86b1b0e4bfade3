//! Text of a message, which is known to be UTF-8.
//!
//! Valid text is a slice of its frame. Only text with invalid bytes is copied, to replace them.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use bytes::Bytes;
use bytestring::ByteString;

use super::reader::STRING_BYTES_MAX;

/// UTF-8 text that shares the bytes of its frame. Cloning is cheap, but a clone keeps the entire frame alive: use [`Str::detached`] for text
/// that outlives its request.
#[derive(Clone, Default)]
pub struct Str(ByteString);

impl Str {
    /// No text.
    pub const EMPTY: Str = Str(ByteString::new());

    /// A text of the program itself; nothing is allocated.
    #[must_use]
    pub const fn from_static(text: &'static str) -> Str {
        Str(ByteString::from_static(text))
    }

    /// Takes `bytes` if they are UTF-8.
    #[inline]
    pub fn from_utf8(bytes: Bytes) -> Result<Str, std::str::Utf8Error> {
        ByteString::try_from(bytes).map(Str)
    }

    /// Decodes `bytes` as Java does, with U+FFFD in place of each invalid sequence.
    ///
    /// A replacement takes three bytes, so the text can outgrow the protocol's limit. It is then
    /// truncated, because whatever a request names may be stored or returned.
    #[cold]
    #[must_use]
    pub fn from_utf8_lossy(mut bytes: &[u8]) -> Str {
        let mut text = String::new();
        while let Some(chunk) = bytes.utf8_chunks().next() {
            text.push_str(chunk.valid());
            bytes = &bytes[chunk.valid().len()..];
            // Java replaces an encoded surrogate once, and Rust each of its bytes. A group must
            // keep its id when it migrates from Kafka.
            let invalid_len = match bytes {
                [] => break,
                [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
                [0xed, 0xa0..=0xbf, ..] => 2,
                _ => chunk.invalid().len(),
            };
            text.push(char::REPLACEMENT_CHARACTER);
            bytes = &bytes[invalid_len..];
        }
        Str::sentence(text).detached()
    }

    /// A message for people, which may quote a name from outside. It is truncated to the longest string that the protocol can carry.
    #[must_use]
    pub fn sentence(mut text: String) -> Str {
        text.truncate(text.floor_char_boundary(STRING_BYTES_MAX));
        Str::from(text)
    }

    /// The text.
    #[inline]
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// The text's bytes.
    #[inline]
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// The very same bytes, as clones have them? A text may be 32 KiB long, and a request may have its clones compared a million times.
    fn is_clone_of(&self, other: &Str) -> bool {
        std::ptr::eq(self.as_bytes(), other.as_bytes())
    }

    /// A copy that holds no frame alive.
    #[must_use]
    pub fn detached(&self) -> Str {
        Str(ByteString::from(self.as_str()))
    }
}

impl PartialEq for Str {
    #[inline]
    fn eq(&self, other: &Str) -> bool {
        self.is_clone_of(other) || self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Str {}

impl PartialOrd for Str {
    #[inline]
    fn partial_cmp(&self, other: &Str) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Str {
    #[inline]
    fn cmp(&self, other: &Str) -> Ordering {
        if self.is_clone_of(other) {
            return Ordering::Equal;
        }
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl Deref for Str {
    type Target = str;
    #[inline]
    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for Str {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

// A borrowed key must order and hash as the owned one: UTF-8 orders as its bytes do, and this is the hash of `str`.
impl Hash for Str {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl Borrow<str> for Str {
    #[inline]
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl From<&'static str> for Str {
    fn from(text: &'static str) -> Str {
        Str::from_static(text)
    }
}

impl From<String> for Str {
    fn from(text: String) -> Str {
        Str(ByteString::from(text))
    }
}

impl PartialEq<str> for Str {
    fn eq(&self, other: &str) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl PartialEq<&str> for Str {
    fn eq(&self, other: &&str) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl fmt::Debug for Str {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for Str {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn text_is_checked_and_shared() {
        assert!(Str::from_utf8(Bytes::from_static(b"\xff")).is_err());
        let frame = Bytes::from_static("xhéllo".as_bytes());
        let text = Str::from_utf8(frame.slice(1..)).unwrap();
        assert_eq!(text, "héllo");
        assert_eq!(text.detached(), text);
        assert_eq!(text.detached().cmp(&text), Ordering::Equal);
        assert!(Str::from_static("hé") < text && text.clone() <= text);
        let map = BTreeMap::from([(text, 1)]);
        assert_eq!(map.get("héllo"), Some(&1));
    }

    /// The expected texts are those of `new String(bytes, UTF_8)`, with `?` for U+FFFD.
    #[test]
    fn invalid_bytes_are_replaced_as_in_java() {
        let cases: [(&[u8], &str); 8] = [
            (b"M\xfcller-\xc9\xe9", "M?ller-??"),
            (b"\xc3\xa9\x80", "é?"),
            (b"\xe2\x82a\xe2\x82", "?a?"),
            (b"\xc0\xaf\xe0\x80\xaf", "?????"),
            (b"\xf0\x9f\x98a\xf4\x90\x80\x80", "?a????"),
            (b"\xed\xa0\xbd\xed\xb8\x80", "??"),
            (b"\xed\xbba", "?a"),
            (b"a\xed\xa0", "a?"),
        ];
        for (bytes, expected) in cases {
            let text = Str::from_utf8_lossy(bytes).replace(char::REPLACEMENT_CHARACTER, "?");
            assert_eq!(text, expected, "{bytes:x?}");
        }
    }

    #[test]
    fn replaced_text_still_fits_a_message() {
        let text = Str::from_utf8_lossy(&[0xe9; STRING_BYTES_MAX]);
        assert_eq!(text.as_str(), "\u{fffd}".repeat(STRING_BYTES_MAX / 3));
    }
}
