//! Shares the reserves of the limits on ids among clients, and remembers which client was rejected.
//!
//! A limit should stop only the client that fills it. Stored ids do not say who created them, so
//! the node watches what happens beyond the limit: each application may take a 64th of the limit
//! from its reserve, and all applications of one user on one host an eighth. A client that keeps
//! creating ids soon spends its part, whereas any other needs only a few.
//!
//! An application is the stem of its client id, together with that of the new id. For example, the
//! groups `test-17` and `test-18` belong to one application, and `orders` to another. A client whose
//! ids have no common stem spends the part of its host.
//!
//! This state is not stored. After a restart, each client may take its part again, while the
//! reserve lasts.

mod stem;

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::config::limits::Limit;
use trialog_base::event::{Event, Requester};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_coordinator::{LimitDecision, ReserveAccess};
use trialog_wire::Str;

use super::context::Client;
use super::memory_report::LimitReport;
use crate::instrumentation::Mutant;
use stem::stem;

/// The part of an application, and that of a host, is the limit divided by this.
const APPLICATION_DIVISOR: usize = 64;
const HOST_DIVISOR: usize = 8;
/// A client gets its part back when it has not met the limit for this long.
const CLAIM_LIFETIME: Duration = Duration::from_secs(3600);
const CLAIMS_MAX: usize = 4096;
/// See [`IdReserve::bar`].
const BAR_DURATION: Duration = Duration::from_secs(300);
/// A rejection is reported for this long.
const REPORT_DURATION: Duration = Duration::from_secs(300);
/// The most bytes of a client's text that are kept.
const TEXT_BYTES_MAX: usize = 256;

/// The kinds of id, each with its own reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IdKind {
    Producer,
    Transactional,
    Group,
}

/// A client that wants a new id.
#[derive(Clone, Copy, Debug)]
pub struct Applicant<'a> {
    pub kind: IdKind,
    pub client: &'a Client,
    /// The group id or transactional id. For a producer without one, its topic.
    pub name: &'a str,
}

/// The use of the reserves of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdReserve {
    claims: BTreeMap<Key, Claim>,
    /// No claim is in use after this time.
    expires_at: Instant,
    /// The last rejection at each limit, by its property.
    rejections: BTreeMap<&'static str, Rejection>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: IdKind,
    user: Str,
    owner: Owner,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// The stems of the client id and of the name, on any host.
    Application([String; 2]),
    /// An address.
    Host(Str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rejection {
    at: Instant,
    client: Requester,
    resource: Str,
    /// Its application has used the reserve, or is barred.
    has_filled: bool,
}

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
    /// Whether `applicant` may use the reserve of a limit, of which this broker's part is `limit`.
    pub fn access(
        &mut self,
        cx: &mut Cx,
        config: &Config,
        applicant: Applicant,
        limit: usize,
    ) -> ReserveAccess {
        let now = cx.now.mono;
        if now >= self.expires_at {
            self.claims.clear();
        }
        let [application, host] = if self.claims.is_empty() {
            [Claim::default(); 2]
        } else {
            applicant.keys().map(|key| self.claim(&key, now))
        };
        if let Some(bar) = application.bar
            && now < bar.until
            && config.limit(bar.limit) <= bar.value
        {
            return ReserveAccess::Barred(bar.limit);
        }
        let has_part =
            application.taken < limit / APPLICATION_DIVISOR && host.taken < limit / HOST_DIVISOR;
        mutate!(cx.mutants, Mutant::LendReserveToAnyClient if !self.claims.is_empty()
            => let has_part = true);
        if has_part {
            ReserveAccess::Open
        } else {
            ReserveAccess::Closed
        }
    }

    /// Counts an id from the reserve, or reports a rejection.
    pub fn record(&mut self, cx: &mut Cx, applicant: Applicant, decision: &LimitDecision) {
        let now = cx.now.mono;
        for key in applicant.keys() {
            if decision.is_admitted || self.claims.contains_key(&key) {
                self.renew(key, now).taken += usize::from(decision.is_admitted);
            }
        }
        if decision.is_admitted {
            return;
        }
        let client = Requester {
            user: shortened(&applicant.client.principal.0),
            client_id: shortened(&applicant.client.id),
            address: shortened(&applicant.client.address),
        };
        let (property, resource) = (decision.limit.property(), shortened(&decision.id));
        cx.out.event(Event::LimitReached {
            property,
            resource: resource.clone(),
            client: Some(Box::new(client.clone())),
        });
        // Once the reserve is spent, other clients are rejected too. They are not the cause.
        let [application, _] = applicant.keys();
        let has_filled = self.claims.contains_key(&application);
        let earlier = self.rejections.get(property);
        if has_filled || !earlier.is_some_and(|it| it.has_filled && it.is_recent(now)) {
            let rejection = Rejection {
                at: now,
                client,
                resource,
                has_filled,
            };
            self.rejections.insert(property, rejection);
        }
    }

    /// Denies new transactional ids to an application whose transaction was rejected at `limit`. The
    /// markers that abort it add the producer id to every partition, so each further attempt would
    /// take the state further beyond the limit.
    pub fn bar(&mut self, now: Instant, config: &Config, applicant: Applicant, limit: Limit) {
        let kind = IdKind::Transactional;
        let [application, _] = Applicant { kind, ..applicant }.keys();
        self.renew(application, now).bar = Some(Bar {
            limit,
            value: config.limit(limit),
            until: now + BAR_DURATION,
        });
    }

    /// The limits that have recently rejected a client.
    pub fn reports(&self, now: Instant) -> Vec<LimitReport> {
        let recent = self.rejections.iter();
        let recent = recent.filter(|(_, rejection)| rejection.is_recent(now));
        Vec::from_iter(recent.map(|(property, rejection)| LimitReport {
            property: (*property).to_owned(),
            age_ms: now.since(rejection.at).as_millis() as u64,
            user: rejection.client.user.to_string(),
            address: rejection.client.address.to_string(),
            client_id: rejection.client.client_id.to_string(),
            resource: rejection.resource.to_string(),
        }))
    }

    fn claim(&self, key: &Key, now: Instant) -> Claim {
        let claim = self.claims.get(key).filter(|claim| now < claim.expires_at);
        claim.copied().unwrap_or_default()
    }

    fn renew(&mut self, key: Key, now: Instant) -> &mut Claim {
        if self.claims.len() >= CLAIMS_MAX && !self.claims.contains_key(&key) {
            let oldest = self.claims.iter().min_by_key(|(_, claim)| claim.expires_at);
            let oldest = oldest.map(|(key, _)| key.clone());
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

impl Rejection {
    fn is_recent(&self, now: Instant) -> bool {
        now.since(self.at) < REPORT_DURATION
    }
}

impl Applicant<'_> {
    /// The key of its application, and that of its host.
    fn keys(self) -> [Key; 2] {
        // Java's default client ids contain the group id or the transactional id.
        let client_id = self.client.id.as_str();
        let client_id = (client_id.split_once(self.name)).map_or(client_id, |(before, _)| before);
        let owners = [
            Owner::Application([client_id, self.name].map(|text| stem(text).to_owned())),
            Owner::Host(shortened(&self.client.address)),
        ];
        owners.map(|owner| Key {
            kind: self.kind,
            user: shortened(&self.client.principal.0),
            owner,
        })
    }
}

/// A copy that keeps no request alive.
fn shortened(text: &str) -> Str {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
        .to_owned()
        .into()
}
