//! A fault of a plan, and the request of the application at which it comes.
//!
//! An anchor names only what two runs have in common: never a client, a member or a connection.
//! Its time, its count and its record are each a lower bound, so it keeps its meaning when another
//! fault is removed. Its deadline keeps it valid for an application whose requests have changed.

use std::fmt;
use std::num::{NonZeroU64, NonZeroUsize};

use serde::{Deserialize, Deserializer, Serialize};
use trialog_sim_base::text::{Nanos, scalar};
use trialog_wire::ids::ConnId;

use super::{CallFault, Disruption, Kind, Target};
use crate::calls::{CallConn, CallSettings, validate_pattern};
use crate::history::{Action, CallNo, ClientNo, Id, Process};
use crate::report::seconds;

/// A fault of a plan. The seed draws the missing fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimedFault {
    /// Its kind.
    pub kind: Kind,
    /// Nanoseconds from the beginning of the faults until it is injected, or starts to wait for a request.
    pub at: Option<u64>,
    /// The target.
    pub node: Option<Target>,
    /// The other end of a link.
    pub peer: Option<Target>,
    /// In nanoseconds.
    pub duration: Option<u64>,
    /// The request that it waits for. `None`: the first one that suits its kind, if that needs any.
    pub on: Option<Anchor>,
}

/// The field `on` of a fault in a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "an object")]
pub struct Anchor {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) request: Option<Action>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dependency: Option<String>,
    /// A text in the call or the mark, or the regular expression of the mark.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pattern: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) instance: Option<NonZeroUsize>,
    /// Counts the requests that match the fields above, including those before the fault's time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) nth: Option<NonZeroU64>,
    /// The write has the id of the record at this position in the feed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) record: Option<NonZeroU64>,
    /// The write has this id. It is a payload.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "id")]
    pub(crate) id: Option<String>,
    /// The call has about this size. That still shows its kind if its text is prepared or encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<NonZeroU64>,
    /// In place of its time, the fault waits for the nearest earlier fault of a dependency in its
    /// plan, and then for a request of the same instance.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) follows: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) moment: Option<Moment>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) condition: Option<Condition>,
    /// From the fault's time on. The count, the record, the size and the condition apply only until then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deadline: Option<Nanos>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Moment {
    /// Before the broker gets the request.
    Request,
    /// After the response has been sent to the application, but before the reply to a call is.
    Response,
}

/// A state of the application that makes a fault harmful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// The sender is past its start, and is not only polling for work.
    AtWork,
    /// A crash would lose a record.
    CommittedWithoutResult,
    /// A crash would repeat a record that the sender has had the time to process.
    ReceivedWithoutCommit,
}

/// A request that a fault can wait for.
#[derive(Clone, Debug)]
pub struct Request {
    pub action: Action,
    pub recipient: Recipient,
    pub process: Option<Process>,
    /// Of a commit or a heartbeat.
    pub group: Option<String>,
    /// The batches of a write.
    pub batches: Vec<Batch>,
    /// False for a write with `acks=0`.
    pub gets_response: bool,
    /// In a test, a write to nothing but the rule's inputs. It is probably the test's own.
    pub is_test_input: bool,
}

#[derive(Clone, Debug)]
pub enum Recipient {
    Broker {
        conn: ConnId,
        correlation_id: i32,
        client: ClientNo,
    },
    Dependency(Call),
}

/// A call or a mark. A call that takes several reads comes again with each further pattern.
#[derive(Clone, Debug)]
pub struct Call {
    pub no: CallNo,
    /// A mark has neither a connection nor a dependency.
    pub conn: Option<CallConn>,
    pub dependency: Option<String>,
    /// The patterns that its earlier reads did not have.
    pub patterns: Vec<String>,
    pub is_start: bool,
    /// The size of its first read.
    pub bytes: u64,
}

#[derive(Clone, Debug)]
pub struct Batch {
    pub topic: String,
    /// The id of each record, and its position if the feed had that id.
    pub ids: Vec<(Id, Option<u64>)>,
}

