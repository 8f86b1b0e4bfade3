//! A state machine's estimates of the memory of an id, and of what a request would add to it.

/// An amount of memory, by the budget that it counts towards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The part in the state's budget.
    pub state_bytes: usize,
    /// The part in [`Machine::id_bytes`](super::Machine::id_bytes).
    pub id_bytes: usize,
}

/// An estimate of what a request would add.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Growth {
    /// Its memory.
    pub added: Footprint,
    /// It decides how much of the reserve the request may use.
    pub kind: GrowthKind,
}

/// What a request adds to the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GrowthKind {
    /// A group or a transactional id.
    NewId,
    /// A member, offset or partition of an id that exists.
    #[default]
    Addition,
    /// More bytes for a member or offset that exists.
    Known,
}

impl Growth {
    /// The growth by a new member or partition.
    #[must_use]
    pub fn new(state_bytes: usize) -> Growth {
        let mut growth = Growth::default();
        growth.added.state_bytes = state_bytes;
        growth
    }

    /// The growth of a known member.
    #[must_use]
    pub fn of_known(state_bytes: usize) -> Growth {
        Growth {
            kind: GrowthKind::Known,
            ..Growth::new(state_bytes)
        }
    }
}
