//! The path of one record, in words: where it was stored, who received it, and where it ended.

use serde::Serialize;
use trialog_sim_base::clock::{MILLISECOND, SECOND};

use super::Workers;
use super::finding::AFTERMATH;
use crate::faults::Injected;
use crate::history::{
    Attempt, ClientNo, Delivery, Failure, History, Located, Log, Outcome, SendNo, ShareState,
};
use crate::report::{counted, seconds};

/// A path has the failures of a stalled client from this long before its first step on.
const FAILURE_AGE_MAX: u64 = 10 * SECOND;

/// One event on a record's path. These are its fields in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// `stored`, `received`, `committed`, `sent`, `acknowledged`, `failed`, `error`, `call`, `mark`,
    /// `fault` or `end`.
    pub kind: &'static str,
    /// The end has no time.
    pub at_ms: Option<u64>,
    /// The event, in words.
    pub text: String,
    /// When a fault met this call, if the record's id shows that the call is the record's.
    #[serde(skip)]
    pub(super) fault_at: Option<u64>,
}

/// The deliveries of one record to the groups that work on its topic.
#[derive(Default)]
pub struct Trail {
    /// The receiver and time of its first and last delivery.
    pub deliveries: Option<[(ClientNo, u64); 2]>,
    pub count: u64,
    pub share_state: Option<ShareState>,
}

impl Step {
    pub(super) fn new(kind: &'static str, at: u64, text: String) -> Step {
        Step {
            kind,
            at_ms: Some(at / MILLISECOND),
            text,
            fault_at: None,
        }
    }

    pub(super) fn end(text: String) -> Step {
        Step {
            kind: "end",
            at_ms: None,
            text,
            fault_at: None,
        }
    }

    pub(super) fn describe(&self) -> String {
        match self.at_ms {
            Some(at) => format!("{}: {}", seconds(at * MILLISECOND), self.text),
            None => self.text.clone(),
        }
    }
}

/// The indexes of the faults that have met the record's own calls.
pub fn faults_at_calls(path: &[Step], faults: &[Injected]) -> Vec<usize> {
    let is_at_call = |fault: &Injected| path.iter().any(|step| step.fault_at == Some(fault.at_ns));
    Vec::from_iter((0..faults.len()).filter(|index| is_at_call(&faults[*index])))
}

/// Adds the `blamed` fault to a path, and every other that was active during its steps.
pub fn insert_faults(path: &mut Vec<Step>, faults: &[Injected], blamed: Option<&Injected>) {
    let times = path
        .iter()
        .filter_map(|step| Some(step.at_ms? * MILLISECOND));
    let times = times.chain(blamed.map(|fault| fault.at_ns));
    let (Some(first), Some(last)) = (times.clone().min(), times.max()) else {
        return;
    };
    // The time of a step is rounded down.
    let is_active =
        |fault: &&Injected| fault.at_ns < last + MILLISECOND && first <= fault.end() + AFTERMATH;
    for fault in faults.iter().filter(is_active) {
        insert(
            path,
            Step::new("fault", fault.at_ns, fault.description.clone()),
        );
    }
}

/// Adds the last failures of a client that has stopped making progress.
pub fn insert_failures(path: &mut Vec<Step>, history: &History, client: ClientNo) {
    let name = &history.clients[client].name;
    let failures = Vec::from_iter(history.clients.last_failures(client));
    let start = path.first().and_then(|step| step.at_ms).unwrap_or(0) * MILLISECOND;
    let latest = failures.iter().map(|failure| failure.at).max();
    for Failure {
        at,
        node,
        api,
        code,
    } in failures
    {
        // The client has recovered from a much earlier one, as at its start.
        if at + FAILURE_AGE_MAX < start && Some(at) != latest {
            continue;
        }
        let text = match code {
            Some(code) => format!("the last error of {name} for {api:?}: {code}, from node {node}"),
            None => format!("node {node} closed a connection of {name} during {api:?}"),
        };
        insert(path, Step::new("error", at, text));
    }
}

/// Adds a step before the first that came after it. A path without an end stays empty.
fn insert(path: &mut Vec<Step>, step: Step) {
    let is_later = |other: &Step| other.at_ms.is_none_or(|at| Some(at) > step.at_ms);
    if let Some(index) = path.iter().position(is_later) {
        path.insert(index, step);
    }
}

/// A record that a group with members has left unconsumed.
pub fn of_unconsumed(log: &Log, offset: i64) -> Vec<Step> {
    let text = format!("stored in {} at offset {offset}", log.name);
    let stored = log
        .get(offset)
        .map(|record| Step::new("stored", record.at, text));
    let end = Step::end("the group has not consumed it".to_owned());
    stored.into_iter().chain([end]).collect()
}

