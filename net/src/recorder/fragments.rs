//! Holds back inputs that carry a [`Fragment`] until their file is complete and can be redacted.
//!
//! The fragments of a file that is never completed are stored as zeros. The core does not look at those either.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_base::io::{DiskDone, Input};

use super::codec::Writer;
use super::redact::{Fragment, Source};

#[derive(Default)]
pub(super) struct Fragments {
    /// The held inputs in order, each with its offset in the current chunk.
    inputs: Vec<(usize, Input)>,
    incomplete: BTreeMap<Source, PartialFile>,
}

#[derive(Default)]
struct PartialFile {
    content: Vec<u8>,
    /// For each fragment, its index in `inputs` and its range in that input.
    targets: Vec<(usize, Range<usize>)>,
}

impl Fragments {
    /// While inputs are held, the chunk has gaps and must not be written.
    pub(super) fn is_holding(&self) -> bool {
        !self.inputs.is_empty()
    }

    /// Appends `input` to `chunk`, now or later.
    pub(super) fn add(&mut self, input: Input, fragment: Fragment, chunk: &mut Writer) {
        let index = self.inputs.len();
        self.inputs.push((chunk.len(), input));
        if fragment.position == 0 {
            self.incomplete
                .insert(fragment.source, PartialFile::default());
        }
        if let Some(file) = self.incomplete.get_mut(&fragment.source)
            && file.content.len() as u64 == fragment.position
        {
            file.content.extend_from_slice(&fragment.content);
            file.targets.push((index, fragment.range));
            if file.content.len() as u64 >= fragment.file_len || fragment.content.is_empty() {
                self.complete(fragment.source);
            }
        }
        if self.incomplete.is_empty() {
            self.release(chunk);
        }
    }

    /// Inserts all held inputs into `chunk`, and gives up on incomplete files.
    pub(super) fn release(&mut self, chunk: &mut Writer) {
        self.incomplete.clear();
        chunk.insert(&std::mem::take(&mut self.inputs));
    }

    fn complete(&mut self, source: Source) {
        let file = self.incomplete.remove(&source).unwrap_or_default();
        let mut redacted = source.redact(&file.content.into());
        for (index, range) in file.targets {
            let part = redacted.split_to(range.len());
            if let Input::Frame { frame: bytes, .. }
            | Input::Disk {
                result: Ok(DiskDone::Read(bytes)),
                ..
            } = &mut self.inputs[index].1
            {
                *bytes = [&bytes[..range.start], &part, &bytes[range.end..]]
                    .concat()
                    .into();
            }
        }
    }
}
