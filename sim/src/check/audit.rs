//! Checks over the complete history: those that can run at any time, and those at the end of a run.

use std::collections::BTreeMap;

use super::{
    Checker, Invariant, Lookup, PartitionModel, RecordId, SendState, Target, TopicPartition,
};

impl Checker {
    /// Checks record order and timestamp lookups against everything that is known. Can run at any time.
    pub fn audit(&mut self) {
        let orders: Vec<(TopicPartition, String)> = self
            .partitions
            .iter()
            .filter_map(|(tp, partition)| Some((*tp, self.order_violation(*tp, partition)?)))
            .collect();
        if let Some((tp, message)) = orders.into_iter().next() {
            self.violate_of(tp, Invariant::Order, message);
        }
        let lookups: Vec<(TopicPartition, String)> = self
            .partitions
            .values()
            .flat_map(|partition| &partition.lookups)
            .filter_map(|lookup| Some((lookup.tp, self.check_lookup(lookup)?)))
            .collect();
        if let Some((tp, message)) = lookups.into_iter().next() {
            self.violate_of(tp, Invariant::TimestampLookup, message);
        }
    }

    /// The first offsets of a producer's records must ascend in the order of their sends.
    fn order_violation(&self, tp: TopicPartition, partition: &PartitionModel) -> Option<String> {
        let mut last: BTreeMap<u32, (u32, i64)> = BTreeMap::new();
        for (offset, id) in partition.known() {
            let producer = &self.producers[id.producer as usize];
            let send = &producer.sends[id.nth as usize];
            // A plain producer with several requests in flight keeps the order only of records acknowledged at their first attempt.
            let settled = matches!(send.state, SendState::Acked { acks, .. } if acks != 0);
            let in_order = producer.ordered || (settled && send.attempts == 1);
            if !in_order || send.to != tp || send.first_offset != Some(offset) {
                continue;
            }
            match last.insert(id.producer, (id.nth, offset)) {
                Some((nth, before)) if nth > id.nth => {
                    return Some(format!(
                        "{tp}: {id} at {offset} comes after p{}#{nth} at {before}",
                        id.producer
                    ));
                }
                Some(_) | None => {}
            }
        }
        None
    }

    pub(super) fn check_lookup(&self, lookup: &Lookup) -> Option<String> {
        let partition = self
            .partitions
            .get(&lookup.tp)
            .filter(|_| !self.has_corrupt_time_index(lookup.tp))?;
        // An empty batch keeps its maximum timestamp. Kafka's `UnifiedLog.fetchOffsetByTimestamp` then finds no record either.
        if (lookup.target, lookup.response) == (Target::Greatest, None)
            && (partition.known()).any(|(offset, id)| self.may_be_compacted(lookup.tp, offset, id))
        {
            return None;
        }
        let known = partition
            .known()
            .filter(|(offset, id)| !self.may_be_compacted(lookup.tp, *offset, *id))
            .filter_map(|(offset, id)| Some((offset, self.timestamp(lookup.tp, id)?)));
        lookup.violation(known)
    }

    /// The known partitions that must be readable at the end of the run.
    #[must_use]
    pub fn final_partitions(&self) -> Vec<TopicPartition> {
        self.partitions
            .keys()
            .filter(|tp| self.topic_exists(tp.topic) && !self.is_corrupt(**tp))
            .copied()
            .collect()
    }

    /// The final consumer has read one partition from its log start offset to its end.
    pub fn read_to_end(&mut self, tp: TopicPartition, start: i64, end: i64) {
        self.check_log_start("the final consumer", tp, start, self.bounds(tp));
        let partition = self.partitions.entry(tp).or_default();
        let committed = partition.committed_end;
        partition.final_range = Some((start, end));
        if end < committed {
            self.violate_of(
                tp.at_both(end, committed - 1),
                Invariant::Lost,
                format!(
                    "the final end offset of {tp} is {end}, but everything below {committed} was committed"
                ),
            );
        }
    }

    /// The final check: the final consumer has read every acknowledged record that was not deleted.
    pub fn finish(&mut self) {
        self.audit();
        let mut unseen = Vec::new();
        for (number, producer) in (0_u32..).zip(&self.producers) {
            for (nth, send) in (0_u32..).zip(&producer.sends) {
                let SendState::Acked { offset, acks } = send.state else {
                    continue;
                };
                if acks == 0 || !self.topic_exists(send.to.topic) {
                    continue;
                }
                let range = self
                    .partitions
                    .get(&send.to)
                    .and_then(|partition| partition.final_range);
                let Some((start, end)) = range else {
                    continue;
                };
                let seen = match offset.or(send.first_offset) {
                    Some(position) => position < start || position < end,
                    // Acknowledged as a duplicate without an offset: it may have been deleted unseen.
                    None => start > 0,
                };
                if !seen {
                    let id = RecordId {
                        producer: number,
                        nth,
                    };
                    let position = offset.or(send.first_offset);
                    let at = position.map_or(String::new(), |position| format!(" at {position}"));
                    let subject = position.map_or(send.to.into(), |position| send.to.at(position));
                    let message = format!(
                        "{id} was acknowledged (acks={acks}) in {}{at}, but the final consumer found only {start}..{end}",
                        send.to
                    );
                    unseen.push((subject, message));
                }
            }
        }
        if let Some((subject, first)) = unseen.first() {
            let message = format!("{first}; {} records in all", unseen.len());
            self.violate_of(*subject, Invariant::Lost, message);
        }
    }
}