/// A record is stored, received and committed. `groups` are those that work on its topic.
pub fn of_stored(
    history: &History,
    located: Located<'_>,
    groups: &[&str],
    trail: &Trail,
) -> Vec<Step> {
    let Located {
        partition,
        log,
        record,
    } = located;
    // The history copies a log only now and then, so a consumer may have the record sooner.
    let first_delivery = trail.deliveries.map_or(u64::MAX, |[(_, at), _]| at);
    let mut steps = vec![Step::new(
        "stored",
        record.at.min(first_delivery),
        format!("stored in {} at offset {}", log.name, record.offset),
    )];
    let Some([(first, first_at), (client, at)]) = trail.deliveries else {
        return steps;
    };
    if history.clients[first].process != history.clients[client].process {
        let name = &history.clients[first].name;
        let text = format!("first received by {name}, in another process");
        steps.push(Step::new("received", first_at, text));
    }
    let name = &history.clients[client].name;
    let reader = match groups {
        [] => name.clone(),
        [group] => format!("{name} in the group {group}"),
        _ => format!("one or more of the groups {}", groups.join(" and ")),
    };
    let repeats = match trail.count {
        0 | 1 => String::new(),
        count => format!(", in the last of {}", counted(count, "fetch response")),
    };
    steps.push(Step::new(
        "received",
        at,
        format!("received by {reader}{repeats}"),
    ));
    steps.extend(super::calls::steps(history, located, trail));
    let reads = history.reads.partitions.get(&partition).into_iter();
    let mut commits = reads.flat_map(|reads| reads.commits_of(client));
    if let [group] = groups
        && let Some(commit) =
            commits.find(|commit| commit.offset > record.offset && commit.at >= at)
    {
        let text = format!("the group {group} committed offset {}", commit.offset);
        steps.push(Step::new("committed", commit.at, text));
    }
    steps
}

/// A batch is sent, and has its outcome.
pub fn of_attempt(history: &History, attempt: &Attempt) -> Vec<Step> {
    let log = history.logs.get(attempt.partition);
    let text = format!(
        "sent by {} to {} on node {}, {}",
        history.clients[attempt.client].name,
        log.map_or("a deleted topic", |log| &log.name),
        attempt.node,
        match attempt.acks {
            _ if attempt.is_transactional => "in a transaction".to_owned(),
            -1 => "with acks=all".to_owned(),
            acks => format!("with acks={acks}"),
        }
    );
    let outcome = match attempt.outcome {
        Outcome::Pending => None,
        Outcome::Acknowledged(_) => Some(("acknowledged", "acknowledged".to_owned())),
        Outcome::Rejected(code) => Some(("failed", format!("rejected with {code}"))),
        Outcome::Disconnected => Some(("failed", "its connection closed".to_owned())),
    };
    let outcome = outcome.map(|(kind, text)| Step::new(kind, attempt.ended_at, text));
    let sent = Step::new("sent", attempt.sent_at, text);
    [sent].into_iter().chain(outcome).collect()
}

/// A send, its last retry, and the damage of this kind that followed.
pub fn of_send(history: &History, send: SendNo, kind: &str, offset: Option<i64>) -> Vec<Step> {
    let sends = &history.sends;
    let mut steps = of_attempt(history, &sends.attempts[send.attempt]);
    let retry = sends.retries.iter().rfind(|(_, first)| **first == send);
    if let Some((retry, _)) = retry {
        steps.extend(of_attempt(history, &sends.attempts[retry.attempt]));
    }
    steps.push(Step::end(match (kind, offset) {
        ("duplicated", Some(offset)) => format!("the log has it again at offset {offset}"),
        ("reordered", Some(offset)) => {
            format!("the log has it at offset {offset}, behind later records")
        }
        (_, Some(offset)) => format!("the log does not have it at its offset {offset}"),
        (_, None) => "the log does not have it".to_owned(),
    }));
    steps
}

impl Trail {
    /// `observed_until` excludes a client without a group that reads the topic back at the end.
    pub fn of(
        history: &History,
        workers: &Workers<'_>,
        groups: &[&str],
        located: Located<'_>,
        observed_until: u64,
    ) -> Trail {
        let Located { partition, .. } = located;
        let offset = located.record.offset;
        let shares = history.shares.partitions.get(&partition).into_iter();
        let mut shares = shares
            .flatten()
            .filter(|(name, _)| groups.contains(&name.as_str()));
        if let Some(record) = shares.find_map(|(_, records)| records.get(&offset)) {
            return Trail {
                deliveries: Some(
                    [record.first_delivered_at, record.at].map(|at| (record.client, at)),
                ),
                count: record.deliveries,
                share_state: Some(record.state),
            };
        }
        let readers = workers.readers(partition, groups);
        let is_of_worker = |delivery: &&Delivery| match &readers {
            Some(readers) => readers.contains(&delivery.client),
            None => delivery.at <= observed_until,
        };
        let reads = history.reads.partitions.get(&partition).into_iter();
        let deliveries = reads.flat_map(|reads| reads.deliveries_of(offset));
        let deliveries = Vec::from_iter(
            deliveries
                .filter(is_of_worker)
                .map(|delivery| (delivery.client, delivery.at)),
        );
        Trail {
            deliveries: deliveries
                .first()
                .zip(deliveries.last())
                .map(|(first, last)| [*first, *last]),
            count: deliveries.len() as u64,
            share_state: None,
        }
    }
}
