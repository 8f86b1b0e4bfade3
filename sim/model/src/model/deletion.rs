//! The records that DeleteRecords or retention may have deleted, and the producer state that is lost with them.

use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::records::RecordId;
use trialog_sim_base::text::plain;

use crate::Model;

impl Model {
    /// True if an earlier attempt to write `id` may lie below the log start offset of the leader that rejected its retry.
    ///
    /// A replica that fell behind the leader's log start offset forgets all producers (Kafka's `UnifiedLog.truncateFullyAndStartAt`) and learns
    /// only of the remaining batches.
    #[must_use]
    pub fn was_attempt_deleted(&self, tp: TopicPartition, id: RecordId) -> bool {
        let Some(partition) = self
            .partitions
            .get(&tp)
            .filter(|_| self.topics.is_replicated(tp))
        else {
            return false;
        };
        let start = partition.start_at_rejection;
        let sends = &self.producers.all()[id.producer as usize].sends;
        if let Some(offset) = sends[id.nth as usize].first_offset {
            return offset < start;
        }
        // No consumer has read it, so it can only be at an unread offset after its predecessor.
        let earlier = sends[..id.nth as usize]
            .iter()
            .rev()
            .filter(|send| send.to == tp);
        let first = earlier
            .filter_map(|send| send.first_offset)
            .next()
            .map_or_else(|| self.first_offset(tp), |offset| offset + 1);
        let known = partition
            .known()
            .filter(|(offset, _)| (first..start).contains(offset));
        (known.count() as i64) < start - first
    }

    /// Whether a retry may have duplicated the idempotent record `id`, after an attempt below
    /// `offset` was deleted unread.
    ///
    /// A leader that has forgotten the producer appends its retries again. A follower that has not
    /// then remembers batches of both attempts, and later acknowledges each with the oldest match
    /// (Kafka's `ProducerStateEntry.findDuplicateBatch`). So the offsets can be out of order.
    #[must_use]
    pub fn may_have_deleted_original(&self, tp: TopicPartition, id: RecordId, offset: i64) -> bool {
        let Some(partition) = self.partitions.get(&tp) else {
            return false;
        };
        let producer = &self.producers.all()[id.producer as usize];
        let first = producer.sends[..id.nth as usize]
            .iter()
            .rev()
            .filter(|send| send.to == tp)
            .find_map(|send| send.first_offset)
            .map_or_else(|| self.first_offset(tp), |predecessor| predecessor + 1);
        let known = partition
            .known()
            .filter(|(at, _)| (first..offset).contains(at));
        let has_unread_offset = (known.count() as i64) < offset - first;
        producer.idempotent
            && producer.sends[id.nth as usize].attempts > 1
            && has_unread_offset
            && self.may_be_forgotten(tp, offset)
    }

    /// Whether the next leader may lack the producer state of the record at `offset`. As in Kafka, a follower that replicates a log after the
    /// record was deleted learns only of the remaining batches.
    pub(super) fn may_be_forgotten(&self, tp: TopicPartition, offset: i64) -> bool {
        let kept = self.partitions.kept_from(tp);
        let is_deleted = offset < kept || self.premature_deletion(tp, kept, offset + 1).is_none();
        self.topics.is_replicated(tp) && is_deleted
    }

    /// Explains why retention cannot have deleted all of `from..to`: its last unexpired record is followed by less than `retention.bytes`.
    pub fn premature_deletion(&self, tp: TopicPartition, from: i64, to: i64) -> Option<String> {
        let rules = self.topics.rules(tp.topic);
        if !rules.has_retention() {
            return Some(String::new());
        }
        if !self.clocks.is_retention_due(self.now) {
            return Some(", and no retention check was due yet".to_owned());
        }
        let partition = self.partitions.get(&tp)?;
        let old = |id: RecordId| {
            rules.retention_ms.is_some_and(|kept| {
                let age = self.age_ms_max(tp, id);
                age.is_none_or(|age| age > kept)
            })
        };
        let young = partition
            .known()
            .filter(|(offset, id)| (from..to).contains(offset) && !old(*id))
            .filter(|(offset, id)| !self.may_be_compacted(tp, *offset, *id))
            .last();
        let (offset, id) = young?;
        let behind = self.bytes_after(tp, offset);
        if rules.retention_bytes.is_some_and(|kept| behind >= kept) {
            return None;
        }
        Some(format!(
            ", and {id} at {offset} is not older than retention.ms ({}), and at most {behind} bytes follow it, which is below retention.bytes ({})",
            plain(&rules.retention_ms),
            plain(&rules.retention_bytes)
        ))
    }

    /// An upper bound of the bytes that the log can ever have had after `offset`.
    fn bytes_after(&self, tp: TopicPartition, offset: i64) -> u64 {
        let sends = self
            .producers
            .all()
            .iter()
            .flat_map(|producer| &producer.sends);
        sends
            .filter(|send| {
                send.to.index == tp.index
                    && (send.to == tp || self.topics.may_reach_successor(send.to, tp))
            })
            .filter(|send| {
                send.attempts > 1
                    || send
                        .first_offset
                        .is_none_or(|first_offset| first_offset > offset)
            })
            .map(|send| send.bytes * u64::from(send.attempts))
            .sum()
    }
}
