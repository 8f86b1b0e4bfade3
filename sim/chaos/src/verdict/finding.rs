//! Collects the affected records into one finding for each cause and client, and names the faults that preceded them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_wire::ids::NodeId;

use super::cause::Diagnosis;
use super::habits::Habits;
use super::path::{self, Step};
use super::{Cause, Culprit, Evidence, advice};
use crate::faults::Injected;
use crate::history::{ClientNo, Entry, Located, Log, SendNo};
use crate::library::{NEUTRAL, Software};
use crate::report::counted;
use crate::rule::{Rule, Sink};

/// The text of a finding lists this many partitions, ranges of each, and faults. Its JSON has all.
const LISTED_MAX: usize = 3;
/// A finding keeps this many ids, and its text lists this many.
const IDS_MAX: usize = 1000;
const IDS_LISTED_MAX: usize = 10;
/// Clients notice the end of a fault within this time.
pub const AFTERMATH: u64 = SECOND;

/// One problem of one client. These are its fields in JSON.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The kind of damage.
    pub kind: &'static str,
    /// The setting or habit behind it.
    pub cause: Cause,
    /// The user accepts this kind, or it is no damage in itself, so it does not fail the run.
    pub allowed: bool,
    /// The client id, with its instance if there are several.
    pub client: Option<String>,
    /// The group that last had the records of a rule, unless several can have caused it.
    pub group: Option<String>,
    /// One sentence.
    pub message: String,
    /// The number of affected records.
    pub count: u64,
    /// The affected records, by partition.
    pub records: BTreeMap<String, Records>,
    /// The time of the first of them.
    pub at_ms: u64,
    /// The faults that most likely exposed it.
    pub faults: Vec<Injected>,
    /// Why it happens.
    pub explanation: &'static str,
    /// The change that removes it.
    pub advice: String,
    /// Where the cause lies. It has several entries if the evidence does not decide.
    pub culprits: Vec<Culprit>,
    /// The client's library, with its version if the client has sent it.
    pub library: Option<String>,
    /// The requests that show the cause, for one of the records.
    pub evidence: Option<String>,
    /// A bug of that library that looks the same on the wire.
    pub known_bug: Option<&'static str>,
    /// The ids of up to 1000 records, if the run keeps payloads.
    pub ids: Vec<String>,
    /// What happened to the first of the records, if the check follows records.
    pub path: Vec<Step>,
    #[serde(skip)]
    pub(crate) is_of_rule: bool,
    #[serde(skip)]
    pub(crate) is_library_guessed: bool,
    #[serde(skip)]
    pub(crate) focus: Option<Focus>,
}

/// The first affected record, on which the report opens.
#[derive(Clone, Debug)]
pub struct Focus {
    /// An expected id has none.
    pub partition: Option<String>,
    pub at: u64,
    pub fault: Option<Injected>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Records {
    /// The first and last offset of each range.
    offsets: Vec<[i64; 2]>,
    /// The number of records that never got an offset.
    unwritten: u64,
}

/// When a record was affected, and so which fault to name.
#[derive(Clone, Copy, Debug)]
pub enum Occasion {
    /// By an exchange with this node, at this time.
    Exchange(u64, NodeId),
    /// By an earlier fault.
    After(u64),
    /// The record was delivered at this time, and a fault then interrupted its processing.
    Interrupted(u64),
    /// The same, if the history shows the fault: it has this index.
    InterruptedBy(u64, usize),
    /// It takes no fault.
    Habit(u64),
}

/// The place at which an input of the rule was lost or repeated.
#[derive(Clone, Copy)]
pub struct Suspect<'a> {
    pub client: Option<ClientNo>,
    pub group: Option<&'a str>,
    /// The record with the input's id that they had to process.
    pub record: Located<'a>,
    pub occasion: Occasion,
}

pub struct Findings<'a> {
    evidence: Evidence<'a>,
    habits: Habits<'a>,
    /// By cause, client and group.
    drafts: BTreeMap<(Cause, Option<&'a str>, Option<&'a str>), Draft<'a>>,
}

