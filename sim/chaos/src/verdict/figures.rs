//! The counts of a run. None of them fails it.

use std::fmt;

use serde::Serialize;

use crate::history::{History, Outcome, Status};
use crate::report::counted;

/// Numbers of records, unless a name says otherwise.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Figures {
    /// Sent, including retries.
    pub sent: u64,
    /// Acknowledged to their producers.
    pub acknowledged: u64,
    /// Sent again after a failure.
    pub retried: u64,
    /// Written in transactions that were aborted.
    pub aborted: u64,
    /// Delivered to consumers, including redeliveries.
    pub delivered: u64,
    /// Delivered again to the same group or client.
    pub redelivered: u64,
    /// When the last one was sent or delivered.
    #[serde(skip)]
    pub(crate) last_record_at: u64,
}

impl Figures {
    pub(crate) fn of(history: &History) -> Figures {
        let mut figures = Figures {
            retried: history.sends.retries.len() as u64,
            ..Figures::default()
        };
        for attempt in &history.sends.attempts {
            figures.sent += attempt.records.len() as u64;
            figures.last_record_at = attempt.sent_at;
            if let Outcome::Acknowledged(_) = attempt.outcome {
                figures.acknowledged += attempt.records.len() as u64;
            }
        }
        for (partition, log) in history.logs.iter() {
            let count = |offsets| log.records(offsets, Status::Visible).count() as u64;
            figures.aborted += log.records(0..log.end, Status::Aborted).count() as u64;
            for delivery in history
                .reads
                .partitions
                .get(&partition)
                .into_iter()
                .flat_map(|reads| &reads.deliveries)
            {
                let repeated =
                    delivery.offsets.start..delivery.offsets.end.min(delivery.repeats_below);
                figures.add_delivery(
                    delivery.at,
                    count(delivery.offsets.clone()),
                    count(repeated),
                );
            }
            for (offset, record) in history
                .shares
                .partitions
                .get(&partition)
                .into_iter()
                .flat_map(|groups| groups.values())
                .flatten()
            {
                if count(*offset..offset + 1) > 0 {
                    figures.add_delivery(record.at, record.deliveries, record.deliveries - 1);
                }
            }
        }
        figures
    }

    fn add_delivery(&mut self, at: u64, delivered: u64, redelivered: u64) {
        self.delivered += delivered;
        self.redelivered += redelivered;
        self.last_record_at = self.last_record_at.max(at);
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} sent", counted(self.sent, "record"))?;
        let counts = [
            (self.acknowledged, "acknowledged"),
            (self.retried, "retried"),
            (self.aborted, "aborted"),
            (self.delivered, "delivered"),
            (self.redelivered, "redelivered"),
        ];
        counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .try_for_each(|(count, name)| write!(f, ", {count} {name}"))
    }
}
