//! The memory of responses, from before their records are read until their last byte is sent.
//!
//! Each kind of reader has its own budget, so followers never wait for consumers, nor fast
//! consumers for slow ones. All budgets follow the same rules:
//!
//! 1. A request proceeds while its budget has space and no earlier request waits. A budget is
//!    therefore exceeded by at most one response.
//! 2. Otherwise the request waits its turn, and holds no memory meanwhile. A small response never
//!    waits.
//! 3. While a request waits, each response of that budget that has been unread for [`SPILL_DELAY`]
//!    moves to a file. So a client that does not read holds almost no memory.
//! 4. If the file cannot take it, its connection is closed after `trialog.slow.client.timeout.ms`.
//!
//! The state is kept for each connection, because only Produce requests overlap, and they neither
//! reserve nor wait. This module never reads a log or sends a byte.

mod charge;
mod inspect;
mod pool;
mod window;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::loans::Loans;
use trialog_base::config::memory::{Budget, BudgetUsage};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_log::Buffer;
use trialog_wire::ids::{ConnId, RequestId};

use super::context::RequestContext;
use crate::instrumentation::Mutant;
use pool::{Holder, Pool};
use window::Window;

pub use charge::{Charge, Payload};
pub use inspect::MemoryUse;

/// A response up to this size never waits. The socket's buffer usually takes all of it at once.
pub const SMALL_BYTES_MAX: u64 = 64 << 10;
/// How long a fetch waits for memory before it responds without the records, so that its client
/// does not time out. A longer `max_wait_ms` takes precedence.
pub const FETCH_WAIT: Duration = Duration::from_millis(500);
/// Twice the time that a [`Window`] aims at, so a slow reader's responses stay in memory.
const SPILL_DELAY: Duration = Duration::from_secs(1);
/// The next fetch of such a client keeps its position in the queue if it comes within this time.
const TICKET_LIFETIME: Duration = Duration::from_secs(1);

const BUDGETS: [Budget; 6] = [
    Budget::ReplicaFetches,
    Budget::TailFetches,
    Budget::BacklogFetches,
    Budget::SlowFetches,
    Budget::ShareFetches,
    Budget::Responses,
];

/// All budgets for responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResponseMemory {
    /// In the order of [`BUDGETS`].
    pools: [Pool; BUDGETS.len()],
    /// The connections that have used a budget.
    accounts: BTreeMap<ConnId, Account>,
    /// See [`ResponseMemory::must_drop`].
    unplanned_bytes_max: u64,
    slow_client_timeout: Duration,
    may_spill: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Account {
    /// `None` until a fetch response has been timed.
    window: Option<Window>,
    claim: Claim,
    /// When the last wait began and when it ended, if it ended without a turn.
    unserved: Option<(Instant, Instant)>,
    /// Oldest first.
    unsent: VecDeque<Unsent>,
}

