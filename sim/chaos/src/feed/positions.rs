//! The position of each id in the feed, by which a plan names a record without its content.

use std::collections::BTreeMap;

use trialog_core::wire::batch::RecordToWrite;

use crate::history::Id;
use crate::rule::IdField;

#[derive(Debug)]
pub struct Positions {
    id_field: IdField,
    /// From 1. An id that the feed has twice keeps its first position.
    positions: BTreeMap<Id, u64>,
}

impl Positions {
    pub fn new(id_field: &IdField) -> Positions {
        Positions {
            id_field: id_field.clone(),
            positions: BTreeMap::new(),
        }
    }

    pub fn note(&mut self, record: &RecordToWrite, position: u64) {
        if let Some(id) = self.id_field.of_fed(record) {
            self.positions.entry(Id::of(id)).or_insert(position);
        }
    }

    pub fn of(&self, id: Id) -> Option<u64> {
        self.positions.get(&id).copied()
    }
}
