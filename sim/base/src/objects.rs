//! The contents of the simulated object store. The environment adds latency and faults.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::object::{ObjectDone, ObjectError, ObjectOp, ObjectResult};

/// Which store a request reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Location {
    /// The cluster's store.
    #[default]
    Shared,
    /// A wrong one, which only the machine with this index sees.
    Private(usize),
}

/// One bucket, with its open uploads.
#[derive(Clone, Debug, Default)]
pub struct ObjectStore {
    /// Which store this is.
    pub location: Location,
    /// The complete objects, by key.
    pub objects: BTreeMap<String, Bytes>,
    /// The parts of each open upload.
    uploads: BTreeMap<String, BTreeMap<u32, Bytes>>,
    created: u64,
}

impl ObjectStore {
    /// An empty store.
    pub fn new(location: Location) -> ObjectStore {
        ObjectStore {
            location,
            ..ObjectStore::default()
        }
    }

    /// Discards the parts of all open uploads, and returns how many uploads there were.
    pub fn abort_uploads(&mut self) -> usize {
        std::mem::take(&mut self.uploads).len()
    }

    /// Carries out one request.
    pub fn apply(&mut self, key: &str, op: &ObjectOp) -> ObjectResult {
        match op {
            ObjectOp::Put(data) => _ = self.objects.insert(key.to_owned(), data.to_bytes()),
            ObjectOp::CreateUpload => {
                self.created += 1;
                let id = format!("{:?}-{}", self.location, self.created);
                self.uploads.insert(id.clone(), BTreeMap::new());
                return Ok(ObjectDone::Id(id));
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
                return (!range.is_empty() || range.start == 0)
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

/// Whether a successful `op` makes its object appear.
pub fn creates_object(op: &ObjectOp) -> bool {
    matches!(op, ObjectOp::Put(_) | ObjectOp::CompleteUpload { .. })
}
