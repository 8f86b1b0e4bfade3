//! The key of the ACL index.

use std::borrow::Cow;

/// A resource or user name, ordered by its bytes. Its first 16 bytes are also inline, so most comparisons follow no pointer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name<'a> {
    /// Big-endian, and padded with zeros.
    head: (u64, u64),
    bytes: Cow<'a, [u8]>,
}

impl<'a> Name<'a> {
    /// For a lookup.
    pub fn borrowed(bytes: &'a [u8]) -> Name<'a> {
        let mut head = [0; 16];
        let length = bytes.len().min(head.len());
        head[..length].copy_from_slice(&bytes[..length]);
        let head = u128::from_be_bytes(head);
        Name {
            head: ((head >> 64) as u64, head as u64),
            bytes: Cow::Borrowed(bytes),
        }
    }

    /// For an insertion or a removal.
    pub fn owned(bytes: &[u8]) -> Name<'static> {
        Name {
            head: Name::borrowed(bytes).head,
            bytes: Cow::Owned(bytes.to_vec()),
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::Name;

    #[test]
    fn names_are_ordered_as_their_bytes() {
        let endings: [&[u8]; 6] = [b"", b"\0", b"\0\0", b"\0a", b"a", b"\xff"];
        let names = [0, 7, 8, 15, 16, 17]
            .into_iter()
            .flat_map(|length| endings.map(|ending| [&vec![b'a'; length][..], ending].concat()));
        let names = Vec::from_iter(names);
        for a in &names {
            for b in &names {
                assert_eq!(Name::owned(a).cmp(&Name::borrowed(b)), a.cmp(b));
            }
        }
    }
}
