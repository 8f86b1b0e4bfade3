//! A follower looks for the newest copy in the object store before it deletes local segments.
//!
//! The leader may have written to another place, such as a wrong bucket or a directory that is not shared.

use std::collections::BTreeMap;

use trialog_base::object::ObjectOp;
use trialog_wire::ids::{LogId, Offset};

use crate::context::{Completion, Context, Ticket};
use crate::layout::ObjectNames;

const IN_FLIGHT_MAX: usize = 16;

/// Each probe has the end offset of its copy. One that fails is requested again by the periodic check.
#[derive(Clone, Debug, Default)]
pub struct Probes {
    queued: BTreeMap<LogId, (Offset, ObjectNames)>,
    in_flight: BTreeMap<LogId, (Offset, Ticket)>,
}

impl Probes {
    pub fn request(&mut self, log: LogId, end: Offset, names: ObjectNames) {
        if !self.in_flight.contains_key(&log) {
            self.queued.insert(log, (end, names));
        }
    }

    pub fn start(&mut self, ctx: &mut Context) {
        while self.in_flight.len() < IN_FLIGHT_MAX
            && let Some((log, (end, names))) = self.queued.pop_first()
        {
            self.in_flight.insert(
                log,
                (end, ctx.request(names.manifest(), ObjectOp::Get(0..1))),
            );
        }
    }

    /// Returns the copies that were found.
    pub fn poll(&mut self, ctx: &mut Context) -> Vec<(LogId, Offset)> {
        let mut found = Vec::new();
        self.in_flight.retain(|log, (end, ticket)| {
            let result = ctx.take(*ticket);
            if let Some(Completion::Object(Ok(_))) = result {
                found.push((*log, *end));
            }
            result.is_none()
        });
        found
    }
}
