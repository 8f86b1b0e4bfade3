//! AlterPartitionReassignments and ListPartitionReassignments: passed on to the controller.
//!
//! Owns no rule; a change is answered when its records are committed, and what goes on is told from the committed image.

use super::{Api, Asked, Rooms};
use crate::controller::list_partition_reassignments;
use crate::io::Cx;
use crate::wire::{AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest};

impl Api {
    pub(super) fn alter_partition_reassignments(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &AlterPartitionReassignmentsRequest,
    ) {
        let outcome = rooms.controller.alter_partition_reassignments(request);
        self.change(rooms, cx, asked, outcome);
    }

    pub(super) fn list_partition_reassignments(
        &mut self,
        rooms: &Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &ListPartitionReassignmentsRequest,
    ) {
        let response = list_partition_reassignments(&rooms.image, request);
        self.reply(cx, asked, &response);
    }
}
