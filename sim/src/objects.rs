//! The contents of the simulated object store. `world/actors/tiering` adds latency and faults.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_core::object::{ObjectDone, ObjectError, ObjectOp, ObjectResult};

#[derive(Clone, Debug, Default)]
pub struct ObjectStore {
    pub objects: BTreeMap<String, Bytes>,
    /// The parts of each open upload.
    uploads: BTreeMap<String, BTreeMap<u32, Bytes>>,
    created: u64,
}

impl ObjectStore {
    pub fn apply(&mut self, key: &str, op: &ObjectOp) -> ObjectResult {
        match op {
            ObjectOp::Put(data) => _ = self.objects.insert(key.to_owned(), data.to_bytes()),
            ObjectOp::CreateUpload => {
                self.created += 1;
                self.uploads
                    .insert(self.created.to_string(), BTreeMap::new());
                return Ok(ObjectDone::Id(self.created.to_string()));
            }
            ObjectOp::PutPart {
                upload,
                index,
                data,
                ..
            } => {
                self.uploads
                    .get_mut(upload)
                    .ok_or(ObjectError::NotFound)?
                    .insert(*index, data.to_bytes());
                return Ok(ObjectDone::Id(index.to_string()));
            }
            ObjectOp::CompleteUpload { upload, parts: ids } => {
                let stored = self.uploads.remove(upload).ok_or(ObjectError::NotFound)?;
                let parts = ids
                    .iter()
                    .map(|id| Some(&stored.get(&id.parse().ok()?)?[..]));
                let parts: Vec<&[u8]> = parts.collect::<Option<_>>().ok_or(ObjectError::Failed)?;
                // The strictest stores need one size for all parts but the last.
                if parts
                    .iter()
                    .rev()
                    .skip(1)
                    .any(|part| part.len() != parts[0].len())
                {
                    return Err(ObjectError::Failed);
                }
                self.objects.insert(key.to_owned(), parts.concat().into());
            }
            ObjectOp::AbortUpload { upload } => _ = self.uploads.remove(upload),
            ObjectOp::Get(range) => {
                let object = self.objects.get(key).ok_or(ObjectError::NotFound)?;
                let range = range.start as usize..object.len().min(range.end as usize);
                return (!range.is_empty())
                    .then(|| ObjectDone::Read(object.slice(range)))
                    .ok_or(ObjectError::Failed);
            }
            ObjectOp::Head => {
                let object = self.objects.get(key).ok_or(ObjectError::NotFound)?;
                return Ok(ObjectDone::Size(object.len() as u64));
            }
            ObjectOp::Delete => _ = self.objects.remove(key),
        }
        Ok(ObjectDone::Done)
    }
}
