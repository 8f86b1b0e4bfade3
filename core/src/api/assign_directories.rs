//! AssignReplicasToDirs: a broker tells the active controller where its replicas are. KIP-858.
//!
//! Owns no rule; the answer waits until the records are committed.

use super::{Api, Asked, Rooms};
use crate::io::Cx;
use crate::wire::AssignReplicasToDirsRequest;

impl Api {
    pub(super) fn assign_directories(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &AssignReplicasToDirsRequest,
    ) {
        let outcome = rooms.controller.assign_directories(request);
        let answer = self.encode(cx, asked, asked.version, &outcome.response);
        let last = rooms.append_metadata(cx, &outcome.records);
        self.finish_when_committed(rooms, cx, asked.id, last, answer);
    }
}
