//! Replaces the object store under madsim, whose nodes have no tiered storage.

use std::task::{Context, Poll};

use trialog_base::io::{Input, Token};
use trialog_base::object::ObjectRequest;

/// No store.
#[derive(Default)]
pub struct Objects;

impl Objects {
    pub(crate) fn submit(&self, _: Token, _: ObjectRequest) {
        unreachable!("a simulated node has no tiered storage")
    }

    pub(crate) fn poll(&mut self, _: &mut Context<'_>, _: &mut Vec<Input>) -> Poll<()> {
        Poll::Pending
    }
}
