//! The pending requests of one handler, with their timeouts. Kafka calls this a purgatory.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::situation::Situation;
use trialog_base::time::Instant;
use trialog_wire::ids::RequestId;

/// The longest that a Produce or a topic creation waits for the log of a new partition. Kafka does not wait, so there a client that
/// writes to a new topic at once gets an error.
pub const NEW_LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// A timeout from a request. A negative one counts as zero.
pub fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Requests by id. Removing a request cancels its deadline.
#[derive(Clone, Debug)]
pub struct Delayed<T> {
    /// Boxed, because removing the oldest request moves the others of its tree node.
    requests: BTreeMap<RequestId, (Box<T>, Option<Instant>)>,
    /// Exactly the deadlines in `requests`.
    deadlines: BTreeSet<(Instant, RequestId)>,
}

impl<T> Default for Delayed<T> {
    fn default() -> Self {
        Delayed {
            requests: BTreeMap::new(),
            deadlines: BTreeSet::new(),
        }
    }
}

impl<T> Delayed<T> {
    pub fn insert(&mut self, id: RequestId, request: T, deadline: Option<Instant>) {
        let previous = self.requests.insert(id, (Box::new(request), deadline));
        assert!(previous.is_none(), "{id:?} is already pending");
        self.deadlines.extend(deadline.map(|at| (at, id)));
    }

    pub fn len(&self) -> usize {
        self.requests.len()
    }

    pub fn get(&self, id: RequestId) -> Option<&T> {
        self.requests.get(&id).map(|(request, _)| &**request)
    }

    pub fn get_mut(&mut self, id: RequestId) -> Option<&mut T> {
        self.requests
            .get_mut(&id)
            .map(|(request, _)| &mut **request)
    }

    /// Replaces the deadline of a request.
    pub fn set_deadline(&mut self, id: RequestId, deadline: Option<Instant>) {
        if let Some((_, current)) = self.requests.get_mut(&id) {
            if let Some(at) = std::mem::replace(current, deadline) {
                self.deadlines.remove(&(at, id));
            }
            self.deadlines.extend(deadline.map(|at| (at, id)));
        }
    }

    pub fn remove(&mut self, id: RequestId) -> Option<T> {
        self.remove_if(id, |_| true)
    }

    /// Lets `update` change a request, and removes the request if it returns true.
    pub fn remove_if(&mut self, id: RequestId, update: impl FnOnce(&mut T) -> bool) -> Option<T> {
        let Entry::Occupied(mut entry) = self.requests.entry(id) else {
            return None;
        };
        let (request, deadline) = update(&mut entry.get_mut().0).then(|| entry.remove())?;
        if let Some(at) = deadline {
            self.deadlines.remove(&(at, id));
        }
        Some(*request)
    }

    /// Removes all requests, oldest first.
    pub fn take_all(&mut self) -> impl Iterator<Item = T> + use<T> {
        std::mem::take(self)
            .requests
            .into_values()
            .map(|(request, _)| *request)
    }

    /// Removes the request with the earliest deadline, if that has passed.
    pub fn pop_expired(&mut self, now: Instant) -> Option<T> {
        let &(_, id) = self.deadlines.first().filter(|(at, _)| *at <= now)?;
        self.remove(id)
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Adds the requests to the node's digest.
    pub fn describe(&self, out: &mut Situation, describe: impl Fn(&T, &mut Situation)) {
        out.count(self.requests.len());
        for (id, (request, deadline)) in &self.requests {
            out.request(*id);
            if let Some(at) = deadline {
                out.moment(*at);
            }
            describe(request, out);
        }
    }
}