#[derive(Clone, Copy)]
struct Affected<'a> {
    /// Its partition, or the sink of an expected id.
    location: &'a str,
    offset: Option<i64>,
    id: Option<&'a str>,
    subject: Subject<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject<'a> {
    Stored,
    /// Different sends may have been acknowledged with the same offset.
    Send,
    ExpectedId,
    /// The partition and offset of an input. A later topic may have several inputs in one record.
    Input {
        origin: (&'a str, i64),
        group: Option<&'a str>,
    },
}

#[derive(Default)]
struct Draft<'a> {
    /// By partition: offsets, and the number of records without one.
    records: BTreeMap<&'a str, (BTreeSet<i64>, u64)>,
    inputs: BTreeSet<(&'a str, i64)>,
    count: u64,
    client: Option<ClientNo>,
    focus: Option<Focus>,
    /// That of the record in focus.
    evidence: Option<String>,
    path: Vec<Step>,
    ids: Vec<&'a str>,
    faults: BTreeSet<usize>,
}

impl<'a> Findings<'a> {
    pub(super) fn new(evidence: &Evidence<'a>) -> Findings<'a> {
        Findings {
            evidence: *evidence,
            habits: Habits::new(evidence.history, evidence.rule.map(Rule::inputs)),
            drafts: BTreeMap::new(),
        }
    }

    /// Adds a record of a log.
    pub(super) fn add(
        &mut self,
        diagnosis: impl Into<Diagnosis>,
        client: Option<ClientNo>,
        log: &'a Log,
        offset: Option<i64>,
        occasion: Occasion,
    ) {
        let diagnosis = diagnosis.into();
        let narrowed = offset.and_then(|offset| self.habits.narrow(diagnosis.cause, log, offset));
        let id_texts = &self.evidence.history.logs.id_texts;
        let id = offset.and_then(|offset| id_texts.get(&log.get(offset)?.digest));
        let stalled = offset.filter(|_| diagnosis.cause == Cause::StalledGroup);
        self.insert(
            narrowed.unwrap_or(diagnosis),
            client,
            Affected {
                location: &log.name,
                offset,
                id,
                subject: Subject::Stored,
            },
            occasion,
            || stalled.map_or_else(Vec::new, |offset| path::of_unconsumed(log, offset)),
        );
    }

    /// Adds an input of the rule. `path` is called only for a record that a finding may show.
    pub(super) fn add_input(
        &mut self,
        diagnosis: Diagnosis,
        suspect: Suspect<'a>,
        input: Located<'a>,
        path: impl FnOnce() -> Vec<Step>,
    ) {
        let Located { log, record, .. } = suspect.record;
        let narrowed = self.habits.narrow(diagnosis.cause, log, record.offset);
        let affected = Affected {
            location: &log.name,
            offset: Some(record.offset),
            id: self
                .evidence
                .history
                .logs
                .id_texts
                .get(&input.record.digest),
            subject: Subject::Input {
                origin: (&input.log.name, input.record.offset),
                group: suspect.group,
            },
        };
        let diagnosis = narrowed.unwrap_or(diagnosis);
        self.insert(diagnosis, suspect.client, affected, suspect.occasion, path);
    }

    /// Adds a record that a producer has sent. The log may have another one at `offset`.
    pub(super) fn add_send(
        &mut self,
        diagnosis: Diagnosis,
        send: SendNo,
        log: &'a Log,
        offset: Option<i64>,
        occasion: Occasion,
    ) {
        let history = self.evidence.history;
        let sends = &history.sends;
        let kind = diagnosis.cause.texts().kind;
        let client = sends.attempts[send.attempt].client;
        let id = self.evidence.history.logs.id_texts.get(sends.digest(send));
        self.insert(
            diagnosis,
            Some(client),
            Affected {
                location: &log.name,
                offset,
                id,
                subject: Subject::Send,
            },
            occasion,
            || path::of_send(history, send, kind, offset),
        );
    }

    /// Adds a line of the list of expected ids.
    pub(super) fn add_expected(
        &mut self,
        cause: Cause,
        client: Option<ClientNo>,
        sink: &'a Sink,
        entry: &'a Entry,
        occasion: Occasion,
        path: impl FnOnce() -> Vec<Step>,
    ) {
        let record = Affected {
            location: sink.describe(),
            offset: None,
            id: entry.text.as_deref(),
            subject: Subject::ExpectedId,
        };
        self.insert(cause.into(), client, record, occasion, path);
    }

    fn insert(
        &mut self,
        diagnosis: Diagnosis,
        client: Option<ClientNo>,
        record: Affected<'a>,
        occasion: Occasion,
        path: impl FnOnce() -> Vec<Step>,
    ) {
        let Evidence {
            history, faults, ..
        } = self.evidence;
        let name = client.map(|client| history.clients[client].name.as_str());
        let group = match record.subject {
            Subject::Input { group, .. } => group,
            Subject::Stored | Subject::Send | Subject::ExpectedId => None,
        };
        let draft = self
            .drafts
            .entry((diagnosis.cause, name, group))
            .or_default();
        let (offsets, unwritten) = draft.records.entry(record.location).or_default();
        let is_new_offset = record.offset.is_none_or(|offset| offsets.insert(offset));
        let is_new = match record.subject {
            Subject::Input { origin, .. } => draft.inputs.insert(origin),
            Subject::Send => true,
            Subject::Stored | Subject::ExpectedId => is_new_offset,
        };
        draft.count += u64::from(is_new);
        *unwritten += u64::from(record.offset.is_none());
        if is_new && draft.ids.len() < IDS_MAX {
            draft.ids.extend(record.id);
        }
        let (Occasion::Exchange(at, _)
        | Occasion::After(at)
        | Occasion::Interrupted(at)
        | Occasion::InterruptedBy(at, _)
        | Occasion::Habit(at)) = occasion;
        let process = client.and_then(|client| history.clients[client].process);
        let mut fault = occasion
            .fault(faults, process.map_or(1, |process| process.instance))
            .filter(|_| !Cause::REWINDS.contains(&diagnosis.cause));
        if draft.focus.as_ref().is_none_or(|focus| at < focus.at) {
            let partition = record.location.to_owned();
            draft.client = client;
            draft.path = path();
            // A fault at the record's own call is better evidence than a time. The end of a process
            // may still be what has lost the record.
            let at_calls = path::faults_at_calls(&draft.path, faults);
            let guessed =
                fault.filter(|index| at_calls.is_empty() || !faults[*index].is_of_dependency());
            fault = fault
                .filter(|index| at_calls.contains(index))
                .or(at_calls.first().copied())
                .or(fault);
            draft.faults.extend(at_calls.into_iter().chain(guessed));
            if let Some(client) = client.filter(|_| Cause::STALLS.contains(&diagnosis.cause)) {
                path::insert_failures(&mut draft.path, history, client);
            }
            path::insert_faults(
                &mut draft.path,
                faults,
                guessed.or(fault).map(|index| &faults[index]),
            );
            draft.evidence = diagnosis
                .evidence
                .map(|text| format!("{partition}: {text}"));
            draft.focus = Some(Focus {
                partition: (record.subject != Subject::ExpectedId).then_some(partition),
                at,
                fault: fault.map(|index| faults[index].clone()),
            });
        }
        draft.faults.extend(fault);
    }

    pub(super) fn finish(mut self) -> Vec<Finding> {
        // A finding about the damage of a rewind says all that the rewind's own would.
        for (cause, client, group) in Vec::from_iter(self.drafts.keys().copied()) {
            if cause != Cause::Rewind && Cause::REWINDS.contains(&cause) {
                self.drafts.remove(&(Cause::Rewind, client, None));
            }
            // The rule and the check of share groups both report a discarded record.
            if cause == Cause::DeliveryLimit && group.is_some() {
                self.drafts.remove(&(cause, client, None));
            }
        }
        let clients = &self.evidence.history.clients;
        let findings = self.drafts.into_iter().map(|(key, mut draft)| {
            let (cause, client, group) = key;
            // This puts numbers in their order.
            draft.ids.sort_by_key(|id| (id.len(), *id));
            let count = draft.count;
            let problem = cause
                .texts()
                .problem
                .replace("{}", &counted(count, "record"));
            let records = draft
                .records
                .into_iter()
                .map(|(name, (offsets, unwritten))| {
                    (
                        name.to_owned(),
                        Records {
                            offsets: ranges(offsets),
                            unwritten,
                        },
                    )
                });
            let at = draft.focus.as_ref().map_or(0, |focus| focus.at);
            let software = draft.client.map_or_else(
                || clients.common_software(),
                |client| clients.software(client),
            );
            let terms = software.map_or(&NEUTRAL, |software| &software.library.terms);
            let subject = match (client, group) {
                (Some(client), Some(group)) => format!("{client} in the group {group}"),
                (Some(client), None) => client.to_owned(),
                (None, Some(group)) => format!("the group {group}"),
                (None, None) => "the application".to_owned(),
            };
            let mut finding = Finding {
                group: group.map(str::to_owned),
                path: draft.path,
                is_of_rule: !draft.inputs.is_empty(),
                advice: terms.fill(&advice::remaining(
                    self.evidence.history,
                    cause,
                    draft.client,
                )),
                evidence: draft.evidence,
                focus: draft.focus,
                ids: draft.ids.into_iter().map(str::to_owned).collect(),
                client: client.map(str::to_owned),
                count,
                records: records.collect(),
                faults: draft
                    .faults
                    .into_iter()
                    .map(|index| self.evidence.faults[index].clone())
                    .collect(),
                ..Finding::new(cause, format!("{subject} {problem}"), at)
            };
            if let Some(software) = software {
                finding.adapt_to(software);
            }
            finding
        });
        findings.collect()
    }
}

impl Occasion {
    fn fault(self, faults: &[Injected], instance: usize) -> Option<usize> {
        // The distance of a fault from a time, if it is not long over by then.
        let ahead = |fault: &Injected, at: u64| {
            (fault.end() + AFTERMATH >= at).then(|| fault.at_ns.saturating_sub(at))
        };
        let latest = |at: u64| faults.iter().rposition(|fault| fault.at_ns <= at);
        match self {
            Occasion::Exchange(at, node) => faults
                .iter()
                .rposition(|fault| {
                    fault.node == Some(node.0)
                        && ahead(fault, at).is_some_and(|gap| gap < AFTERMATH)
                })
                .or(latest(at)),
            Occasion::After(at) => {
                let is_recent =
                    |fault: &Injected| fault.at_ns <= at && at < fault.end() + 10 * SECOND;
                faults
                    .iter()
                    .rposition(|fault| fault.instance.is_some() && is_recent(fault))
                    .or(latest(at))
            }
            Occasion::Interrupted(at) => {
                let within =
                    |fault: &Injected| ahead(fault, at).is_some_and(|gap| gap < 10 * SECOND);
                let of_instance =
                    |fault: &Injected| fault.instance == Some(instance) && within(fault);
                let later = faults
                    .iter()
                    .position(|fault| of_instance(fault) && fault.at_ns >= at);
                later
                    .or(faults.iter().position(of_instance))
                    .or(faults.iter().position(within))
            }
            Occasion::InterruptedBy(_, index) => Some(index),
            Occasion::Habit(_) => None,
        }
    }
}

impl Finding {
    /// A finding without records.
    pub(crate) fn new(cause: Cause, message: String, at: u64) -> Finding {
        let texts = cause.texts();
        Finding {
            kind: texts.kind,
            cause,
            allowed: cause == Cause::Rewind,
            client: None,
            group: None,
            path: Vec::new(),
            is_of_rule: false,
            message,
            count: 0,
            records: BTreeMap::new(),
            at_ms: at / MILLISECOND,
            faults: Vec::new(),
            explanation: texts.why,
            advice: NEUTRAL.fill(texts.advice),
            culprits: texts.culprits.to_vec(),
            library: None,
            evidence: None,
            known_bug: None,
            ids: Vec::new(),
            is_library_guessed: false,
            focus: None,
        }
    }

