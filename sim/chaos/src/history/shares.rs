//! The records that share consumers acquired, and how they acknowledged them (KIP-932).

use std::collections::BTreeMap;

use trialog_metadata::Resource;
use trialog_sim_hosted::View;
use trialog_wire::wire::share_fetch_response::AcquiredRecords;

use super::{ClientNo, Exchange, Partition};

#[derive(Debug, Default)]
pub struct Shares {
    /// By partition, group and offset.
    pub partitions: BTreeMap<Partition, BTreeMap<String, BTreeMap<i64, ShareRecord>>>,
}

#[derive(Clone, Copy, Debug)]
pub struct ShareRecord {
    /// The receiver of its last delivery.
    pub client: ClientNo,
    pub at: u64,
    pub first_delivered_at: u64,
    pub deliveries: u64,
    pub state: ShareState,
}

/// The consumer's last word on a record. If the broker loses that, it delivers the record again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareState {
    /// It is acquired or released, and has attempts left.
    Unfinished,
    /// It has had its last attempt, and is neither accepted nor rejected.
    Exhausted,
    Accepted,
    Rejected,
}

impl Shares {
    pub(super) fn on_acquired(
        &mut self,
        exchange: &Exchange<'_>,
        group: &str,
        partition: Partition,
        acquired: &[AcquiredRecords],
    ) {
        let limit = group_property(exchange.view, group, "share.delivery.count.limit")
            .and_then(|limit| limit.parse().ok());
        let limit = limit.unwrap_or(exchange.view.config().group_share_delivery_count_limit());
        let records = self
            .partitions
            .entry(partition)
            .or_default()
            .entry(group.to_owned())
            .or_default();
        for range in acquired {
            let state = if i64::from(range.delivery_count) < limit {
                ShareState::Unfinished
            } else {
                ShareState::Exhausted
            };
            for offset in range.first_offset..=range.last_offset {
                let (first_delivered_at, before) =
                    records.get(&offset).map_or((exchange.now, 0), |record| {
                        (record.first_delivered_at, record.deliveries)
                    });
                records.insert(
                    offset,
                    ShareRecord {
                        client: exchange.client,
                        at: exchange.now,
                        first_delivered_at,
                        deliveries: before + 1,
                        state,
                    },
                );
            }
        }
    }

    /// `types` has one entry for each offset, or one for all.
    pub(super) fn on_acknowledged(
        &mut self,
        group: &str,
        partition: Partition,
        [first, last]: [i64; 2],
        types: &[i8],
    ) {
        const ACCEPT: i8 = 1;
        const REJECT: i8 = 3;
        let Some(records) = self
            .partitions
            .get_mut(&partition)
            .and_then(|groups| groups.get_mut(group))
            .filter(|_| first <= last)
        else {
            return;
        };
        for (offset, record) in records.range_mut(first..=last) {
            match types.get(offset.abs_diff(first) as usize).or(types.first()) {
                Some(&ACCEPT) => record.state = ShareState::Accepted,
                Some(&REJECT) => record.state = ShareState::Rejected,
                _ => {}
            }
        }
    }

    pub fn has_dead_letter_topic(view: View<'_>, group: &str) -> bool {
        group_property(view, group, "errors.deadletterqueue.topic.name")
            .is_some_and(|topic| !topic.is_empty())
    }
}

fn group_property<'a>(view: View<'a>, group: &str, name: &str) -> Option<&'a String> {
    view.image()?
        .config(&Resource {
            kind: Resource::GROUP,
            name: group.to_owned().into(),
        })
        .get(name)
}
