//! Counts the requests, bytes and delays of each client, for `trialog top` and for the log lines
//! that name a busy or throttled client. No decision depends on these counters.
//!
//! Clients choose their ids, so the table has a fixed number of rows. A connection remembers its
//! row, and a request only adds to it. A new client gets the most specific row that is available:
//!
//! 1. its own, unless its user and address already have [`IDS_PER_SOURCE_MAX`] active ids;
//! 2. one that it shares with the other ids of its user and address;
//! 3. the one that all other clients share.
//!
//! Each time a shared row has counted [`SAMPLED_LOAD`], the sender of that request moves up by one
//! level, at the expense of a lightly loaded row. So a heavy client soon has its own row, and a
//! crowd of light ones changes the table rarely ("sample and hold", Estan and Varghese, 2002).

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::config::quotas::QuotaKind;
use trialog_base::event::{ClientEvent, ClientLoad, Event};
use trialog_base::io::Effects;
use trialog_base::time::Instant;
use trialog_extension::report::activity::{ClientCounters, ClientName, ClientRow};
use trialog_wire::Str;

use crate::api::context::Client;

const ROWS_MAX: usize = 2048;
const IDS_PER_SOURCE_MAX: usize = 64;
/// Longer user names and client ids are truncated.
const NAME_BYTES_MAX: usize = 255;
/// A row that has counted nothing for this long may be given to any other client.
const IDLE: Duration = Duration::from_secs(120);
/// The rows that are compared to find one to replace.
const REPLACEMENT_CANDIDATES: usize = 8;
/// Load is measured in bytes, and a request counts as this many besides its own.
const REQUEST_LOAD: u64 = 25_000;
const SAMPLED_LOAD: u64 = 128 * REQUEST_LOAD;
/// A throttled client sends little, and must still get a row soon.
const THROTTLE_LOAD: u64 = SAMPLED_LOAD / 4;
/// A client is busy if it causes this load within [`BUSY_WINDOW`].
const BUSY_LOAD: u64 = 10_000 * REQUEST_LOAD;
const BUSY_WINDOW: Duration = Duration::from_secs(10);
/// The time between two events of a kind about one row.
const BUSY_REPEAT: Duration = Duration::from_secs(300);
const THROTTLED_REPEAT: Duration = Duration::from_secs(60);
/// The index of the row that all other clients share.
const OTHERS: usize = 0;

/// The counters of this node's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Activity {
    /// At most [`ROWS_MAX`], beginning with [`OTHERS`].
    rows: Vec<Row>,
    /// The index of each row but [`OTHERS`].
    indexes: BTreeMap<ClientName, usize>,
    /// The row that was last considered for replacement.
    hand: usize,
    /// The serial number of the newest row.
    last_serial: u64,
}

/// The row of a connection. The default names no row, and makes the next request look one up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowHandle {
    index: usize,
    serial: u64,
}

/// The connection on which something is counted.
pub(super) struct Sender<'a> {
    pub client: &'a Client,
    /// Before its login, a client gets no row of its own, which would be under the wrong user.
    pub is_logged_in: bool,
    pub handle: &'a mut RowHandle,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Row {
    /// Its `throttled_us` includes the time until `throttled_until`.
    reported: ClientRow,
    active_at: Instant,
    /// When the last pause of its connections ends.
    throttled_until: Instant,
    /// Halves whenever the row is considered for replacement.
    recent_load: u64,
    /// In a shared row, the load since the last sample.
    unsampled_load: u64,
    window: Window,
    next_busy_event: Instant,
    next_throttled_event: Instant,
}

/// The current [`BUSY_WINDOW`] of a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Window {
    start: Instant,
    /// The row's counters at `start`.
    before: ClientCounters,
    load: u64,
}

impl Default for Activity {
    fn default() -> Activity {
        let mut others = Row::default();
        others.reported.serial = 1;
        Activity {
            rows: vec![others],
            indexes: BTreeMap::new(),
            hand: OTHERS,
            last_serial: 1,
        }
    }
}

