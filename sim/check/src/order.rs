//! Checks that each partition holds a producer's records in the order of their sends.

use std::collections::BTreeMap;

use trialog_sim_base::Invariant;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::Check;
use trialog_sim_model::partition::PartitionModel;
use trialog_sim_model::producers::SendState;

/// The checker of record order.
#[derive(Clone, Debug, Default)]
pub struct Order;

impl Check for Order {
    fn on_history_audit(&mut self, model: &mut Model) {
        let mut exempt = Vec::new();
        let wrong = model.partitions.iter().find_map(|(tp, partition)| {
            Some((*tp, order_violation(*tp, partition, model, &mut exempt)?))
        });
        for (exemption, tp, offset) in exempt {
            model.exempt_records(exemption, tp, offset..offset + 1);
        }
        if let Some((tp, message)) = wrong {
            model.violate_of(tp, Invariant::Order, message);
        }
    }
}

/// The first offsets of a producer's records must ascend in the order of their sends.
fn order_violation(
    tp: TopicPartition,
    partition: &PartitionModel,
    model: &Model,
    exempt: &mut Vec<(Exemption, TopicPartition, i64)>,
) -> Option<String> {
    let mut last: BTreeMap<u32, (u32, i64)> = BTreeMap::new();
    for (offset, id) in partition.known() {
        let producer = &model.producers.all()[id.producer as usize];
        let send = &producer.sends[id.nth as usize];
        // A plain producer with several requests in flight keeps the order only of records acknowledged at their first attempt.
        let settled = matches!(send.state, SendState::Acked { acks, .. } if acks != 0);
        let in_order = producer.ordered || (settled && send.attempts == 1);
        let is_unfenced = id.nth < producer.sends_of_former_ids && send.state == SendState::Unknown;
        if !in_order || send.to != tp || send.first_offset != Some(offset) {
            continue;
        }
        // Compaction, a deletion or a rollback may hide part of a plain producer's batch before anyone reads it. Those records first appear in its
        // retry. Kafka filters a batch record by record too (`Cleaner.shouldRetainRecord`).
        let is_retry_of = |nth: u32| {
            !producer.idempotent
                && send.attempts > 1
                && producer.sends[nth as usize].at == send.at
                && (model.topics.rules(tp.topic).compact
                    || model.partitions.kept_from(tp) > 0
                    || model.rollbacks.includes(tp))
        };
        match last.insert(id.producer, (id.nth, offset)) {
            Some((nth, _)) if nth > id.nth && is_retry_of(nth) => {
                exempt.push((Exemption::PartialBatch, tp, offset))
            }
            Some((nth, _)) if nth > id.nth && is_unfenced => {
                exempt.push((Exemption::FormerProducerId, tp, offset))
            }
            Some((nth, before))
                if nth > id.nth && model.may_have_deleted_original(tp, id, before) =>
            {
                exempt.push((Exemption::ForgottenProducer, tp, offset))
            }
            Some((nth, before)) if nth > id.nth => {
                return Some(format!(
                    "{tp}: {id} at {offset} comes after p{}#{nth} at {before}",
                    id.producer,
                    tp = model.label(tp)
                ));
            }
            Some(_) | None => {}
        }
    }
    None
}
