//! Remembers the results of recent lookups. A client names the same resources in request after request, and a search of the index costs
//! several percent of a small one.

use std::fmt;

use trialog_wire::Str;

use super::index::Grants;
use super::{Acls, ResourceType};
use crate::rng::scale;

const SLOTS_MIN: usize = 64;
const SLOTS_MAX: usize = 16_384;
/// A lookup with longer names is not cached.
const KEY_BYTES: usize = 240;

/// A direct-mapped cache of lookups in [`Acls`]. It empties itself when the ACLs differ from those of the previous lookup.
#[derive(Clone, Default)]
pub struct AclCache {
    fingerprint: u128,
    slots: Vec<Slot>,
    /// The misses since `slots` was last resized. It doubles when they exceed its length.
    misses: usize,
}

#[derive(Clone, Default)]
struct Slot {
    /// Empty in an unused slot.
    key: Vec<u8>,
    grants: Option<Grants>,
}

impl AclCache {
    /// The same as [`Acls::grants`].
    pub(super) fn grants(
        &mut self,
        acls: &Acls,
        user: &[u8],
        address: &Str,
        kind: ResourceType,
        name: &[u8],
    ) -> Option<Grants> {
        let mut buffer = [0; KEY_BYTES];
        let Some(key) = encode(kind, [user, address.as_bytes(), name], &mut buffer) else {
            return acls.grants(user, address, kind, name);
        };
        if self.fingerprint != acls.fingerprint() || self.slots.is_empty() {
            self.fingerprint = acls.fingerprint();
            (self.slots, self.misses) = (vec![Slot::default(); SLOTS_MIN], 0);
        } else if self.misses > self.slots.len() && self.slots.len() < SLOTS_MAX {
            self.slots.resize_with(2 * self.slots.len(), Slot::default);
            self.misses = 0;
        }
        let position = scale(hash(key), self.slots.len() as u64) as usize;
        let slot = &mut self.slots[position];
        if slot.key != key {
            self.misses += 1;
            slot.grants = acls.grants(user, address, kind, name);
            key.clone_into(&mut slot.key);
        }
        slot.grants
    }
}

/// The type, then each name after its length, then zeros up to a multiple of eight bytes.
fn encode<'a>(
    kind: ResourceType,
    names: [&[u8]; 3],
    buffer: &'a mut [u8; KEY_BYTES],
) -> Option<&'a [u8]> {
    buffer[0] = kind as u8;
    let mut end = 1;
    for name in names {
        let field = buffer.get_mut(end..=end + name.len())?;
        field[0] = u8::try_from(name.len()).ok()?;
        field[1..].copy_from_slice(name);
        end += field.len();
    }
    buffer.get(..end.next_multiple_of(8))
}

/// A collision only costs a search, so the hash needs no key.
fn hash(key: &[u8]) -> u64 {
    let words = key.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    words.fold(0, |hash: u64, word| {
        (hash.rotate_left(29) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    })
}

impl fmt::Debug for AclCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AclCache").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn different_lookups_have_different_keys() {
        let long = [b'a'; 300];
        let names: [&[u8]; 9] = [
            b"",
            b"\0",
            b"a",
            b"a\0",
            b"aa",
            b"\x01a",
            &long[..118],
            &long[..119],
            &long,
        ];
        let mut keys = BTreeSet::new();
        for number in 0..2 * names.len().pow(3) {
            let kind = [ResourceType::Topic, ResourceType::Group][number % 2];
            let lookup = [2, 18, 162].map(|divisor| names[number / divisor % names.len()]);
            let key = encode(kind, lookup, &mut [0; KEY_BYTES]).map(<[u8]>::to_vec);
            assert_eq!(key.is_some(), lookup.concat().len() + 4 <= KEY_BYTES);
            assert!(key.is_none_or(|key| keys.insert(key)), "{lookup:?}");
        }
    }
}