impl Activity {
    /// The rows that have counted anything, as of `now`.
    pub fn rows(&self, now: Instant) -> impl Iterator<Item = ClientRow> {
        let rows = self.rows.iter().map(move |row| ClientRow {
            counters: row.counters_at(now),
            ..row.reported.clone()
        });
        rows.filter(|row| row.counters != ClientCounters::default())
    }

    /// All pauses have ended early.
    pub(super) fn end_throttles(&mut self, now: Instant) {
        for row in &mut self.rows {
            row.reported.counters = row.counters_at(now);
            row.throttled_until = row.throttled_until.min(now);
        }
    }

    /// Counts a completed request.
    pub(super) fn count_request(
        &mut self,
        now: Instant,
        mut sender: Sender,
        bytes_in: u64,
        bytes_out: u64,
        out: &mut Effects,
    ) {
        let load = REQUEST_LOAD + bytes_in + bytes_out;
        let row = self.charge(now, &mut sender, load);
        let counters = &mut row.reported.counters;
        if now > row.window.start + BUSY_WINDOW {
            row.window = Window {
                start: now,
                before: *counters,
                load: 0,
            };
        }
        counters.requests += 1;
        counters.bytes_in += bytes_in;
        counters.bytes_out += bytes_out;
        row.window.load += load;
        if row.window.load >= BUSY_LOAD && now >= row.next_busy_event {
            row.report_busy(now, sender.client, out);
        }
    }

    /// Counts a pause for `quota`, which begins now.
    pub(super) fn count_throttle(
        &mut self,
        now: Instant,
        mut sender: Sender,
        quota: QuotaKind,
        delay: Duration,
        out: &mut Effects,
    ) {
        let row = self.charge(now, &mut sender, THROTTLE_LOAD);
        let end = row.throttled_until.max(now + delay);
        row.reported.counters.throttled_us += micros(end.since(row.throttled_until.max(now)));
        row.throttled_until = end;
        if now >= row.next_throttled_event {
            row.next_throttled_event = now + THROTTLED_REPEAT;
            row.report(sender.client, ClientLoad::Throttled { quota, delay }, out);
        }
    }

    /// The sender's row, with `load` added.
    #[inline]
    fn charge(&mut self, now: Instant, sender: &mut Sender, load: u64) -> &mut Row {
        let mut index = sender.handle.index;
        let row = &self.rows[index].reported;
        if row.serial != sender.handle.serial || row.name.client_id.is_none() {
            index = self.assign(now, sender, load);
        }
        let row = &mut self.rows[index];
        row.active_at = now;
        row.recent_load = row.recent_load.saturating_add(load);
        row
    }

    /// The index of the row for a sender that has none of its own.
    fn assign(&mut self, now: Instant, sender: &mut Sender, load: u64) -> usize {
        let mut index = sender.handle.index;
        if self.rows[index].reported.serial != sender.handle.serial {
            index = self.find_or_add(now, sender.name());
        }
        let row = &mut self.rows[index];
        if row.reported.name.client_id.is_none() {
            row.unsampled_load += load;
            if row.unsampled_load >= SAMPLED_LOAD {
                row.unsampled_load = 0;
                index = self.promote(now, sender.name());
            }
        }
        let serial = self.rows[index].reported.serial;
        *sender.handle = RowHandle { index, serial };
        index
    }

    /// The most specific row for `name` that displaces no active client.
    fn find_or_add(&mut self, now: Instant, name: ClientName) -> usize {
        if let Some(index) = self.indexes.get(&name) {
            return *index;
        }
        let source = source_of(&name);
        let rows = self.indexes.range(&source..);
        let rows = rows.take_while(|(other, _)| other.has_source_of(&name));
        let mut ids = 0;
        for (_, &index) in rows.take(IDS_PER_SOURCE_MAX) {
            ids += 1;
            if self.rows[index].is_idle(now) {
                return self.put(now, index, name);
            }
        }
        let is_crowded = ids == IDS_PER_SOURCE_MAX;
        let shared = self.indexes.get(&source).copied();
        if is_crowded && let Some(index) = shared {
            return index;
        }
        let index = self.lightest(now);
        if self.rows.get(index).is_none_or(|row| row.is_idle(now)) {
            self.put(now, index, if is_crowded { source } else { name })
        } else {
            shared.unwrap_or(OTHERS)
        }
    }

