//! Chooses the segment and the batch in which to look for a timestamp. KIP-33, KIP-734.

use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::work::TimestampTarget;
use trialog_wire::ids::{LeaderEpoch, Offset};

use crate::format::index::MaxTimestamp;
use crate::partition::contents::Contents;
use crate::partition::segment::Segment;
use crate::types::{ReadError, TimestampQuery};

/// The state of a lookup by timestamp.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    pub(super) query: TimestampQuery,
    /// In a search for the maximum timestamp, the last offset of the batch that has it.
    pub(super) max_batch: Option<Offset>,
    /// The last offset and the epoch of the batch that was examined last.
    pub(super) examined: Option<(Offset, LeaderEpoch)>,
}

impl Search {
    pub fn new(query: TimestampQuery) -> Search {
        Search {
            query,
            max_batch: None,
            examined: None,
        }
    }

    /// The first offset that may be the result. As in Kafka, the maximum timestamp may be that of a deleted record.
    pub(super) fn lower_bound(&self, log_start: Offset) -> Offset {
        match self.query.target {
            TimestampTarget::AtLeast(_) => self
                .examined
                .map_or(log_start, |(last, _)| log_start.max(last.next())),
            TimestampTarget::Max => Offset(0),
        }
    }

    /// Whether a batch may contain the result.
    pub(super) fn matches(&self, lower_bound: Offset, max_timestamp: i64, last: Offset) -> bool {
        match self.query.target {
            TimestampTarget::AtLeast(timestamp) => {
                max_timestamp >= timestamp && last >= lower_bound
            }
            TimestampTarget::Max => self.max_batch.is_some_and(|batch| last >= batch),
        }
    }

    /// The base of the segment to search. The maximum timestamps of all segments must be loaded.
    pub(super) fn choose_segment(&mut self, data: &Contents) -> Result<Option<Offset>, ReadError> {
        let below = self.query.below;
        let segment = match self.query.target {
            TimestampTarget::AtLeast(timestamp) => data
                .segments
                .iter()
                .find(|segment| segment.max.is_some_and(|max| max.timestamp >= timestamp)),
            TimestampTarget::Max if is_max_unknown(data, below) => {
                return Err(ReadError::NotCommitted);
            }
            TimestampTarget::Max => {
                self.max_batch = batch_with_max(data, below);
                self.max_batch
                    .map(|last| &data.segments[data.segment_at(last).unwrap_or(0)])
            }
        };
        Ok(segment.map(|segment| segment.base))
    }

    /// Reports the result of [`Search::choose_segment`].
    pub(super) fn report(
        &self,
        cx: &mut Cx<'_>,
        data: &Contents,
        chosen: &Result<Option<Offset>, ReadError>,
    ) {
        let segment = chosen.as_ref().ok().copied().flatten();
        decision!(
            cx.out,
            data.identity.subject(),
            "looks up a timestamp",
            match chosen {
                Ok(Some(_)) => "this segment is the first whose maximum timestamp reaches it",
                Ok(None) => "no segment's maximum timestamp reaches it",
                Err(_) => "the maximum of the committed records is unknown",
            },
            timestamp = match self.query.target {
                TimestampTarget::AtLeast(timestamp) => Some(timestamp),
                TimestampTarget::Max => None,
            },
            segment,
            segment_max_timestamp =
                segment.and_then(|base| Some(data.segment(base)?.max?.timestamp)),
            bound = self.query.below,
            log_start = data.offsets.start,
            high_watermark = data.offsets.high_watermark
        );
    }
}

fn offset_of(segment: &Segment, max: MaxTimestamp) -> Offset {
    segment.base.plus(i64::from(max.offset))
}

/// Whether a segment has its maximum in an uncommitted batch that has left memory, which hides the maximum of its committed batches.
/// Lagging followers cause this.
fn is_max_unknown(data: &Contents, below: Offset) -> bool {
    data.segments.iter().any(|segment| {
        let is_above = |max: MaxTimestamp| max.timestamp >= 0 && offset_of(segment, max) >= below;
        segment.base < below && segment.max.is_some_and(is_above) && is_above(segment.evicted_max)
    })
}

/// The last offset of the first batch with the maximum timestamp below `below`.
///
/// As in Kafka, records below the log start count while their segment exists. Excluding them would mean reading the whole segment.
fn batch_with_max(data: &Contents, below: Offset) -> Option<Offset> {
    let on_disk = data.segments.iter().filter_map(|segment| {
        // A batch above the bound is in the tail, whose batches are considered individually.
        let max = Some(segment.max?)
            .filter(|max| offset_of(segment, *max) < below)
            .unwrap_or(segment.evicted_max);
        Some((max.timestamp, offset_of(segment, max)))
    });
    let cached = data
        .tail
        .iter()
        .map(|batch| (batch.max_timestamp, batch.last));
    let range = data.oldest_base()..below;
    let candidates = on_disk
        .chain(cached)
        .filter(|(timestamp, last)| *timestamp >= 0 && range.contains(last));
    candidates
        .max_by_key(|(timestamp, last)| (*timestamp, -last.0))
        .map(|(_, last)| last)
}