impl Request {
    /// The connection and the correlation id of a request to a broker.
    pub fn key(&self) -> Option<(ConnId, i32)> {
        match self.recipient {
            Recipient::Broker {
                conn,
                correlation_id,
                ..
            } => Some((conn, correlation_id)),
            Recipient::Dependency(_) => None,
        }
    }

    pub fn client(&self) -> Option<ClientNo> {
        match self.recipient {
            Recipient::Broker { client, .. } => Some(client),
            Recipient::Dependency(_) => None,
        }
    }

    pub fn call(&self) -> Option<&Call> {
        match &self.recipient {
            Recipient::Broker { .. } => None,
            Recipient::Dependency(call) => Some(call),
        }
    }

    pub fn is_call_on(&self, conn: CallConn) -> bool {
        self.call().is_some_and(|call| call.conn == Some(conn))
    }
}

impl Anchor {
    /// The same with the kind of request that the fields of a call imply.
    pub(crate) fn with_implied_request(mut self, kind: Kind) -> Anchor {
        let has_call = self.dependency.is_some() || self.pattern.is_some() || self.bytes.is_some();
        if has_call || matches!(kind, Kind::Dependency(_)) {
            self.request.get_or_insert(Action::Call);
        }
        self
    }

    pub(crate) fn is_external(&self) -> bool {
        self.request.is_some_and(Action::is_external)
    }

    /// Whether the request has the kind, the names, the pattern and the instance of the anchor.
    pub(super) fn matches(&self, kind: Kind, request: &Request) -> bool {
        let is_of_kind = match self.request {
            Some(action) => action == request.action,
            None => kind.waits_for(request.action),
        };
        let instance = request.process.map(|process| process.instance);
        is_of_kind
            && request.call().is_none_or(|call| self.matches_call(call))
            && (self.group.is_none() || self.group == request.group)
            && (self.topic.is_none() || self.batches(request).next().is_some())
            && self.instance.is_none_or(|own| Some(own.get()) == instance)
    }

    /// Whether the call has its size. True if it names none.
    pub(super) fn has_size_of(&self, request: &Request) -> bool {
        let sizes = self.bytes.zip(request.call());
        sizes.is_none_or(|(bytes, call)| is_similar_size(bytes.get(), call.bytes))
    }

    /// Whether the request has its record. True if it names none.
    pub(super) fn is_carried_by(&self, request: &Request) -> bool {
        let mut ids = self.batches(request).flat_map(|batch| &batch.ids);
        match (&self.id, self.record) {
            (Some(text), _) => {
                let own = Id::of(text.as_bytes());
                ids.any(|(id, _)| *id == own)
            }
            (None, Some(record)) => ids.any(|(_, position)| *position == Some(record.get())),
            (None, None) => true,
        }
    }

    /// Rejects an anchor that no request could meet. The error begins with the field.
    pub(crate) fn validate(&self, kind: Kind) -> Result<(), String> {
        let actions = Action::ALL.into_iter().chain([Action::Call, Action::Mark]);
        let mut actions = Vec::from_iter(actions.filter(|action| kind.accepts(*action)));
        let describe = |actions: &[Action]| {
            Vec::from_iter(actions.iter().map(|action| action.describe())).join(" or ")
        };
        if let Some(action) = self.request {
            if !actions.contains(&action) {
                return Err(format!(
                    "request: {} can wait only for {}",
                    kind.name(),
                    describe(&actions)
                ));
            }
            actions = vec![action];
        } else {
            actions.retain(|action| kind.waits_for(*action));
        }
        for (field, is_set, having) in [
            (
                "group",
                self.group.is_some(),
                &[Action::Commit, Action::Heartbeat][..],
            ),
            ("topic", self.topic.is_some(), &[Action::Write]),
            ("record", self.record.is_some(), &[Action::Write]),
            ("id", self.id.is_some(), &[Action::Write]),
            ("dependency", self.dependency.is_some(), &[Action::Call]),
            (
                "pattern",
                self.pattern.is_some(),
                &[Action::Call, Action::Mark],
            ),
            ("bytes", self.bytes.is_some(), &[Action::Call]),
        ] {
            if is_set {
                actions.retain(|action| having.contains(action));
            }
            if actions.is_empty() {
                return Err(format!("{field}: applies only to {}", describe(having)));
            }
        }
        if self.record.is_some() && self.id.is_some() {
            return Err("id: name the record either by `record` or by `id`".to_owned());
        }
        if let Some(pattern) = &self.pattern {
            validate_pattern(pattern).map_err(|why| format!("pattern: {why}"))?;
        }
        let problem = match (kind, self.moment) {
            (_, Some(Moment::Response)) if self.request == Some(Action::Mark) => {
                "a mark has no response"
            }
            (Kind::LostResponse, Some(Moment::Response)) if !self.is_external() => {
                "lost-response cannot come after the response"
            }
            (Kind::Dependency(CallFault::LostReply), Some(Moment::Request)) => {
                "lost-reply always comes at the reply"
            }
            _ => return Ok(()),
        };
        Err(format!("moment: {problem}"))
    }