    fn adapt_to(&mut self, software: Software<'_>) {
        self.library = Some(software.to_string());
        self.is_library_guessed = software.is_guess;
        self.known_bug = software.known_bug(self.cause);
        if self.known_bug.is_some() {
            self.culprits
                .sort_by_key(|culprit| *culprit != Culprit::Library);
        }
        let needs_idempotence = matches!(
            self.cause,
            Cause::RetryWithoutIdempotence | Cause::OvertakenRetry
        );
        if needs_idempotence && !software.library.has_idempotence {
            self.culprits.retain(|culprit| *culprit != Culprit::Setting);
            self.culprits.insert(0, Culprit::Library);
        }
    }

    fn describe_culprits(&self) -> String {
        let names = Vec::from_iter(self.culprits.iter().map(|culprit| culprit.describe()));
        match &names[..] {
            [only] => (*only).to_owned(),
            [first, others @ ..] if self.known_bug.is_some() => format!(
                "probably {first}, but the evidence does not rule out {}",
                others.join(" or ")
            ),
            _ => format!("{}; the evidence does not decide", names.join(" or ")),
        }
    }

    fn describe_library(&self) -> Option<String> {
        match &self.library {
            Some(name) if self.is_library_guessed => Some(format!(
                "{name}, guessed from its requests; --library names another"
            )),
            None if self.advice != self.cause.texts().advice => Some(
                "not recognized, so the advice names no setting; --library names one".to_owned(),
            ),
            name => name.clone(),
        }
    }