    /// Gives a sampled client a more specific row.
    fn promote(&mut self, now: Instant, name: ClientName) -> usize {
        if let Some(index) = self.indexes.get(&name) {
            return *index;
        }
        let source = source_of(&name);
        let has_source = self.indexes.contains_key(&source);
        let index = self.lightest(now);
        self.put(now, index, if has_source { name } else { source })
    }

    /// The index after the last row if the table may grow. Otherwise the row to replace.
    fn lightest(&mut self, now: Instant) -> usize {
        if self.rows.len() < ROWS_MAX {
            return self.rows.len();
        }
        let mut lightest = (u64::MAX, ROWS_MAX);
        for _ in 0..REPLACEMENT_CANDIDATES {
            self.hand = self.hand % (ROWS_MAX - 1) + 1;
            let row = &mut self.rows[self.hand];
            if row.is_idle(now) {
                return self.hand;
            }
            lightest = lightest.min((row.recent_load, self.hand));
            row.recent_load /= 2;
        }
        lightest.1
    }

    /// Starts a row at `index`, and returns that index.
    fn put(&mut self, now: Instant, index: usize, name: ClientName) -> usize {
        assert_ne!(index, OTHERS, "the row of all other clients stays");
        self.last_serial += 1;
        let mut row = Row::default();
        row.reported.serial = self.last_serial;
        row.reported.name = name.clone();
        row.active_at = now;
        row.window.start = now;
        if let Some(replaced) = self.rows.get_mut(index) {
            self.indexes.remove(&replaced.reported.name);
            *replaced = row;
        } else {
            self.rows.push(row);
        }
        self.indexes.insert(name, index);
        index
    }
}

impl Sender<'_> {
    fn name(&self) -> ClientName {
        ClientName {
            user: Some(truncated(&self.client.principal.0)),
            host: Some(self.client.address.clone()),
            client_id: self.is_logged_in.then(|| truncated(&self.client.id)),
        }
    }
}

impl Row {
    fn is_idle(&self, now: Instant) -> bool {
        now.since(self.active_at.max(self.throttled_until)) >= IDLE
    }

    fn counters_at(&self, now: Instant) -> ClientCounters {
        let mut counters = self.reported.counters;
        let pending_us = micros(self.throttled_until.since(now));
        counters.throttled_us = counters.throttled_us.saturating_sub(pending_us);
        counters
    }

    #[cold]
    fn report_busy(&mut self, now: Instant, client: &Client, out: &mut Effects) {
        self.next_busy_event = now + BUSY_REPEAT;
        let counted = self.reported.counters.since(self.window.before);
        let load = ClientLoad::Busy {
            requests: counted.requests,
            bytes_in: counted.bytes_in,
            bytes_out: counted.bytes_out,
            duration: now.since(self.window.start),
        };
        // The latest of all other clients may have no part in their load.
        if self.reported.name.user.is_some() {
            self.report(client, load, out);
        }
    }

    fn report(&self, client: &Client, load: ClientLoad, out: &mut Effects) {
        out.event(Event::Client(Box::new(ClientEvent {
            client: client.requester(),
            has_many_ids: self.reported.name.client_id.is_none(),
            load,
        })));
    }
}