    fn matches_call(&self, call: &Call) -> bool {
        let has_pattern = match &self.pattern {
            Some(pattern) => {
                let mut found = call.patterns.iter();
                found.any(|found| found.eq_ignore_ascii_case(pattern))
            }
            None => call.is_start,
        };
        has_pattern && (self.dependency.is_none() || self.dependency == call.dependency)
    }

    fn batches<'a>(&'a self, request: &'a Request) -> impl Iterator<Item = &'a Batch> {
        let batches = request.batches.iter();
        batches.filter(|batch| self.topic.as_ref().is_none_or(|own| *own == batch.topic))
    }

    /// Such as "the 3rd commit of the group billing".
    fn describe_request(&self, kind: Kind) -> String {
        let only = Some(kind.actions()).filter(|actions| actions.len() == 1);
        let noun = match self.request.or(only.map(|actions| actions[0])) {
            Some(Action::Read) => "fetch",
            Some(Action::Write) => "write",
            Some(Action::Commit) => "commit",
            Some(Action::EndTransaction) => "end of a transaction",
            Some(Action::Heartbeat) => "heartbeat",
            Some(Action::Call) => "call",
            Some(Action::Mark) => "mark",
            None => "request",
        };
        let mut text = match self.nth {
            Some(nth) => format!("the {} {noun}", ordinal(nth.get())),
            None if self.record.is_some() || self.id.is_some() => format!("the {noun}"),
            None => format!("the next {noun}"),
        };
        text.extend(
            self.group
                .iter()
                .map(|name| format!(" of the group {name}")),
        );
        text.extend(self.topic.iter().map(|name| format!(" to {name}")));
        text.extend(self.dependency.iter().map(|name| format!(" to {name}")));
        text.extend(self.bytes.map(|bytes| format!(" of about {bytes} bytes")));
        text.extend(
            self.pattern
                .iter()
                .map(|text| format!(" that has `{text}`")),
        );
        if !matches!(kind, Kind::Instance(_)) {
            text.extend(self.instance.map(|number| format!(" by instance {number}")));
        }
        text.extend(
            self.id
                .iter()
                .map(|id| format!(" that carries the id {id}")),
        );
        let record = |position| format!(" that carries record {position} of the feed");
        text.extend(self.record.map(record));
        text
    }
}

impl Condition {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Condition::AtWork => "the instance is at work",
            Condition::CommittedWithoutResult => "a committed record has no result",
            Condition::ReceivedWithoutCommit => "a received record is not committed",
        }
    }
}

impl TimedFault {
    /// A fault whose details are all drawn.
    #[must_use]
    pub fn new(kind: Kind) -> TimedFault {
        TimedFault {
            kind,
            at: None,
            node: None,
            peer: None,
            duration: None,
            on: None,
        }
    }

