//! Collects the affected records into one finding for each cause and client, and names the faults that preceded them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trialog_core::ids::NodeId;
use trialog_sim_base::clock::{MILLISECOND, SECOND};

use super::{Cause, Evidence};
use crate::faults::Injected;
use crate::history::{ClientNo, Log};
use crate::report::counted;

/// The text of a finding lists this many partitions, ranges of each, and faults. Its JSON has all.
const LISTED_MAX: usize = 3;
/// Clients notice the end of a fault within this time.
const AFTERMATH: u64 = SECOND;

/// One problem of one client. These are its fields in JSON.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The kind of damage.
    pub kind: &'static str,
    /// The setting or habit behind it.
    pub cause: Cause,
    /// The user accepts this kind, so it does not fail the run.
    pub allowed: bool,
    /// The client id, with its instance if there are several.
    pub client: Option<String>,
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
    pub advice: &'static str,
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
    /// It takes no fault.
    Habit(u64),
}

pub struct Findings<'a> {
    evidence: Evidence<'a>,
    drafts: BTreeMap<(Cause, Option<&'a str>), Draft<'a>>,
}

#[derive(Default)]
struct Draft<'a> {
    /// By partition: offsets, and the number of records without one.
    records: BTreeMap<&'a str, (BTreeSet<i64>, u64)>,
    at: Option<u64>,
    faults: BTreeSet<usize>,
}

impl<'a> Findings<'a> {
    pub(super) fn new(evidence: &Evidence<'a>) -> Findings<'a> {
        Findings {
            evidence: *evidence,
            drafts: BTreeMap::new(),
        }
    }

    pub(super) fn add(
        &mut self,
        cause: Cause,
        client: Option<ClientNo>,
        log: &'a Log,
        offset: Option<i64>,
        occasion: Occasion,
    ) {
        let history = self.evidence.history;
        let client = client.map(|client| &history.clients[client]);
        let draft = self
            .drafts
            .entry((cause, client.map(|client| client.name.as_str())))
            .or_default();
        let (offsets, unwritten) = draft.records.entry(&log.name).or_default();
        offsets.extend(offset);
        *unwritten += u64::from(offset.is_none());
        let (Occasion::Exchange(at, _)
        | Occasion::After(at)
        | Occasion::Interrupted(at)
        | Occasion::Habit(at)) = occasion;
        draft.at = Some(draft.at.map_or(at, |first| first.min(at)));
        let instance = client
            .and_then(|client| client.process)
            .map_or(1, |process| process.instance);
        draft
            .faults
            .extend(occasion.fault(self.evidence.faults, instance));
    }

    pub(super) fn finish(self) -> Vec<Finding> {
        let findings = self.drafts.into_iter().map(|((cause, client), draft)| {
            let count = draft
                .records
                .values()
                .map(|(offsets, unwritten)| offsets.len() as u64 + unwritten)
                .sum();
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
            Finding {
                client: client.map(str::to_owned),
                count,
                records: records.collect(),
                faults: draft
                    .faults
                    .into_iter()
                    .map(|index| self.evidence.faults[index].clone())
                    .collect(),
                ..Finding::new(
                    cause,
                    format!("{} {problem}", client.unwrap_or("the application")),
                    draft.at.unwrap_or(0),
                )
            }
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
            allowed: false,
            client: None,
            message,
            count: 0,
            records: BTreeMap::new(),
            at_ms: at / MILLISECOND,
            faults: Vec::new(),
            explanation: texts.why,
            advice: texts.advice,
        }
    }

    /// The lines below its message, each with a label.
    #[must_use]
    pub fn details(&self) -> Vec<(&'static str, String)> {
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
        details.extend(
            abridged(self.faults.iter().map(Injected::to_string))
                .into_iter()
                .map(|line| ("fault", line)),
        );
        details.extend([
            ("cause", self.explanation.to_owned()),
            ("change", self.advice.to_owned()),
        ]);
        details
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
