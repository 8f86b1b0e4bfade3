//! Concurrent requests that check what the object store holds. A missing object is no failure here.

use trialog_base::object::{ObjectDone, ObjectError, ObjectOp, ObjectResult};

use crate::context::{Completion, Context, Ticket};

#[derive(Clone, Debug)]
pub struct Checks(Vec<(Ticket, Option<ObjectResult>)>);

impl Checks {
    pub fn start(
        ctx: &mut Context,
        requests: impl IntoIterator<Item = (String, ObjectOp)>,
    ) -> Checks {
        let requests = requests.into_iter();
        Checks(Vec::from_iter(
            requests.map(|(key, op)| (ctx.check(key, op), None)),
        ))
    }

    /// The results in the order of the requests, once all have ended.
    pub fn poll(&mut self, ctx: &mut Context) -> Option<Vec<ObjectResult>> {
        for (ticket, slot) in &mut self.0 {
            if let Some(Completion::Object(result)) = ctx.take(*ticket) {
                *slot = Some(result);
            }
        }
        self.0.iter().map(|(_, slot)| slot.clone()).collect()
    }
}

/// Whether the store has reported the object or its absence. S3 denies access to a missing object
/// if the client may not list the bucket.
pub fn is_conclusive(result: &ObjectResult) -> bool {
    !matches!(result, Err(ObjectError::TimedOut | ObjectError::Failed))
}

/// The bytes that a read has returned; none if it failed.
pub fn bytes_of(result: &ObjectResult) -> &[u8] {
    match result {
        Ok(ObjectDone::Read(bytes)) => bytes,
        _ => &[],
    }
}