    /// Rejects a fault that needs a dependency or a mark which the run does not have.
    pub(crate) fn validate_calls(&self, settings: &CallSettings) -> Result<(), String> {
        let (name, anchor) = (self.kind.name(), self.on.clone().unwrap_or_default());
        let needs_dependency =
            matches!(self.kind, Kind::Dependency(_)) || anchor.request == Some(Action::Call);
        match anchor.dependency {
            Some(named) if !settings.dependencies.contains(&named) => Err(format!(
                "{name} waits for a call to {named}, which the run does not have; see --dependency"
            )),
            None if needs_dependency && settings.dependencies.is_empty() => {
                Err(format!("{name} needs a dependency; see --dependency"))
            }
            None if anchor.request == Some(Action::Mark) && settings.marks.is_empty() => {
                Err(format!("{name} waits for a mark; see --mark"))
            }
            _ => Ok(()),
        }
    }

    fn describe_effect(&self, anchor: &Anchor) -> String {
        let instance = match anchor.instance {
            Some(number) => format!("instance {number}"),
            None if anchor.follows => "that instance".to_owned(),
            None => "an instance".to_owned(),
        };
        let mut text = match self.kind {
            Kind::LeaderIsolation => "isolate the leader".to_owned(),
            Kind::LeaderPowerCut => "cut the power of the leader".to_owned(),
            Kind::LeaderCrash => "kill the leader".to_owned(),
            Kind::CoordinatorCrash => "kill the coordinator".to_owned(),
            Kind::LostResponse => "lose the response".to_owned(),
            Kind::ForcedRebalance => "remove a member from its group".to_owned(),
            Kind::Instance(Disruption::Kill) => format!("kill {instance}"),
            Kind::Instance(Disruption::Pause) => format!("pause {instance}"),
            Kind::Instance(Disruption::Restart) => format!("restart {instance}"),
            Kind::Cluster(fault) => format!("inject {}", fault.name()),
            Kind::Dependency(CallFault::LostReply) => "lose the reply".to_owned(),
            Kind::Dependency(CallFault::HeldCall) => "hold".to_owned(),
            Kind::Dependency(CallFault::Outage) => "refuse connections".to_owned(),
        };
        text.extend(self.node.iter().map(|node| format!(" on node {node}")));
        text.extend(self.peer.iter().map(|peer| format!(" and node {peer}")));
        let duration = self.duration.filter(|time| *time > 0);
        text.extend(duration.map(|time| format!(" for {}", seconds(time))));
        text
    }
}

/// The fault in plain words.
impl fmt::Display for TimedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let anchor = self.on.clone().unwrap_or_default();
        if anchor.follows {
            f.write_str("then ")?;
        } else if let Some(at) = self.at.filter(|at| *at > 0) {
            write!(f, "after {}, ", seconds(at))?;
        }
        f.write_str(&self.describe_effect(&anchor))?;
        if self.on.is_none() && self.kind.actions().is_empty() {
            return Ok(());
        }
        let moment = match (self.kind, anchor.moment) {
            (Kind::LostResponse, _) if anchor.is_external() => " that follows",
            (Kind::LostResponse | Kind::Dependency(CallFault::LostReply), _) => " to",
            (Kind::Dependency(CallFault::HeldCall), Some(Moment::Response)) => " the reply to",
            (Kind::Dependency(CallFault::HeldCall), _) => "",
            (_, Some(Moment::Response)) if anchor.is_external() => " at the reply to",
            (_, Some(Moment::Response)) => " after the response to",
            (_, Some(Moment::Request) | None) => " at",
        };
        write!(f, "{moment} {}", anchor.describe_request(self.kind))?;
        match anchor.condition {
            Some(condition) => write!(f, ", once {}", condition.describe()),
            None => Ok(()),
        }
    }
}

/// Calls of one kind differ a little in size, as their ids do.
pub(super) fn is_similar_size(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= one / 10
}

fn ordinal(number: u64) -> String {
    let suffix = match (number % 100, number % 10) {
        (11..=13, _) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
        _ => "th",
    };
    format!("{number}{suffix}")
}

/// A number needs no quotes.
fn id<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    scalar(input).map(Some)
}
