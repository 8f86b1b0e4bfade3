//! The matches of `--id-pattern` after the first, for records that combine several inputs.

use std::collections::BTreeMap;

use trialog_base::work::decoded::Batch;
use trialog_wire::wire::batch::BatchView;

use super::digest::{Digest, Id, digests};
use crate::rule::IdField;

#[derive(Debug, Default)]
pub struct FurtherIds {
    /// By [`Digest::content`].
    ids: BTreeMap<u64, Box<[Id]>>,
}

impl FurtherIds {
    pub fn of(&self, digest: &Digest) -> &[Id] {
        self.ids.get(&digest.content).map_or(&[], |ids| ids)
    }

    pub(super) fn note(&mut self, view: &BatchView, id_field: &IdField) {
        if matches!(id_field, IdField::Part(..))
            && let Ok(batch) = Batch::open(view)
            && let Some(digests) = digests(view.clone(), id_field)
        {
            for (record, (_, digest)) in batch.records().map_while(Result::ok).zip(digests) {
                let ids = Box::from_iter(id_field.matches(&record).skip(1).map(Id::of));
                if !ids.is_empty() {
                    self.ids.insert(digest.content, ids);
                }
            }
        }
    }
}
