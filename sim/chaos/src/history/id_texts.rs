//! The ids of records as text, for findings. They are payloads, so only a run that may keep
//! payloads has them. The input's ids are also kept for the user's command, and never saved.

use std::collections::BTreeMap;

use trialog_base::work::decoded::Batch;
use trialog_wire::wire::batch::BatchView;

use super::digest::{Digest, Id, digests};
use crate::rule::{IdField, Inputs};

/// Later records go without a text.
const RECORDS_MAX: usize = 1_000_000;
const ID_BYTES_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct IdTexts {
    pub is_enabled: bool,
    /// By [`Digest::content`].
    texts: BTreeMap<u64, Box<str>>,
    /// The topics whose ids are kept in full.
    pub inputs: Inputs,
    input_ids: BTreeMap<Id, Box<[u8]>>,
}

impl IdTexts {
    pub fn get(&self, digest: &Digest) -> Option<&str> {
        self.texts.get(&digest.content).map(|text| &**text)
    }

    pub fn of_input(&self, digest: &Digest) -> Option<&[u8]> {
        self.input_ids.get(&digest.id?).map(|id| &**id)
    }

    pub(super) fn note_stored(&mut self, topic: &str, view: &BatchView, id_field: &IdField) {
        self.note(view, id_field);
        if self.inputs.has(topic)
            && let Ok(batch) = Batch::open(view)
        {
            let ids = batch
                .records()
                .filter_map(|record| id_field.of(&record.ok()?));
            self.input_ids
                .extend(ids.map(|id| (Id::of(id), id.trim_ascii().into())));
        }
    }

    /// A record without the id field is shown by its value.
    pub(super) fn note(&mut self, view: &BatchView, id_field: &IdField) {
        if self.is_enabled
            && self.texts.len() < RECORDS_MAX
            && let Ok(batch) = Batch::open(view)
            && let Some(digests) = digests(view.clone(), id_field)
        {
            for (record, (_, digest)) in batch.records().map_while(Result::ok).zip(digests) {
                let id = id_field.of(&record).or(record.value).unwrap_or_default();
                self.texts.entry(digest.content).or_insert_with(|| text(id));
            }
        }
    }
}

pub(super) fn text(id: &[u8]) -> Box<str> {
    let mut text = match str::from_utf8(id) {
        Ok(text) => text[..text.floor_char_boundary(ID_BYTES_MAX)].to_owned(),
        Err(_) => id[..id.len().min(ID_BYTES_MAX)].escape_ascii().to_string(),
    };
    if id.len() > ID_BYTES_MAX {
        text.push('…');
    }
    text.into()
}
