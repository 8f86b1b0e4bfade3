//! The position of each id in the feed, by which a plan names a record without its content.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_wire::wire::batch::RecordToWrite;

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

    /// Notes the position of a record, and makes `number` its key and its id header, unless it has
    /// these. The two differ only in a join, whose records share their numbers.
    pub fn number(
        &mut self,
        mut record: RecordToWrite,
        number: u64,
        position: u64,
    ) -> RecordToWrite {
        let number = Bytes::from(number.to_string());
        let header = self.id_field.header().unwrap_or("id");
        if record.headers.iter().all(|(name, _)| name != header) {
            record
                .headers
                .push((header.to_owned(), Some(number.clone())));
        }
        record.key.get_or_insert(number);
        if let Some(id) = self.id_field.of_fed(&record) {
            self.positions.entry(Id::of(id)).or_insert(position);
        }
        record
    }

    pub fn of(&self, id: Id) -> Option<u64> {
        self.positions.get(&id).copied()
    }
}