    fn describe_ids(&self) -> Option<String> {
        let listed = self.ids.chunks(IDS_LISTED_MAX).next()?;
        Some(match self.count.saturating_sub(listed.len() as u64) {
            0 => listed.join(", "),
            more => format!("{}, and {more} more", listed.join(", ")),
        })
    }

    /// The lines below its message, each with a label. A guess says that it is one.
    pub(crate) fn details(&self) -> Vec<(&'static str, String)> {
        let guesses = self.guesses().into_iter().map(|(label, text)| match label {
            "fault" | "culprit" | "cause" => (label, format!("(guessed) {text}")),
            _ => (label, text),
        });
        self.observations().into_iter().chain(guesses).collect()
    }

    /// The lines with what the run has seen, each with a label.
    #[must_use]
    pub fn observations(&self) -> Vec<(&'static str, String)> {
        let records = self.records.iter().map(|(partition, records)| {
            let ranges = records.offsets.iter().map(|[first, last]| {
                if first == last {
                    first.to_string()
                } else {
                    format!("{first} to {last}")
                }
            });
            match records.unwritten {
                0 => format!("{partition} at {}", abridged(ranges).join(", ")),
                count => format!("{count} for {partition}"),
            }
        });
        let mut details =
            Vec::from_iter(abridged(records).into_iter().map(|line| ("records", line)));
        details.extend(self.describe_ids().map(|ids| ("ids", ids)));
        details.extend(self.path.iter().map(|step| ("path", step.describe())));
        details.extend(self.evidence.clone().map(|text| ("evidence", text)));
        details
    }