/// The name of the row that the ids of a user and address share. It sorts before theirs.
fn source_of(name: &ClientName) -> ClientName {
    ClientName {
        client_id: None,
        ..name.clone()
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn truncated(name: &Str) -> Str {
    if name.as_bytes().len() <= NAME_BYTES_MAX {
        return name.clone();
    }
    let end = name.floor_char_boundary(NAME_BYTES_MAX);
    name[..end].to_owned().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::context::Principal;

    #[derive(Default)]
    struct Node {
        activity: Activity,
        now: Instant,
        out: Effects,
    }

    impl Node {
        /// Counts `requests` on a new connection.
        fn serve(&mut self, host: &str, id: &str, requests: usize) {
            let client = Client {
                principal: Principal::ANONYMOUS,
                id: id.to_owned().into(),
                address: host.to_owned().into(),
            };
            let mut handle = RowHandle::default();
            for _ in 0..requests {
                let sender = Sender {
                    client: &client,
                    is_logged_in: true,
                    handle: &mut handle,
                };
                self.activity
                    .count_request(self.now, sender, 10, 20, &mut self.out);
            }
        }

        fn requests(&self, host: &str, id: Option<&str>) -> u64 {
            let mut rows = self.activity.rows(self.now);
            let row = rows.find(|row| {
                row.name.host.as_deref() == Some(host) && row.name.client_id.as_deref() == id
            });
            row.map_or(0, |row| row.counters.requests)
        }

        fn busy(&mut self) -> Vec<(String, bool)> {
            let events = self.out.events.drain(..).map(|event| match event {
                Event::Client(event) => (event.client.address.to_string(), event.has_many_ids),
                other => panic!("{other:?}"),
            });
            events.collect()
        }
    }

    #[test]
    fn a_crowd_neither_grows_the_table_nor_hides_a_flood() {
        let mut node = Node::default();
        for number in 0..20_000 {
            node.serve(&format!("host-{number}"), "light", 1);
        }
        for _ in 0..12_000 {
            node.serve("flooder", "reconnects", 1);
        }
        assert!(node.requests("flooder", Some("reconnects")) > 11_500);
        assert_eq!(node.busy(), [("flooder".to_owned(), false)]);
        assert_eq!(node.activity.rows.len(), ROWS_MAX);
        assert_eq!(node.activity.indexes.len(), ROWS_MAX - 1);

        node.now = node.now + IDLE;
        node.serve("new", "light", 1);
        assert_eq!(node.requests("new", Some("light")), 1);
    }

    #[test]
    fn a_client_that_changes_its_id_is_named_by_its_user_and_address() {
        let mut node = Node::default();
        node.serve("other", "steady", 3);
        for number in 0..12_000 {
            node.serve("leak", &format!("producer-{number:300}"), 1);
            node.serve("leak", &format!("producer-{number}"), 1);
        }
        assert!(node.requests("leak", None) > 11_500);
        assert!(node.busy().contains(&("leak".to_owned(), true)));
        assert!(node.activity.rows.len() < 200);
        assert_eq!(node.requests("other", Some("steady")), 3);
        let total: u64 = node
            .activity
            .rows(node.now)
            .map(|row| row.counters.requests)
            .sum();
        assert_eq!(total, 24_003);
    }

    #[test]
    fn throttled_time_passes_with_the_clock() {
        let (mut activity, mut out) = (Activity::default(), Effects::default());
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let client = Client {
            principal: Principal::ANONYMOUS,
            id: "id".into(),
            address: "host".into(),
        };
        // Two connections, whose pauses overlap.
        for start in [0, 5] {
            let sender = Sender {
                client: &client,
                is_logged_in: true,
                handle: &mut RowHandle::default(),
            };
            let delay = Duration::from_secs(30);
            activity.count_throttle(at(start), sender, QuotaKind::Produce, delay, &mut out);
        }
        assert_eq!(out.events.len(), 1);
        let throttled_s = |activity: &Activity, seconds| {
            let row = activity.rows(at(seconds)).next().expect("a row");
            row.counters.throttled_us / 1_000_000
        };
        assert_eq!([10, 99].map(|now| throttled_s(&activity, now)), [10, 35]);
        activity.end_throttles(at(20));
        assert_eq!(throttled_s(&activity, 99), 20);
    }

    #[test]
    fn only_a_high_rate_is_reported_and_rarely() {
        let mut node = Node::default();
        let mut events = |requests_per_second| {
            for _ in 0..400 {
                node.serve("host", "id", requests_per_second);
                node.now = node.now + Duration::from_secs(1);
            }
            node.busy().len()
        };
        assert_eq!(events(800), 0);
        assert_eq!(events(1200), 2);
    }
}
