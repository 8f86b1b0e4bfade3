//! Decides which requests may enlarge a coordinator's state.
//!
//! Below the limit, all may. Beyond it lies a reserve of a quarter of the limit, which `reserve`
//! shares among the clients, so that only the one that has filled the state is rejected.
//!
//! A load may take the state far above the limit. The reserve then begins there.

use trialog_base::config::Config;
use trialog_base::config::limits::{Limit, RESERVE_DIVISOR};
use trialog_base::config::memory::Budget;
use trialog_base::event::Requester;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_extension::report::memory::LimitReport;
use trialog_metadata::Image;
use trialog_partition::LocalLogs;
use trialog_wire::ids::PartitionIndex;

use super::reserve::{Id, Loan, Reserve};
use super::{Applicant, Blame, Coordinator, Footprint, Machine, Mutant, Shard, Usage, oversized};

/// Each request beyond the limit measures so many loans of other ids.
const LOANS_PER_REQUEST: usize = 4;

/// A coordinator whose state has reached its limit.
#[derive(Clone, Debug)]
pub(super) struct Full {
    /// The size of the state at which the reserve begins.
    start_bytes: usize,
    reserve: Reserve,
}

/// Whether a request may run.
#[derive(Debug)]
pub(super) enum Admission {
    /// It may, and needs no reserve.
    Free,
    /// It may. [`Coordinator::lend`] must follow.
    FromReserve(Id, Loan),
    /// It may not, and has been reported.
    Rejected,
}

impl<M: Machine> Coordinator<M> {
    /// The estimated memory of the state, and its limit.
    #[must_use]
    pub fn state_usage(&self, config: &Config) -> Usage {
        let budget = config.budget(M::BUDGET) as usize;
        // The property names the limit, whereas the memory plan includes the reserve.
        let capacity = if config.is_limit_set(Limit::CoordinatorBytes) {
            budget
        } else {
            budget / (RESERVE_DIVISOR + 1) * RESERVE_DIVISOR
        };
        Usage {
            used: self.all_state_bytes() - self.borrowed_bytes(config)
                + self.overflowing_id_bytes(config),
            capacity,
        }
    }

    /// The part of a limit of the cluster that belongs to this broker's partitions.
    #[must_use]
    pub fn part_of(&self, image: &Image, limit: usize) -> usize {
        let topic = image.topics.by_name(self.topic);
        let partitions = topic.map_or(1, |topic| topic.partitions.len().max(1));
        limit.saturating_mul(self.shards.len()) / partitions
    }

    /// The estimated memory that counts towards [`Budget::ClientIds`].
    #[must_use]
    pub fn id_bytes(&self, config: &Config) -> usize {
        self.all_id_bytes() - self.overflowing_id_bytes(config) + self.borrowed_bytes(config)
    }

    /// The limit on the state, if it has recently rejected a request.
    pub fn limit_reports(&self, now: Instant) -> impl Iterator<Item = LimitReport> {
        self.rejections.reports(now)
    }

    /// Decides on a write of `client` to the partition `index`.
    pub(super) fn admit(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        index: PartitionIndex,
        client: Option<&Requester>,
        context: &M::RequestContext,
        request: &M::Request,
    ) -> Admission {
        self.update_reserve(logs.config);
        let (Some(Full { reserve, .. }), Some(shard)) = (&mut self.full, self.shards.get(&index))
        else {
            return Admission::Free;
        };
        let Some((name, growth)) = shard.machine.growth(logs.image, context, request) else {
            return Admission::Free;
        };
        let (id, size) = ((index, name.clone()), shard.footprint(name));
        reserve.measure(&id, size);
        let loan = reserve.loan(&id, Applicant { client, name }, size, growth.kind);
        let added = reserve.count(growth.added);
        let result = reserve.check(&loan, growth.kind, added);
        mutate!(cx.mutants, Mutant::LendStateReserveToAnyClient
            if result.is_err() && reserve.spent_bytes + added <= reserve.bytes
            => let result = Ok(()));
        // Assignments grow without an estimate, and can spend the reserve. That must not stop the
        // groups of all other partitions.
        let partition_bytes = reserve.count(Footprint {
            state_bytes: shard.state_bytes(),
            id_bytes: shard.machine.id_bytes(),
        });
        let is_small_partition = partition_bytes + added <= reserve.bytes / self.shards.len();
        match result {
            Err(blame) if blame > Blame::Host || !is_small_partition => {
                let limit = Limit::CoordinatorBytes;
                self.rejections.record(cx, limit, name, client, blame);
                Admission::Rejected
            }
            Ok(()) | Err(_) => Admission::FromReserve(id, loan),
        }
    }

    /// Charges what an admitted request has really added to `id`.
    pub(super) fn lend(&mut self, id: &Id, loan: Loan) {
        if let (Some(full), Some(shard)) = (&mut self.full, self.shards.get(&id.0)) {
            full.reserve.lend(id, loan, shard.footprint(&id.1));
        }
    }

    /// Opens, updates or ends the reserve. Below the limit, no loan is outstanding.
    fn update_reserve(&mut self, config: &Config) {
        let Usage { used, capacity } = self.state_usage(config);
        if used < capacity {
            self.full = None;
            return;
        }
        let counts_ids = self.overflowing_id_bytes(config) > 0 || self.borrowed_bytes(config) > 0;
        let full = self.full.get_or_insert_with(|| Full {
            // Each load renews the reserve, so its start needs a bound.
            start_bytes: oversized::loaded_bytes_max(config).max(capacity),
            reserve: Reserve::default(),
        });
        full.start_bytes = full.start_bytes.min(used);
        let reserve = &mut full.reserve;
        reserve.bytes = capacity / RESERVE_DIVISOR;
        reserve.spent_bytes = used - full.start_bytes;
        reserve.counts_ids = counts_ids;
        for _ in 0..LOANS_PER_REQUEST.min(reserve.loan_count()) {
            let Some(id) = reserve.next_to_measure() else {
                break;
            };
            let size = self.shards.get(&id.0).map(|shard| shard.footprint(&id.1));
            reserve.measure(&id, size.unwrap_or_default());
        }
    }

    fn all_state_bytes(&self) -> usize {
        self.shards.values().map(Shard::state_bytes).sum()
    }

    fn borrowed_bytes(&self, config: &Config) -> usize {
        if !M::BORROWS_FROM_IDS || config.is_limit_set(Limit::CoordinatorBytes) {
            return 0;
        }
        let budget = config.budget(Budget::ClientIds) as usize;
        budget
            .saturating_sub(self.all_id_bytes())
            .min(self.all_state_bytes())
    }

    fn all_id_bytes(&self) -> usize {
        self.shards
            .values()
            .map(|shard| shard.machine.id_bytes())
            .sum()
    }

    fn overflowing_id_bytes(&self, config: &Config) -> usize {
        let budget = config.budget(Budget::ClientIds) as usize;
        let excess = self.all_id_bytes().checked_sub(budget);
        excess.filter(|_| M::do_ids_overflow(config)).unwrap_or(0)
    }
}

impl<M: Machine> Shard<M> {
    /// The memory of one group or transactional id.
    fn footprint(&self, id: &str) -> Footprint {
        let mut footprint = self.machine.footprint(id);
        footprint.state_bytes += self.ledger.bytes_of(id);
        footprint
    }

    fn state_bytes(&self) -> usize {
        if self.oversized.is_some() {
            return 0;
        }
        self.ledger.stored_bytes() + self.ledger.unstored_bytes() + self.machine.pending_bytes()
    }
}
