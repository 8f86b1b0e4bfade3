//! Finds out which transactional batches of a share group's deliveries are committed.
//!
//! By default a share group also delivers the records of open and aborted transactions, and its
//! responses do not mark them. Only a property of the whole group would change that. So the command
//! reads those batches again, as an ordinary `read_committed` consumer.

use std::collections::{BTreeMap, BTreeSet};

use trialog_client::fetcher::Fetcher;
use trialog_client::offsets::Isolation;
use trialog_client::share_member::Delivery;
use trialog_client::{Client, Offsets, Result, TopicPartition};
use trialog_wire::wire::batch::{self, BatchView};

pub struct Outcomes {
    fetcher: Fetcher,
    /// The last acquired offset of each batch whose transaction may still be open. Its base offset
    /// could be below the log start. No set is empty.
    unknown: BTreeMap<TopicPartition, BTreeSet<i64>>,
    /// The base offsets of the committed batches.
    committed: BTreeSet<(TopicPartition, i64)>,
}

impl Outcomes {
    pub fn of(deliveries: &[Delivery]) -> Outcomes {
        let mut unknown: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for delivery in deliveries {
            for BatchView { header, .. } in
                batch::batches(&delivery.batches).map_while(|view| view.ok())
            {
                let (first, last) = (header.base_offset.0, header.last_offset().0);
                let ranges = delivery.acquired.iter();
                let last_acquired = ranges
                    .filter(|range| range.first_offset <= last && first <= range.last_offset)
                    .map(|range| range.last_offset.min(last))
                    .max();
                if let Some(offset) = last_acquired
                    && header.is_transactional()
                    && !header.is_control()
                {
                    let offsets = unknown.entry(delivery.partition.clone()).or_default();
                    offsets.insert(offset);
                }
            }
        }
        Outcomes {
            fetcher: Fetcher::new(Isolation::ReadCommitted),
            unknown,
            committed: BTreeSet::new(),
        }
    }

    /// A partition that has a batch with an unknown outcome.
    pub fn awaited(&self) -> Option<&TopicPartition> {
        self.unknown.keys().next()
    }

    /// Fetches once. A batch that retention or compaction has removed meanwhile counts as aborted.
    pub fn poll(&mut self, client: &mut Client) -> Result<()> {
        let firsts = self.unknown.iter();
        let positions = Offsets::from_iter(
            firsts.filter_map(|(partition, offsets)| Some((partition.clone(), *offsets.first()?))),
        );
        let fetched = self.fetcher.poll(client, &positions)?;
        for batch in fetched.batches {
            let header = batch.view.header;
            if let Some(offsets) = self.unknown.get_mut(&batch.partition) {
                *offsets = offsets.split_off(&header.next_offset().0);
            }
            if batch.is_visible {
                self.committed
                    .insert((batch.partition, header.base_offset.0));
            }
        }
        for partition in &fetched.out_of_range {
            self.unknown
                .get_mut(partition)
                .and_then(BTreeSet::pop_first);
        }
        self.unknown.retain(|_, offsets| !offsets.is_empty());
        Ok(())
    }

    /// Whether a `read_committed` consumer would see the records of this batch.
    pub fn is_visible(&self, partition: &TopicPartition, view: &BatchView) -> bool {
        let header = &view.header;
        !header.is_control()
            && (!header.is_transactional()
                || self
                    .committed
                    .contains(&(partition.clone(), header.base_offset.0)))
    }
}
