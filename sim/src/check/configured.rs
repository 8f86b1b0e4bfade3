//! The partitions of a topic go by its properties, all of them: no segment outgrows the `internal.segment.bytes` that its topic
//! has. (`segment.bytes` is a MiB at least, and no run writes as much.)
//!
//! Owns since when each log has had its limit.

use std::collections::BTreeMap;

use trialog_core::metadata::Resource;
use trialog_core::wire::batch::BatchHeader;

use super::{Checker, Invariant, Sight, medium};
use crate::client::SECOND;
use crate::net::MachineId;

const SEGMENT_BYTES: &str = "internal.segment.bytes";
/// By then a partition has its new properties, and what was appended before is on the medium, however slow both are.
const SETTLES: u64 = 8 * SECOND;

/// The limit of a log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    segment_bytes: usize,
    /// How often the topic's properties had been set: between two looks they may change there and back.
    altered: u64,
    since: u64,
    /// What was appended from this offset on knew the limit.
    known_from: Option<i64>,
}

/// By the machine and the directory of the log.
pub(super) type Limits = BTreeMap<MachineId, BTreeMap<String, Limit>>;

impl Checker {
    /// Looks for a batch that was appended to a segment which had no room for it.
    pub fn audit_segments(&mut self, dirs: &[(usize, String)], sight: &Sight<'_>) {
        let mut before = self.limits.remove(&sight.machine).unwrap_or_default();
        for (root, dir) in dirs {
            let Some((segment_bytes, altered)) = self.segment_bytes(dir, sight) else {
                continue;
            };
            let files = sight.disk.lasting(*root, dir);
            let Some((base, content)) = medium::segments(&files).pop_last() else {
                continue;
            };
            let (last, end) = last_batch(content, base);
            let fresh = Limit {
                segment_bytes,
                altered,
                since: self.now,
                known_from: None,
            };
            let known = before
                .remove(dir)
                .filter(|known| (known.segment_bytes, known.altered) == (segment_bytes, altered));
            let mut limit = known.unwrap_or(fresh);
            if limit.known_from.is_some_and(|from| from <= last)
                && last > base
                && content.len() > segment_bytes
            {
                self.violate_of(
                    self.about_dir(dir, Some(last)),
                    Invariant::Configured,
                    format!("a batch appended at {last} grew segment {base} of {dir} to {} bytes, but internal.segment.bytes is {segment_bytes}", content.len()),
                );
            }
            if limit.since + SETTLES < self.now {
                limit.known_from.get_or_insert(end);
            }
            let limits = self.limits.entry(sight.machine).or_default();
            limits.insert(dir.clone(), limit);
        }
    }

    fn segment_bytes(&self, dir: &str, sight: &Sight<'_>) -> Option<(usize, u64)> {
        let (name, _) = dir.rsplit_once('-')?;
        let topic = sight.image.topics.id(name)?;
        let properties = self.topic_properties(topic)?;
        let bytes = properties.get(SEGMENT_BYTES)?;
        // A broker of a cluster may lag behind the metadata.
        let known = sight.image.config(&Resource::topic(name.to_owned().into()));
        if self.spread.is_some() && known.get(SEGMENT_BYTES) != Some(bytes) {
            return None;
        }
        let bytes = bytes.parse().ok()?;
        (bytes > 0).then(|| (bytes, self.topic_altered(topic)))
    }
}

/// The offset that the last batch of a segment begins at, and the one after it.
fn last_batch(mut segment: &[u8], base: i64) -> (i64, i64) {
    let mut last = (base, base);
    while let Ok(header) = BatchHeader::decode(segment) {
        last = (header.base_offset.0, header.next_offset().0);
        segment = segment.get(header.size()..).unwrap_or_default();
    }
    last
}
