//! Shares the reserves of the limits on the number of ids among clients.
//!
//! A limit should stop only the client that fills it. Stored ids do not say who created them, so
//! the node watches what happens beyond the limit: each application may take a 64th of the limit
//! from its reserve, and all applications of one user on one host an eighth. A client that keeps
//! creating ids soon spends its part, whereas any other needs only a few.
//!
//! This state is not stored. After a restart, each client may take its part again, while the
//! reserve lasts.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::limits::Limit;
use trialog_base::event::Requester;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_coordinator::{Applicant, Blame, LimitDecision, Owner, Rejections, ReserveAccess};
use trialog_extension::report::memory::LimitReport;

use crate::instrumentation::Mutant;

/// The part of an application, and that of a host, is the limit divided by this.
const APPLICATION_DIVISOR: usize = 64;
const HOST_DIVISOR: usize = 8;
/// A client gets its part back when it has not met the limit for this long.
const CLAIM_LIFETIME: Duration = Duration::from_secs(3600);
const CLAIMS_MAX: usize = 4096;
/// See [`IdReserve::bar`].
const BAR_DURATION: Duration = Duration::from_secs(300);

/// The kinds of id, each with its own reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IdKind {
    Producer,
    Transactional,
    Group,
}

/// A client's request for a new id.
#[derive(Clone, Copy, Debug)]
pub struct IdRequest<'a> {
    pub kind: IdKind,
    pub client: &'a Requester,
    /// The group id or transactional id. For a producer without one, its topic.
    pub name: &'a str,
    /// This broker's part of the limit.
    pub limit: usize,
}

/// The use of the reserves of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdReserve {
    claims: BTreeMap<Key, Claim>,
    /// No claim is in use after this time.
    expires_at: Instant,
    rejections: Rejections,
}

type Key = (IdKind, Owner);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Claim {
    /// The ids that it has created beyond the limit.
    taken: usize,
    expires_at: Instant,
    bar: Option<Bar>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bar {
    limit: Limit,
    /// The bar ends when the limit is raised above this value.
    value: usize,
    until: Instant,
}

impl IdReserve {
    /// Whether `request` may use the reserve of its limit.
    pub fn access(&mut self, cx: &mut Cx, config: &Config, request: IdRequest) -> ReserveAccess {
        let now = cx.now.mono;
        if now >= self.expires_at {
            self.claims.clear();
        }
        let claims = self.claims_of(request, now);
        let [application, _] = claims;
        if let Some(bar) = application.bar
            && now < bar.until
            && config.limit(bar.limit) <= bar.value
        {
            return ReserveAccess::Barred(bar.limit);
        }
        let has_part = request.blame(claims) == Blame::Bystander;
        mutate!(cx.mutants, Mutant::LendReserveToAnyClient if !self.claims.is_empty()
            => let has_part = true);
        if has_part {
            ReserveAccess::Open
        } else {
            ReserveAccess::Closed
        }
    }

    /// Counts an id from the reserve, or reports a rejection.
    pub fn record(&mut self, cx: &mut Cx, request: IdRequest, decision: &LimitDecision) {
        let now = cx.now.mono;
        for key in request.keys() {
            if decision.is_admitted || self.claims.contains_key(&key) {
                self.renew(key, now).taken += usize::from(decision.is_admitted);
            }
        }
        if decision.is_admitted {
            return;
        }
        let claims = self.claims_of(request, now);
        let [application, _] = claims;
        let blame = match application.bar {
            Some(bar) if now < bar.until && bar.limit == decision.limit => Blame::Barred,
            Some(_) | None => request.blame(claims),
        };
        let LimitDecision { limit, id, .. } = decision;
        self.rejections
            .record(cx, *limit, id, Some(request.client), blame);
    }

    /// Denies new transactional ids to an application whose transaction was rejected at `limit`. The
    /// markers that abort it add the producer id to every partition, so each further attempt would
    /// take the state further beyond the limit.
    pub fn bar(&mut self, now: Instant, config: &Config, request: IdRequest, limit: Limit) {
        let kind = IdKind::Transactional;
        let [application, _] = IdRequest { kind, ..request }.keys();
        self.renew(application, now).bar = Some(Bar {
            limit,
            value: config.limit(limit),
            until: now + BAR_DURATION,
        });
    }

    /// The limits that have recently rejected a client.
    pub fn reports(&self, now: Instant) -> impl Iterator<Item = LimitReport> {
        self.rejections.reports(now)
    }

    /// The claim of the request's application, and that of its host.
    fn claims_of(&self, request: IdRequest, now: Instant) -> [Claim; 2] {
        if self.claims.is_empty() {
            return [Claim::default(); 2];
        }
        request.keys().map(|key| self.claim(&key, now))
    }

    fn claim(&self, key: &Key, now: Instant) -> Claim {
        let claim = self.claims.get(key).filter(|claim| now < claim.expires_at);
        claim.copied().unwrap_or_default()
    }

    fn renew(&mut self, key: Key, now: Instant) -> &mut Claim {
        if self.claims.len() >= CLAIMS_MAX && !self.claims.contains_key(&key) {
            let oldest = self.claims.iter().min_by_key(|(_, claim)| claim.expires_at);
            let oldest = oldest.map(|(key, _)| *key);
            self.claims.remove(&oldest.expect("there are claims"));
        }
        self.expires_at = now + CLAIM_LIFETIME;
        let renewed = Claim {
            expires_at: self.expires_at,
            ..self.claim(&key, now)
        };
        self.claims.entry(key).insert_entry(renewed).into_mut()
    }
}

impl IdRequest<'_> {
    /// The key of its application, and that of its host.
    fn keys(self) -> [Key; 2] {
        let applicant = Applicant {
            client: Some(self.client),
            name: self.name,
        };
        let host = applicant.host().expect("it has a client");
        [applicant.application(), host].map(|owner| (self.kind, owner))
    }

    /// Whether its application or its host has spent its part, given their claims.
    fn blame(self, [application, host]: [Claim; 2]) -> Blame {
        if application.taken >= self.limit / APPLICATION_DIVISOR {
            Blame::NewIds
        } else if host.taken >= self.limit / HOST_DIVISOR {
            Blame::Host
        } else {
            Blame::Bystander
        }
    }
}
