//! Checks that the final consumer has read every acknowledged record that was not deleted.

use trialog_sim_base::Invariant;
use trialog_sim_base::records::RecordId;
use trialog_sim_model::Model;
use trialog_sim_model::observation::Check;
use trialog_sim_model::producers::SendState;

/// The checker of the final read.
#[derive(Clone, Debug, Default)]
pub struct FinalRead;

impl Check for FinalRead {
    fn on_finish(&mut self, model: &mut Model) {
        let mut unseen = Vec::new();
        for (number, producer) in (0_u32..).zip(model.producers.all()) {
            for (nth, send) in (0_u32..).zip(&producer.sends) {
                let SendState::Acked { offset, acks } = send.state else {
                    continue;
                };
                if acks == 0 || !model.topics.exists(send.to.topic) {
                    continue;
                }
                let range = model
                    .partitions
                    .get(&send.to)
                    .and_then(|partition| partition.final_range);
                let Some((start, end)) = range else {
                    continue;
                };
                let seen = match offset.or(send.first_offset) {
                    Some(position) => position < start || position < end,
                    // Acknowledged as a duplicate without an offset: it may have been deleted unseen.
                    None => start > model.first_offset(send.to),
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
                        model.label(send.to)
                    );
                    unseen.push((subject, message));
                }
            }
        }
        if let Some((subject, first)) = unseen.first() {
            let message = format!("{first}; {} records in all", unseen.len());
            model.violate_of(subject.clone(), Invariant::Lost, message);
        }
    }
}
