//! UnregisterBroker: passed on to the controller.
//!
//! Owns no rule; the answer waits until the records are committed.

use super::{Api, Asked, Rooms};
use crate::io::Cx;
use crate::wire::UnregisterBrokerRequest;

impl Api {
    pub(super) fn unregister_broker(
        &mut self,
        rooms: &mut Rooms,
        cx: &mut Cx,
        asked: Asked,
        request: &UnregisterBrokerRequest,
    ) {
        let outcome = rooms.controller.unregister_broker(request);
        self.change(rooms, cx, asked, outcome);
    }
}
