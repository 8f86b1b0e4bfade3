//! Decides whether a state machine may create an id.
//!
//! Each limit has a reserve of a quarter. The node opens it for a client that has taken little of
//! it, so the limit stops only the client that keeps creating ids.

use trialog_base::config::limits::Limit;
use trialog_wire::Str;

use super::{CoordinatorContext, Usage};

/// Whether the sender of a request may create an id beyond a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReserveAccess {
    /// It may not.
    #[default]
    Closed,
    /// It may, until the reserve is spent.
    Open,
    /// It may create no id at all, because it has filled this other limit.
    Barred(Limit),
}

/// A request that has met a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitDecision {
    /// The limit.
    pub limit: Limit,
    /// The group id or transactional id.
    pub id: Str,
    /// The id was created from the reserve. Otherwise the request was rejected.
    pub is_admitted: bool,
}

impl<R, A> CoordinatorContext<'_, R, A> {
    /// Decides on the new `id`, given this partition's usage of each limit that it counts towards.
    ///
    /// # Errors
    /// The limit at which the caller must reject the request.
    pub fn admit_id(&mut self, id: &Str, usages: &[(Limit, Usage)]) -> Result<(), Limit> {
        let exceeded = |widen: fn(Usage) -> Usage| {
            let mut usages = usages.iter();
            let found = usages.find(|(_, usage)| !widen(*usage).fits(id));
            found.map(|(limit, _)| *limit)
        };
        let (limit, is_admitted) = match (self.reserve, exceeded(|usage| usage)) {
            (ReserveAccess::Barred(limit), _) => (limit, false),
            (_, None) => return Ok(()),
            (ReserveAccess::Closed, Some(limit)) => (limit, false),
            (ReserveAccess::Open, Some(limit)) => {
                exceeded(Usage::with_reserve).map_or((limit, true), |spent| (spent, false))
            }
        };
        self.limit_decision = Some(LimitDecision {
            limit,
            id: id.clone(),
            is_admitted,
        });
        if is_admitted { Ok(()) } else { Err(limit) }
    }
}
