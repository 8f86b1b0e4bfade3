//! The maps of the ACL index: by resource name, by prefix and by user name. A lookup does not allocate.

use std::borrow::Cow;
use std::collections::BTreeMap;

/// Names of at least this length share one bit of [`NameMap::lengths`].
const LONG: usize = 63;

#[derive(Clone, Debug, Default, Eq)]
pub(super) struct NameMap<V: PartialEq> {
    entries: BTreeMap<Name<'static>, V>,
    /// Has a bit for the length of each name, and of removed ones. It saves the searches for the wildcard and for most prefixes.
    lengths: u64,
}

impl<V: PartialEq> PartialEq for NameMap<V> {
    fn eq(&self, other: &NameMap<V>) -> bool {
        self.entries == other.entries
    }
}

impl<V: Default + PartialEq> NameMap<V> {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.entries.values()
    }

    pub fn get<'a>(&'a self, name: &'a [u8]) -> Option<&'a V> {
        let entries: &BTreeMap<Name<'a>, V> = &self.entries;
        (self.lengths & length_bit(name) != 0).then(|| entries.get(&Name::borrowed(name)))?
    }

    pub fn get_mut(&mut self, name: &[u8]) -> Option<&mut V> {
        self.entries.get_mut(&Name::owned(name))
    }

    pub fn get_or_default(&mut self, name: &[u8]) -> &mut V {
        self.lengths |= length_bit(name);
        self.entries.entry(Name::owned(name)).or_default()
    }

    pub fn remove(&mut self, name: &[u8]) {
        self.entries.remove(&Name::owned(name));
    }

    /// The entries whose key `name` starts with, longest first.
    pub fn prefixes<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a V> {
        let entries: &BTreeMap<Name<'a>, V> = &self.entries;
        // Every key that is still to be found is a prefix of `rest`.
        let mut rest = Some(name);
        std::iter::from_fn(move || {
            loop {
                let upto = self.longest_candidate(rest?)?;
                let (key, value) = entries.range(..=Name::borrowed(upto)).next_back()?;
                let key = &key.bytes;
                let common = key.iter().zip(upto).take_while(|(a, b)| a == b).count();
                if common == key.len() {
                    rest = common.checked_sub(1).map(|shorter| &upto[..shorter]);
                    return Some(value);
                }
                rest = Some(&upto[..common]);
            }
        })
    }

    /// The longest prefix of `name` whose length a key may have.
    fn longest_candidate<'a>(&self, name: &'a [u8]) -> Option<&'a [u8]> {
        let bit = length_bit(name);
        let length = (self.lengths & (bit | (bit - 1))).checked_ilog2()? as usize;
        Some(if length == LONG {
            name
        } else {
            &name[..length]
        })
    }
}

fn length_bit(name: &[u8]) -> u64 {
    1 << name.len().min(LONG)
}

/// A resource or user name, ordered by its bytes. Its first 16 bytes are also inline, so most comparisons follow no pointer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name<'a> {
    /// Big-endian, and padded with zeros.
    head: (u64, u64),
    bytes: Cow<'a, [u8]>,
}

impl<'a> Name<'a> {
    /// For a lookup.
    fn borrowed(bytes: &'a [u8]) -> Name<'a> {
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
    fn owned(bytes: &[u8]) -> Name<'static> {
        Name {
            head: Name::borrowed(bytes).head,
            bytes: Cow::Owned(bytes.to_vec()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_of_every_length_are_found() {
        let name = [b'a'; 70];
        let mut map = NameMap::default();
        for length in [0, 1, 5, 9, 62, 63, 64, 69] {
            *map.get_or_default(&name[..length]) = length;
            *map.get_or_default(&[&name[..length], b"_"].concat()) = usize::MAX;
        }
        map.remove(&name[..9]);
        for length in 0..=name.len() {
            let keys = [69, 64, 63, 62, 5, 1, 0].into_iter();
            let expected = Vec::from_iter(keys.filter(|key| *key <= length));
            let name = &name[..length];
            assert_eq!(Vec::from_iter(map.prefixes(name).copied()), expected);
            assert_eq!(
                map.get(name),
                expected.first().filter(|key| **key == length)
            );
        }
    }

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
