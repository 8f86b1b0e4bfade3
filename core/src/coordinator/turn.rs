//! One turn of a coordinator's state machine: what it may look at, and what it decided.

use std::convert::Infallible;

use bytes::Bytes;

use crate::config::Config;
use crate::ids::{ProducerId, RequestId, Uuid};
use crate::io::Effects;
use crate::mark::Mark;
use crate::metadata::Image;
use crate::mutant::Mutants;
use crate::rng::{Purpose, Rng};
use crate::time::Now;

/// Who waits for an answer: a part of a client's request. Most requests have one part; one that names several groups has a part a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Waiter {
    /// The request.
    pub request: RequestId,
    /// Which part of it.
    pub part: u32,
}

/// A record for the coordinator's partition; a tombstone has no value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    /// What it is about.
    pub key: Bytes,
    /// What holds from now on; `None`: nothing does.
    pub value: Option<Bytes>,
}

/// Borrowed for one call of a state machine. `R` is its response, and `A` what it has done after a commit.
///
/// The machine changes its state at once. The frame around it appends `records` as one batch, and gives an answer out when
/// everything that was appended before it is committed. If the append is lost, the frame fails the answers and loads the state anew.
#[derive(Debug)]
pub struct Turn<'a, R, A = Infallible> {
    /// Both clocks.
    pub now: Now,
    /// What committed metadata says.
    pub image: &'a Image,
    /// The broker's configuration, with what was changed while it runs.
    pub config: &'a Config,
    /// The rule that is broken in this node, if any.
    pub mutants: &'a mut Mutants,
    /// For marks and notes only.
    pub out: &'a mut Effects,
    /// What is to be appended, in order.
    pub records: Vec<Record>,
    /// Answers, in order.
    pub replies: Vec<(Waiter, R)>,
    /// What the node must do once everything up to here is committed. An action is dropped if the partition is unloaded before that, so
    /// [`Machine::resume`](super::Machine::resume) must repeat those that are still due.
    pub actions: Vec<A>,
    /// The producer id and epoch, if `records` belong to a transaction.
    pub producer: Option<(ProducerId, i16)>,
    pub(super) rng: &'a Rng,
    /// How many ids were drawn in the life of the coordinator.
    pub(super) drawn: &'a mut u64,
}

impl<'a, R, A> Turn<'a, R, A> {
    /// A turn that has decided nothing.
    pub fn new(
        now: Now,
        image: &'a Image,
        config: &'a Config,
        mutants: &'a mut Mutants,
        out: &'a mut Effects,
        rng: &'a Rng,
        drawn: &'a mut u64,
    ) -> Turn<'a, R, A> {
        Turn {
            now,
            image,
            config,
            mutants,
            out,
            records: Vec::new(),
            replies: Vec::new(),
            actions: Vec::new(),
            producer: None,
            rng,
            drawn,
        }
    }

    /// Answers a part of a request when everything up to here is committed.
    pub fn reply(&mut self, waiter: Waiter, response: impl Into<R>) {
        self.replies.push((waiter, response.into()));
    }

    /// A random id, as members get them. Never the same again.
    pub fn new_id(&mut self) -> Uuid {
        *self.drawn += 1;
        // The wall clock keeps the ids of two lives of a node apart.
        let nth = (self.now.wall.0.unsigned_abs() << 20) ^ *self.drawn;
        Uuid::random_from(self.rng.bits(Purpose::MemberId, self.now.mono.0, nth))
    }

    /// Tells that a rare branch was reached.
    pub fn mark(&mut self, mark: Mark) {
        self.out.mark(mark);
    }
}
