//! The replicas that wait for a throttle, in the order of their arrival.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

/// A FIFO queue that holds each item once, and can remove any.
#[derive(Clone, Debug, Default)]
pub struct WaitQueue<T> {
    order: BTreeMap<u64, T>,
    /// The inverse of `order`.
    positions: BTreeMap<T, u64>,
}

impl<T: Copy + Ord> WaitQueue<T> {
    /// An empty queue.
    pub fn new() -> WaitQueue<T> {
        WaitQueue {
            order: BTreeMap::new(),
            positions: BTreeMap::new(),
        }
    }

    /// The number of queued items.
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Whether no item is queued.
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// An item that is already queued keeps its position.
    pub fn push(&mut self, item: T) {
        let next = self.order.last_key_value().map_or(0, |(last, _)| last + 1);
        let position = *self.positions.entry(item).or_insert(next);
        self.order.insert(position, item);
    }

    /// Removes the oldest item.
    pub fn pop(&mut self) -> Option<T> {
        let (_, item) = self.order.pop_first()?;
        self.positions.remove(&item);
        Some(item)
    }

    /// Removes `item`, if it is queued.
    pub fn remove(&mut self, item: T) {
        if let Some(position) = self.positions.remove(&item) {
            self.order.remove(&position);
        }
    }

    /// The queued items within `items`, in their own order and not the queue's.
    pub fn range(&self, items: impl RangeBounds<T>) -> impl Iterator<Item = T> {
        self.positions.range(items).map(|(item, _)| *item)
    }
}
