//! Every truncation and every flipped bit of the files with length fields, in each released version.
//!
//! The samples are built here, because no encoder writes the old versions any more.

use bytes::{BufMut, Bytes};
use trialog_wire::batch::crc32c;

use crate::format::recovery_snapshot::RecoverySnapshot;
use crate::format::{frontier, incarnations};

#[test]
fn no_version_of_a_file_is_accepted_after_a_truncation_or_a_flipped_bit() {
    let formats: [(&str, u16, fn(u16) -> Vec<u8>, fn(Bytes) -> bool); 3] = [
        ("frontier", 2, frontier_file, proves_a_mark),
        ("incarnations", 3, incarnations_file, |file| {
            incarnations::decode(file).is_some()
        }),
        ("recovery snapshot", 2, snapshot_file, |file| {
            RecoverySnapshot::decode(file).is_some()
        }),
    ];
    for (name, latest, sample, accepts) in formats {
        for version in 1..=latest {
            let file = Bytes::from(sample(version));
            assert!(accepts(file.clone()), "{name} v{version}");
            for at in 0..file.len() {
                assert!(!accepts(file.slice(..at)), "{name} v{version}: {at} bytes");
                for bit in 0..8 {
                    let mut damaged = file.to_vec();
                    damaged[at] ^= 1_u8 << bit;
                    assert!(
                        !accepts(damaged.into()),
                        "{name} v{version}: bit {bit} of byte {at}"
                    );
                }
            }
        }
        assert!(
            !accepts(sample(latest + 1).into()),
            "{name} has a later version"
        );
    }
}

fn proves_a_mark(file: Bytes) -> bool {
    let mut prover = frontier::Prover::new(Vec::from_iter(frontier::decode(file)));
    !prover.next_chunk(usize::MAX).expect("one chunk").is_empty()
}

/// Two rounds of one log. The second proves the first, so a mark needs every byte.
fn frontier_file(version: u16) -> Vec<u8> {
    let mut file = with_crc([&b"TLFR"[..], &version.to_be_bytes(), &[1; 32]].concat());
    for round in 1..=2 {
        let mut body: Vec<u8> = Vec::new();
        body.put_u64(round);
        body.put_u64(round - 1);
        body.put_u32(1);
        body.put_bytes(1, if version == 1 { 36 } else { 40 });
        file.put_u32(u32::try_from(body.len()).expect("short"));
        file.put_u32(crc32c(&body));
        file.extend(body);
    }
    file
}

fn incarnations_file(version: u16) -> Vec<u8> {
    let mut file = version.to_be_bytes().to_vec();
    file.put_bytes(1, 17); // The boot id and the relaxed flag.
    file.put_u32(1);
    if version >= 2 {
        file.put_u64(7); // The fingerprint.
    }
    file.put_bytes(2, 16);
    if version >= 3 {
        file.put_bytes(3, 16); // A relaxed topic.
    }
    with_crc(file)
}

fn snapshot_file(version: u16) -> Vec<u8> {
    let mut file = version.to_be_bytes().to_vec();
    if version >= 2 {
        file.put_u64(0); // No index entries are omitted.
    }
    file.put_i64(0); // The segment.
    file.put_bytes(1, 48); // The last batch and the timestamps.
    for section_bytes in [8_u8, 12, 10, 34] {
        file.put_u64(section_bytes.into());
        file.put_bytes(1, section_bytes.into());
    }
    with_crc(file)
}

fn with_crc(mut file: Vec<u8>) -> Vec<u8> {
    file.put_u32(crc32c(&file));
    file
}
