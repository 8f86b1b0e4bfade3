//! `trialog-incarnations`: the broker incarnations whose synced data is all still in a log directory.
//!
//! Format, big-endian: version, boot id, relaxed flag, count, fingerprint (since version 2), incarnation ids from the oldest on,
//! the ids of the relaxed topics (since version 3), CRC. A release ignores versions that it does not know, so a list without such
//! topics is written as version 2.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::Uuid;

pub const FILE: &str = "trialog-incarnations";
const HEAD_LEN: usize = 2 + 16 + 1 + 4;
const CRC_LEN: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List {
    /// The machine's boot id when the file was written.
    pub boot_id: [u8; 16],
    /// Since then, any log may have acknowledged records that were only in the page cache.
    pub relaxed: bool,
    /// Without that flag, only the logs of these topics may have done so.
    pub relaxed_topics: BTreeSet<Uuid>,
    /// The directory's fingerprint when the file was written; 0 if unknown.
    pub fingerprint: u64,
    pub ids: Vec<Uuid>,
}

pub fn encode(list: &List) -> Bytes {
    let mut file = Vec::with_capacity(HEAD_LEN + size_of::<u64>() + list.ids.len() * 16 + CRC_LEN);
    let version: u16 = if list.relaxed_topics.is_empty() { 2 } else { 3 };
    file.extend_from_slice(&version.to_be_bytes());
    file.extend_from_slice(&list.boot_id);
    file.push(u8::from(list.relaxed));
    let count = u32::try_from(list.ids.len()).unwrap_or(u32::MAX);
    file.extend_from_slice(&count.to_be_bytes());
    file.extend_from_slice(&list.fingerprint.to_be_bytes());
    for id in list.ids.iter().chain(&list.relaxed_topics) {
        file.extend_from_slice(&id.0);
    }
    file.extend_from_slice(&crc32c(&file).to_be_bytes());
    Bytes::from(file)
}

/// `None` if the file is damaged or of another version.
pub fn decode(mut file: Bytes) -> Option<List> {
    let body = file.len().checked_sub(CRC_LEN)?;
    let crc = crc32c(&file[..body]);
    if body < HEAD_LEN || file.split_off(body).get_u32() != crc {
        return None;
    }
    let version = file.get_u16();
    let mut boot_id = [0; 16];
    file.copy_to_slice(&mut boot_id);
    let (relaxed, count) = (file.get_u8() != 0, file.get_u32() as usize);
    let fingerprint = match version {
        1 => 0,
        2 | 3 => file.try_get_u64().ok()?,
        _ => return None,
    };
    let topic_bytes = file.len().checked_sub(count.checked_mul(16)?)?;
    if !topic_bytes.is_multiple_of(16) || (topic_bytes > 0) != (version == 3) {
        return None;
    }
    let ids = file.as_chunks().0.iter().copied().map(Uuid);
    Some(List {
        boot_id,
        relaxed,
        fingerprint,
        ids: ids.clone().take(count).collect(),
        relaxed_topics: ids.skip(count).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_without_a_fingerprint() {
        let mut file = [&[0, 1][..], &[3; 16], &[1, 0, 0, 0, 1], &[9; 16]].concat();
        file.extend(crc32c(&file).to_be_bytes());
        let expected = List {
            boot_id: [3; 16],
            relaxed: true,
            relaxed_topics: BTreeSet::new(),
            fingerprint: 0,
            ids: vec![Uuid([9; 16])],
        };
        assert_eq!(decode(file.into()), Some(expected));
    }

    #[test]
    fn a_damaged_file_lists_nothing() {
        let list = List {
            boot_id: [3; 16],
            relaxed: true,
            relaxed_topics: [Uuid([5; 16])].into(),
            fingerprint: 7,
            ids: vec![Uuid([1; 16]), Uuid([2; 16])],
        };
        let file = encode(&list);
        assert_eq!(decode(file.clone()), Some(list));
        for at in 0..file.len() {
            assert_eq!(decode(file.slice(..at)), None, "cut at {at}");
            let mut damaged = file.to_vec();
            damaged[at] ^= 1;
            assert_eq!(decode(damaged.into()), None, "byte {at}");
        }
        let mut longer = file.to_vec();
        longer.extend_from_slice(&[0; 16]);
        assert_eq!(decode(longer.into()), None);
    }
}
