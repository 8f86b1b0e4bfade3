//! Checks that only the shared store becomes the cluster's, and that a process changes objects only
//! after it has seen that store's marker.

use std::collections::BTreeSet;

use trialog_base::object::{ObjectOp, ObjectRequest};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::objects::{Location, ObjectStore};
use trialog_wire::ids::Uuid;

use super::Process;

/// The start of the topic name in a stamp: the record that commits a store's id.
pub const STAMP_TOPIC: &str = "__trialog_store";

#[derive(Clone, Debug, Default)]
pub struct Binding {
    /// The sequence and the store id of the latest stamp.
    latest: Option<(i32, Uuid)>,
    /// The ids whose marker is in a wrong store.
    misplaced: BTreeSet<Uuid>,
    /// The processes that have read or written a marker in the shared store.
    certified: BTreeSet<Process>,
    /// The machines that have read or written the proposal of a first store there.
    witnesses: BTreeSet<MachineId>,
}

impl Binding {
    /// The id of the cluster's store.
    pub fn store_id(&self) -> Option<Uuid> {
        self.latest.map(|(_, id)| id)
    }

    pub fn has_marker(&self, store: &ObjectStore) -> bool {
        let objects = store.objects.range(PREFIX.to_owned()..);
        objects
            .filter_map(|(key, _)| marker_id(key))
            .any(|id| Some(id) == self.store_id())
    }

    /// A stamp is committed to a metadata topic with so many `replicas`.
    pub(super) fn on_stamp(
        &mut self,
        sequence: i32,
        id: Uuid,
        replicas: i64,
    ) -> Result<(), String> {
        if replicas > 1 && self.witnesses.len() < 2 {
            return Err(format!(
                "the store {id} was bound before a second broker saw it"
            ));
        }
        if self.latest.is_none_or(|(latest, _)| latest < sequence) {
            self.latest = Some((sequence, id));
        }
        self.check_location()
    }

    /// A request of `process` for the object `key` has succeeded.
    pub(super) fn on_success(
        &mut self,
        process: Process,
        key: &str,
        location: Location,
    ) -> Result<(), String> {
        match (marker_id(key), location) {
            (None, Location::Shared) if key.ends_with(".proposal") => {
                _ = self.witnesses.insert(process.0)
            }
            (None, _) => {}
            (Some(_), Location::Shared) => _ = self.certified.insert(process),
            (Some(id), Location::Private(_)) => _ = self.misplaced.insert(id),
        }
        self.check_location()
    }

    /// Checks a request for an object of a segment.
    pub(super) fn check_request(
        &self,
        process: Process,
        request: &ObjectRequest,
    ) -> Result<(), String> {
        let is_read = matches!(request.op, ObjectOp::Get(_) | ObjectOp::Head);
        if is_read || (self.latest.is_some() && self.certified.contains(&process)) {
            return Ok(());
        }
        Err(format!(
            "node {} sent {} of {} before it saw the marker of the cluster's store",
            process.0 + 1,
            request.op.summary().0,
            request.key
        ))
    }

    fn check_location(&self) -> Result<(), String> {
        match self.store_id().filter(|id| self.misplaced.contains(id)) {
            Some(id) => Err(format!(
                "a wrong store has the marker of the cluster's store {id}"
            )),
            None => Ok(()),
        }
    }
}

/// The cluster id follows it. No simulated topic has such a name.
const PREFIX: &str = "trialog-";

/// Whether an object belongs to a segment, and not to the binding.
pub fn is_of_segment(key: &str) -> bool {
    !key.starts_with(PREFIX)
}

fn marker_id(key: &str) -> Option<Uuid> {
    key.strip_suffix(".marker")?
        .rsplit_once('/')?
        .1
        .parse()
        .ok()
}
