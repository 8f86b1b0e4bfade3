//! Reports the rejections at limits, and remembers for `trialog status` which client is the cause.
//!
//! A limit may also reject clients that did not fill it. The log names every rejected client, but
//! the report only the one with the most blame, for as long as the rejections continue.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::limits::Limit;
use trialog_base::event::{Event, Requester};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_extension::report::memory::LimitReport;
use trialog_wire::Str;

/// A limit is reported for this long after its last rejection.
const REPORT_DURATION: Duration = Duration::from_secs(300);
/// The most bytes of a client's text that are kept.
const TEXT_BYTES_MAX: usize = 256;

/// The evidence that a rejected client has filled the limit, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Blame {
    /// There is none: other clients have spent the reserve.
    Bystander,
    /// Its host has spent its part of the reserve, but it may be another application on that host.
    Host,
    /// An earlier transaction of its application was rejected.
    Barred,
    /// Its application would have so many bytes of the reserve.
    Growth(usize),
    /// Its application has spent its part of the reserve on new ids.
    NewIds,
}

/// The rejection with the most blame at each limit, by its property.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejections(BTreeMap<&'static str, Rejection>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rejection {
    at: Instant,
    blame: Blame,
    client: Option<Requester>,
    resource: Str,
    /// Any later rejection at the same limit postpones this.
    expires_at: Instant,
}

impl Rejections {
    /// Reports that `limit` has rejected a request of `client` for `resource`.
    pub fn record(
        &mut self,
        cx: &mut Cx,
        limit: Limit,
        resource: &str,
        client: Option<&Requester>,
        blame: Blame,
    ) {
        let rejection = Rejection {
            at: cx.now.mono,
            blame,
            client: client.map(|client| Requester {
                user: shortened(&client.user),
                client_id: shortened(&client.client_id),
                address: shortened(&client.address),
            }),
            resource: shortened(resource),
            expires_at: cx.now.mono + REPORT_DURATION,
        };
        cx.out.event(Event::LimitReached {
            property: limit.property(),
            resource: rejection.resource.clone(),
            client: rejection.client.clone().map(Box::new),
        });
        self.remember(limit, rejection);
    }

    /// The limits that have recently rejected a request.
    pub fn reports(&self, now: Instant) -> impl Iterator<Item = LimitReport> {
        let recent = self.0.iter();
        let recent = recent.filter(move |(_, rejection)| now < rejection.expires_at);
        recent.map(move |(property, rejection)| rejection.report(property, now))
    }

    fn remember(&mut self, limit: Limit, rejection: Rejection) {
        match self.0.get_mut(limit.property()) {
            Some(earlier)
                if rejection.at < earlier.expires_at && earlier.blame > rejection.blame =>
            {
                earlier.expires_at = rejection.expires_at;
            }
            Some(_) | None => _ = self.0.insert(limit.property(), rejection),
        }
    }
}

impl Rejection {
    fn report(&self, property: &str, now: Instant) -> LimitReport {
        let host = (self.client.as_ref()).filter(|_| self.blame >= Blame::Host);
        let is_cause = self.blame > Blame::Host;
        let text = |text: Option<&Str>| text.map_or_else(String::new, Str::to_string);
        LimitReport {
            property: property.to_owned(),
            age_ms: now.since(self.at).as_millis() as u64,
            user: text(host.map(|client| &client.user)),
            address: text(host.map(|client| &client.address)),
            client_id: text(host.filter(|_| is_cause).map(|client| &client.client_id)),
            resource: text(is_cause.then_some(&self.resource)),
        }
    }
}

/// A copy that keeps no request alive.
fn shortened(text: &str) -> Str {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
        .to_owned()
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rejects the client `name` at `second`, and returns the texts of the report.
    fn reject(all: &mut Rejections, second: u64, name: &'static str, blame: Blame) -> String {
        let at = Instant(0) + Duration::from_secs(second);
        let rejection = Rejection {
            at,
            blame,
            client: Some(Requester {
                user: "user".into(),
                client_id: name.into(),
                address: "host".into(),
            }),
            resource: name.into(),
            expires_at: at + REPORT_DURATION,
        };
        all.remember(Limit::Groups, rejection);
        let report = all.reports(at).next().expect("a report");
        [
            report.user,
            report.address,
            report.client_id,
            report.resource,
        ]
        .join("/")
    }

    #[test]
    fn the_report_names_the_client_with_the_most_blame_and_no_bystander() {
        let all = &mut Rejections::default();
        assert_eq!(reject(all, 0, "a", Blame::Bystander), "///");
        assert_eq!(reject(all, 1, "b", Blame::Host), "user/host//");
        assert_eq!(reject(all, 2, "c", Blame::Growth(9)), "user/host/c/c");
        assert_eq!(reject(all, 3, "d", Blame::Growth(8)), "user/host/c/c");
        assert_eq!(reject(all, 4, "e", Blame::NewIds), "user/host/e/e");
        assert_eq!(reject(all, 300, "a", Blame::Bystander), "user/host/e/e");
        assert_eq!(reject(all, 599, "a", Blame::Bystander), "user/host/e/e");
        assert_eq!(reject(all, 899, "a", Blame::Bystander), "///");
    }
}