/// The state of a connection's running request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Claim {
    #[default]
    None,
    Waiting(Budget, Instant),
    Reserved(Budget, u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Unsent {
    holder: Holder,
    charge: Charge,
    /// The connection's unsent bytes up to the end of this response: at first, and now.
    queued_bytes: u64,
    remaining_bytes: u64,
}

impl ResponseMemory {
    pub fn new(config: &Config) -> ResponseMemory {
        ResponseMemory {
            pools: BUDGETS.map(|budget| Pool::new(config.budget(budget))),
            accounts: BTreeMap::new(),
            unplanned_bytes_max: Loans::new(config, 0, 0).unplanned_bytes_max,
            slow_client_timeout: config.slow_client_timeout(),
            may_spill: config.trialog_response_spill_bytes() > 0,
        }
    }

    /// Gives each budget this size. For the simulator, before the first step.
    pub fn resize(&mut self, limit_bytes: u64) {
        self.pools = BUDGETS.map(|_| Pool::new(limit_bytes));
    }

    pub fn lend(&mut self, config: &Config, loans: Loans) {
        for (pool, budget) in self.pools.iter_mut().zip(BUDGETS) {
            pool.memory.keep(loans.share(config, budget));
        }
        self.unplanned_bytes_max = loans.unplanned_bytes_max;
    }

    pub fn limit_bytes(&self, budget: Budget) -> u64 {
        self.pools[index(budget)].memory.limit_bytes()
    }

    /// The size of the unread responses that could not wait for their budget.
    pub fn unplanned_bytes(&self) -> u64 {
        self.pools.iter().map(Pool::unplanned_bytes).sum()
    }

    /// The size up to which a response needs no grant.
    pub fn small_bytes(&self, budget: Budget) -> u64 {
        self.pools[index(budget)].small_bytes()
    }

    /// Whether `budget` pays for `buffer` already.
    pub fn holds(&self, budget: Budget, buffer: Buffer) -> bool {
        self.pools[index(budget)].holds(buffer)
    }

    /// The budget from which a consumer reads a backlog. It must prove that it is fast, so neither
    /// slow nor stalled newcomers take the memory of those that are.
    pub fn backlog_budget(&self, conn: ConnId) -> Budget {
        let window = self.accounts.get(&conn).and_then(|account| account.window);
        if window > Some(self.first_window()) {
            Budget::BacklogFetches
        } else {
            Budget::SlowFetches
        }
    }

    /// The size that a response of `conn` should aim at; `None` if the request must wait its turn.
    /// The caller reserves or charges what it uses before any other request runs.
    pub fn grant(&self, conn: ConnId, budget: Budget) -> Option<u64> {
        let pool = &self.pools[index(budget)];
        let account = self.accounts.get(&conn);
        let claim = account.map(|account| account.claim);
        let is_admitted = matches!(claim, Some(Claim::Reserved(reserved, _)) if reserved == budget);
        let is_open = pool.has_space() && pool.queue.is_empty();
        let window = account.and_then(|account| account.window);
        let Window(bytes) = window.unwrap_or(self.first_window());
        (is_admitted || is_open).then(|| bytes.max(pool.small_bytes()).clamp(1, pool.fair_bytes()))
    }

    /// Sets the reservation of a request that has a grant. It ends with the request.
    pub fn reserve(&mut self, cx: &mut Cx, conn: ConnId, budget: Budget, bytes: u64) {
        self.release(cx, conn);
        self.pools[index(budget)].memory.reserve(bytes);
        self.accounts.entry(conn).or_default().claim = Claim::Reserved(budget, bytes);
    }

    /// Queues a request that has no grant. At its turn, `bytes` are reserved for it.
    pub fn wait(&mut self, cx: &mut Cx, ctx: &RequestContext, budget: Budget, bytes: u64) {
        self.release(cx, ctx.conn);
        let now = cx.now.mono;
        let account = self.accounts.entry(ctx.conn).or_default();
        let since = match account.unserved.take() {
            Some((since, until)) if now.since(until) <= TICKET_LIFETIME => since,
            Some(_) | None => now,
        };
        account.claim = Claim::Waiting(budget, since);
        let queue = &mut self.pools[index(budget)].queue;
        decision!(
            cx.out,
            Subject::Connection(ctx.conn),
            "queues a request",
            "its budget is spent or has a queue",
            budget = budget.name(),
            bytes,
            waiting = queue.len(),
            waited_ms = now.since(since)
        );
        queue.insert((since, ctx.conn), (ctx.id, bytes));
        cx.wake(Trigger::Requests);
    }

    /// Ends the reservation or the wait of a connection's running request.
    pub fn release(&mut self, cx: &mut Cx, conn: ConnId) {
        if let Some(account) = self.accounts.get_mut(&conn)
            && account.claim != Claim::None
        {
            if let Claim::Waiting(_, since) = account.claim {
                decision!(
                    cx.out,
                    Subject::Connection(conn),
                    "takes a request out of the queue",
                    "it no longer waits for memory",
                    waited_ms = cx.now.mono.since(since)
                );
                account.unserved = Some((since, cx.now.mono));
            }
            std::mem::take(&mut account.claim).end(&mut self.pools, conn);
            cx.wake(Trigger::Requests);
        }
    }

    /// Reserves the memory for the next request whose budget has space, and returns that request.
    pub fn admit_next(&mut self, cx: &mut Cx) -> Option<(ConnId, RequestId)> {
        let mut pools = self.pools.iter_mut().zip(BUDGETS);
        let (pool, budget) = pools.find(|(pool, _)| !pool.queue.is_empty() && pool.has_space())?;
        let ticket = *pool.queue.keys().next()?;
        mutate!(cx.mutants, Mutant::ServeLastWaiterFirst
            => let ticket = pool.queue.keys().next_back().copied().unwrap_or(ticket));
        let ((since, conn), (id, bytes)) = pool.queue.remove_entry(&ticket)?;
        decision!(
            cx.out,
            Subject::Connection(conn),
            "grants memory to a request",
            "it has waited longest",
            budget = budget.name(),
            waited_ms = cx.now.mono.since(since),
            next_waited_ms = pool
                .queue
                .keys()
                .next()
                .map(|(at, _)| cx.now.mono.since(*at))
        );
        pool.memory.reserve(bytes);
        self.accounts.entry(conn).or_default().claim = Claim::Reserved(budget, bytes);
        Some((conn, id))
    }

    /// Whether a response is large, or has to be timed for its connection's window.
    pub fn counts(&self, charge: &Charge) -> bool {
        charge.bytes() > self.small_bytes(charge.budget) || charge.shortened_to.is_some()
    }

    /// The last resort for large responses that cannot wait, such as a JoinGroup's: clients have
    /// left so many of them unread that this one would endanger the node.
    pub fn must_drop(&self, charge: &Charge) -> bool {
        charge.unplanned_bytes > 0 && self.is_overflowing()
    }

    /// Charges a response until the next `queued_bytes` of its connection are sent.
    pub fn charge(&mut self, holder: Holder, charge: Charge, queued_bytes: u64) {
        let (_, conn, _) = holder;
        self.pools[index(charge.budget)].add(holder, &charge);
        let account = self.accounts.entry(conn).or_default();
        account.unsent.push_back(Unsent {
            holder,
            charge,
            queued_bytes,
            remaining_bytes: queued_bytes,
        });
    }

    /// The next `bytes` of a connection have reached the operating system.
    pub fn on_sent(&mut self, now: Instant, conn: ConnId, bytes: u64) {
        let first_window = self.first_window();
        let Some(account) = self.accounts.get_mut(&conn) else {
            return;
        };
        for response in &mut account.unsent {
            response.remaining_bytes = response.remaining_bytes.saturating_sub(bytes);
        }
        while let Some(sent) = (account.unsent).pop_front_if(|first| first.remaining_bytes == 0) {
            self.pools[index(sent.charge.budget)].remove(sent.holder, &sent.charge);
            let (ready_at, ..) = sent.holder;
            let tried_bytes = sent.queued_bytes.max(sent.charge.shortened_to.unwrap_or(0));
            let window = account.window.unwrap_or(first_window);
            account.window =
                Some(window.after(sent.queued_bytes, tried_bytes, now.since(ready_at)));
        }
    }

    /// Returns all memory of a connection that has ended.
    pub fn forget(&mut self, conn: ConnId) {
        if let Some(account) = self.accounts.remove(&conn) {
            account.claim.end(&mut self.pools, conn);
            for response in account.unsent {
                self.pools[index(response.charge.budget)].remove(response.holder, &response.charge);
            }
        }
    }

    /// When to call [`ResponseMemory::take_unread`] and [`ResponseMemory::take_overdue`].
    pub fn next_deadline(&self) -> Option<Instant> {
        let due = [self.next_spill(), self.oldest_obstacle()];
        due.into_iter().flatten().map(|(at, _)| at).min()
    }

    /// The next connection whose responses should move to the file. Their memory returns when the
    /// driver reports them as sent.
    pub fn take_unread(&mut self, cx: &mut Cx) -> Option<ConnId> {
        let (_, index) = self.next_spill().filter(|(due, _)| *due <= cx.now.mono)?;
        let (ready_at, conn, _) = self.pools[index].unspilled.pop_first()?;
        decision!(
            cx.out,
            Subject::Connection(conn),
            "spills an unread response",
            "others need its memory",
            budget = BUDGETS[index].name(),
            waiting = self.pools[index].queue.len(),
            unread_ms = cx.now.mono.since(ready_at)
        );
        Some(conn)
    }

    /// The next connection to close. Its memory returns when it has ended.
    pub fn take_overdue(&mut self, cx: &mut Cx) -> Option<ConnId> {
        let (_, index) = self
            .oldest_obstacle()
            .filter(|(due, _)| *due <= cx.now.mono)?;
        let oldest = (self.obstacle(&self.pools[index])?, index);
        mutate!(cx.mutants, Mutant::CloseReaderOfOtherBudget => let oldest = {
            let pools = self.pools.iter().zip(0..);
            let firsts = pools.filter_map(|(pool, index)| Some((*pool.holders.first()?, index)));
            firsts.min().unwrap_or(oldest)
        });
        let (holder @ (ready_at, conn, _), index) = oldest;
        self.pools[index].holders.remove(&holder);
        decision!(
            cx.out,
            Subject::Connection(conn),
            "closes a stalled connection",
            "others need its memory",
            budget = BUDGETS[index].name(),
            waiting = self.pools[index].queue.len(),
            unread_ms = cx.now.mono.since(ready_at),
            timeout_ms = self.slow_client_timeout
        );
        Some(conn)
    }

    pub fn usage(&self) -> impl Iterator<Item = BudgetUsage> {
        let pools = self.pools.iter().zip(BUDGETS);
        pools.map(|(pool, budget)| BudgetUsage {
            budget,
            limit_bytes: pool.memory.limit_bytes(),
            used_bytes: pool.memory.used_bytes(),
            waiting: pool.queue.len(),
            waiting_since: pool.queue.keys().next().map(|(since, _)| *since),
        })
    }

    /// Asserts that all memory in use belongs to a pending request or to unsent bytes. `connection`
    /// returns whether a connection has such a request, and its unsent bytes.
    pub fn check(&self, connection: impl Fn(ConnId) -> (bool, u64)) {
        let mut expected = BUDGETS.map(|_| (Pool::default(), 0));
        for (conn, account) in &self.accounts {
            let (is_pending, unsent_bytes) = connection(*conn);
            assert!(
                is_pending || account.claim == Claim::None,
                "{:?} has outlived its request",
                account.claim
            );
            match account.claim {
                Claim::None => {}
                Claim::Waiting(budget, _) => expected[index(budget)].1 += 1,
                Claim::Reserved(budget, bytes) => expected[index(budget)].0.memory.reserve(bytes),
            }
            for response in &account.unsent {
                assert!(
                    response.remaining_bytes <= unsent_bytes,
                    "a sent response is still charged"
                );
                let (pool, _) = &mut expected[index(response.charge.budget)];
                pool.add(response.holder, &response.charge);
            }
        }
        for (pool, (expected, waiting)) in self.pools.iter().zip(expected) {
            let used_bytes = expected.memory.used_bytes();
            assert_eq!(pool.memory.used_bytes(), used_bytes, "response bytes");
            assert_eq!(pool.queue.len(), waiting, "requests that wait for memory");
        }
    }

    fn first_window(&self) -> Window {
        Window(self.pools[index(Budget::SlowFetches)].unit_bytes())
    }

    fn is_overflowing(&self) -> bool {
        self.unplanned_bytes() >= self.unplanned_bytes_max
    }

    /// When the next response is to be spilled, and the index of its pool.
    fn next_spill(&self) -> Option<(Instant, usize)> {
        let pools = self.pools.iter().zip(0..);
        let needed = pools.filter(|(pool, _)| !pool.queue.is_empty() || self.must_shrink(pool));
        let firsts = needed.filter_map(|(pool, index)| Some((pool.unspilled.first()?.0, index)));
        let (ready_at, index) = firsts.min()?;
        self.may_spill.then_some((ready_at + SPILL_DELAY, index))
    }

    /// When the next connection is to be closed, and the index of its pool.
    fn oldest_obstacle(&self) -> Option<(Instant, usize)> {
        let pools = self.pools.iter().zip(0..);
        let obstacles = pools.filter_map(|(pool, index)| Some((self.obstacle(pool)?.0, index)));
        let (ready_at, index) = obstacles.min()?;
        Some((ready_at + self.slow_client_timeout, index))
    }

    /// The oldest response in `pool` whose memory another connection needs.
    ///
    /// A connection's own request does not count. After a pause of the node, it can arrive before
    /// the driver has reported that the client has read the previous response.
    fn obstacle(&self, pool: &Pool) -> Option<Holder> {
        let must_shrink = self.must_shrink(pool);
        if !must_shrink && pool.queue.is_empty() {
            return None;
        }
        let is_awaited = |conn| pool.queue.keys().any(|(_, waiter)| *waiter != conn);
        let mut holders = pool.holders.iter().copied();
        holders.find(|(_, conn, _)| must_shrink || is_awaited(*conn))
    }

    fn must_shrink(&self, pool: &Pool) -> bool {
        pool.unplanned_bytes() > 0 && self.is_overflowing()
    }
}

impl Claim {
    fn end(self, pools: &mut [Pool], conn: ConnId) {
        match self {
            Claim::None => {}
            Claim::Waiting(budget, since) => _ = pools[index(budget)].queue.remove(&(since, conn)),
            Claim::Reserved(budget, bytes) => pools[index(budget)].memory.release(bytes),
        }
    }
}

fn index(budget: Budget) -> usize {
    let index = BUDGETS.iter().position(|each| *each == budget);
    index.expect("the budget is for responses")
}
