//! Shares the reserve beyond a coordinator's memory limit among applications and hosts.
//!
//! What an id has grown since the limit was reached is a *loan* to the application and the host
//! that began it. A loan shrinks with its id, so members that restart or time out cost nothing.
//!
//! 1. An application may create ids until they have a 16th of the reserve, and a host until they
//!    have half. This stops a client that keeps creating groups.
//! 2. An application may have as much as stays free. So one that keeps adding members or offsets
//!    stops at half of the reserve, and the next at half of the remainder.
//! 3. The members that it has may take more, because they must finish their rebalance.
//!
//! For example, with a reserve of 10 MB, a test suite's groups stop at 0.6 MB. A large application
//! can then start 4.7 MB of members, which leaves 4.7 MB to the others.

use std::collections::BTreeMap;
use std::ops::Bound;

use trialog_machine::{Footprint, GrowthKind};
use trialog_wire::Str;
use trialog_wire::ids::PartitionIndex;

use super::{Applicant, Blame, Owner};

/// The part for the new ids of an application, and that of a host, is the reserve divided by this.
const APPLICATION_DIVISOR: usize = 16;
const HOST_DIVISOR: usize = 2;
/// For the growth of known members, an application may have this many times what stays free.
const KNOWN_FACTOR: usize = 3;
/// A host may have this many times what stays free.
const HOST_FACTOR: usize = 7;
/// A known member may grow by this much even if others have spent the reserve.
const KNOWN_GROWTH_BYTES_MAX: usize = 16 << 10;

/// A group id or transactional id, with its partition.
pub(super) type Id = (PartitionIndex, Str);

/// The reserve of a coordinator whose state has reached its limit.
#[derive(Clone, Debug, Default)]
pub(super) struct Reserve {
    /// Its size.
    pub bytes: usize,
    /// How far the state has grown into it, with or without a loan.
    pub spent_bytes: usize,
    /// Whether [`Footprint::id_bytes`] counts towards the limit.
    pub counts_ids: bool,
    /// None is empty.
    loans: BTreeMap<Id, Loan>,
    /// The sums over the loans. None is empty.
    debts: BTreeMap<Owner, Debt>,
    /// The last result of [`Reserve::next_to_measure`].
    cursor: Option<Id>,
}

/// The growth of one id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loan {
    application: Owner,
    host: Option<Owner>,
    /// The size of the id before the loan.
    before: Footprint,
    has_created_id: bool,
    debt: Debt,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Debt {
    bytes: usize,
    /// The part of it in new ids. One id counts at most as much as an application's part, so that a
    /// large new group does not keep its host from creating others.
    new_id_bytes: usize,
}

impl Reserve {
    /// The loan of `id`, or an empty one to `applicant` that begins at the id's present `size`.
    pub fn loan(&self, id: &Id, applicant: Applicant, size: Footprint, kind: GrowthKind) -> Loan {
        self.loans.get(id).copied().unwrap_or_else(|| Loan {
            application: applicant.application(),
            host: applicant.host(),
            before: size,
            has_created_id: kind == GrowthKind::NewId,
            debt: Debt::default(),
        })
    }

    /// Decides whether `loan` may grow by `added` bytes.
    pub fn check(&self, loan: &Loan, kind: GrowthKind, added: usize) -> Result<(), Blame> {
        if added == 0 {
            return Ok(());
        }
        let application = self.debt(Some(loan.application));
        let host = self.debt(loan.host);
        let part = self.bytes / APPLICATION_DIVISOR;
        let factor = match kind {
            GrowthKind::NewId if application.new_id_bytes >= part.max(1) => {
                return Err(Blame::NewIds);
            }
            GrowthKind::NewId if host.new_id_bytes > self.bytes / HOST_DIVISOR => {
                return Err(Blame::Host);
            }
            GrowthKind::Known
                if added <= KNOWN_GROWTH_BYTES_MAX
                    && application.bytes <= self.bytes / 2
                    && self.spent_bytes < 2 * self.bytes =>
            {
                return Ok(());
            }
            GrowthKind::Known => KNOWN_FACTOR,
            GrowthKind::NewId | GrowthKind::Addition => 1,
        };
        let free = self.bytes.saturating_sub(self.spent_bytes + added);
        let fits = |debt: Debt, factor: usize| debt.bytes + added <= free.saturating_mul(factor);
        if fits(application, factor) && fits(host, HOST_FACTOR) {
            Ok(())
        } else if application.bytes + added > part {
            Err(Blame::Growth(application.bytes + added))
        } else if host.bytes > self.bytes / HOST_DIVISOR {
            Err(Blame::Host)
        } else {
            Err(Blame::Bystander)
        }
    }

    /// Sets the loan of `id`, which has this `size` after a request.
    pub fn lend(&mut self, id: &Id, loan: Loan, size: Footprint) {
        if !self.loans.contains_key(id) && self.count(size) > self.count(loan.before) {
            let debt = Debt::default();
            self.loans
                .insert((id.0, id.1.detached()), Loan { debt, ..loan });
        }
        self.measure(id, size);
    }

    /// Adjusts the loan of `id` to its present `size`, if it has one.
    pub fn measure(&mut self, id: &Id, size: Footprint) {
        let Some(&loan) = self.loans.get(id) else {
            return;
        };
        let bytes = self.count(size).saturating_sub(self.count(loan.before));
        let new_id_bytes = if loan.has_created_id {
            bytes.min(self.bytes.div_ceil(APPLICATION_DIVISOR))
        } else {
            0
        };
        for owner in loan.host.into_iter().chain([loan.application]) {
            let debt = self.debts.entry(owner).or_default();
            debt.bytes = debt.bytes + bytes - loan.debt.bytes;
            debt.new_id_bytes = debt.new_id_bytes + new_id_bytes - loan.debt.new_id_bytes;
            if debt.bytes == 0 {
                self.debts.remove(&owner);
            }
        }
        if bytes == 0 {
            self.loans.remove(id);
        } else if let Some(loan) = self.loans.get_mut(id) {
            loan.debt = Debt {
                bytes,
                new_id_bytes,
            };
        }
    }

    pub fn loan_count(&self) -> usize {
        self.loans.len()
    }

    /// Returns the ids with a loan in turn. Timers and transaction markers shrink an id without a
    /// request for it.
    pub fn next_to_measure(&mut self) -> Option<Id> {
        let from = (self.cursor.as_ref()).map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.loans.range((from, Bound::Unbounded));
        let next = later.chain(&self.loans).next();
        self.cursor = next.map(|(id, _)| id.clone());
        self.cursor.clone()
    }

    /// The bytes of `size` that count towards the limit.
    pub fn count(&self, size: Footprint) -> usize {
        size.state_bytes + if self.counts_ids { size.id_bytes } else { 0 }
    }

    fn debt(&self, owner: Option<Owner>) -> Debt {
        let debt = owner.and_then(|owner| self.debts.get(&owner));
        debt.copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
