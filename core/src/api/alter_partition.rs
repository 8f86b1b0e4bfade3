//! AlterPartition: the leader of a partition asks the active controller for another ISR. KIP-497.
//!
//! Owns no rule; the answer waits until the records are committed.

use super::{Api, Asked, Rooms};
use crate::io::Cx;
use crate::wire::AlterPartitionRequest;

impl Api {
    pub(super) fn alter_partition(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &AlterPartitionRequest,
    ) {
        let outcome = rooms.controller.alter_partition(request, cx.mutants);
        let answer = self.encode(cx, asked, asked.version, &outcome.response);
        let last = rooms.append_metadata(cx, &outcome.records);
        self.finish_when_committed(rooms, cx, asked.id, last, answer);
    }
}
