//! The hashes by which the history recognizes a record.

use std::hash::{DefaultHasher, Hash, Hasher};

use trialog_base::work::decoded::Batch;
use trialog_wire::wire::batch::BatchView;

use crate::rule::IdField;

const ATTRIBUTE_LOG_APPEND_TIME: i16 = 0x08;

/// The hash of the field that a rule matches by, without the white space around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// Covers the key, the value and the headers.
    pub content: u64,
    /// Covers the key and the value.
    pub body: u64,
    pub key: u64,
    /// The producer's timestamp. Most clients keep it in a retry.
    pub timestamp: i64,
    pub id: Option<Id>,
}

impl Id {
    pub fn of(bytes: &[u8]) -> Id {
        let text = bytes.trim_ascii();
        // In a binary id, the bytes of white space are digits like any other.
        let is_text = !text.is_empty()
            && str::from_utf8(text).is_ok()
            && !text
                .iter()
                .any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
        Id(hash(if is_text { text } else { bytes }))
    }
}

impl Digest {
    pub fn has_key(&self) -> bool {
        self.key != hash(None::<&[u8]>)
    }
}

/// The offset and digest of each record; `None` if the batch is corrupt.
pub fn digests(mut view: BatchView, id_field: &IdField) -> Option<Vec<(i64, Digest)>> {
    // The log keeps the producer's timestamps even where the broker's time overrides them.
    view.header.attributes &= !ATTRIBUTE_LOG_APPEND_TIME;
    let batch = Batch::open(&view).ok()?;
    batch
        .records()
        .map(|record| {
            let record = record.ok()?;
            let body = hash((record.key, record.value));
            let digest = Digest {
                content: hash((body, &record.headers)),
                body,
                key: hash(record.key),
                timestamp: record.timestamp,
                id: id_field.of(&record).map(Id::of),
            };
            Some((record.offset, digest))
        })
        .collect()
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