    /// The lines with what the run concludes from that. It does not see the application's code.
    #[must_use]
    pub fn guesses(&self) -> Vec<(&'static str, String)> {
        let faults = abridged(self.faults.iter().map(Injected::to_string));
        let faults = faults.into_iter().map(|line| ("fault", line));
        let diagnosis = [
            ("library", self.describe_library()),
            ("culprit", Some(self.describe_culprits())),
            ("cause", Some(self.explanation.to_owned())),
            ("known", self.known_bug.map(str::to_owned)),
            ("change", Some(self.advice.clone())),
        ];
        let diagnosis = diagnosis
            .into_iter()
            .filter_map(|(label, text)| Some((label, text?)));
        faults.chain(diagnosis).collect()
    }
}

fn abridged(items: impl ExactSizeIterator<Item = String>) -> Vec<String> {
    let rest = items.len().saturating_sub(LISTED_MAX);
    items
        .take(LISTED_MAX)
        .chain((rest > 0).then(|| format!("and {rest} more")))
        .collect()
}

fn ranges(offsets: BTreeSet<i64>) -> Vec<[i64; 2]> {
    Vec::from_iter(offsets)
        .chunk_by(|a, b| a + 1 == *b)
        .map(|run| [run[0], run[run.len() - 1]])
        .collect()
}
