//! ElectLeaders: passed on to the controller.
//!
//! Owns no rule; the answer waits until the records are committed.

use super::{Api, Asked, Rooms};
use crate::io::Cx;
use crate::wire::ElectLeadersRequest;

impl Api {
    pub(super) fn elect_leaders(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &ElectLeadersRequest,
    ) {
        let outcome = rooms.controller.elect_leaders(request);
        self.change(rooms, cx, asked, outcome);
    }
}
