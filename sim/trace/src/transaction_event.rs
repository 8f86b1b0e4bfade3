//! The events of a transaction, and their descriptions.

use std::fmt;

use serde::Serialize;

use crate::phrases::{list, offsets};

/// The state of a transactional id, as its coordinator writes it. The write may not be committed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Transaction {
    pub step: Step,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The producer epoch before this step.
    #[serde(skip)]
    pub previous_epoch: Option<i16>,
    /// For a completed transaction, those that it had.
    pub partitions: Vec<String>,
    pub timeout_ms: i32,
    /// The time since the transaction began, by the coordinator's clock.
    pub age_ms: i64,
    /// The reason for a decision: `EndTxn`, `InitProducerId` or `timeout`.
    pub cause: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    Init,
    Begin,
    AddPartitions,
    /// The timeout has passed in simulated time. The coordinator writes nothing for this step.
    Timeout,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

/// A batch of a transaction that a leader appends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Batch {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Its first and last offset.
    pub offsets: [i64; 2],
    /// `commit` or `abort`, if it is a marker.
    pub marker: Option<&'static str>,
    pub coordinator_epoch: Option<i32>,
    /// The number that a simulated producer gave to its transaction. Violations name it.
    pub transaction: Option<u32>,
}

impl Transaction {
    pub fn is_open(&self) -> bool {
        matches!(self.step, Step::Begin | Step::AddPartitions | Step::Timeout)
    }

    pub fn describe(&self, id: &str) -> String {
        let Transaction {
            producer_id,
            producer_epoch: epoch,
            timeout_ms,
            age_ms,
            ..
        } = self;
        let (producer, partitions) = (
            format!("producer={producer_id}/{epoch}"),
            list(&self.partitions),
        );
        let decision = |verb| {
            let cause = match self.cause {
                Some("timeout") => format!(" after its TIMEOUT of {timeout_ms} ms"),
                Some(api) => format!(" on {api}"),
                None => String::new(),
            };
            let fencing = match self.previous_epoch {
                Some(previous) if previous == *epoch => format!("keeps the epoch, {producer}"),
                Some(previous) => {
                    format!("bumps the epoch, producer={producer_id}/{previous} → {epoch}")
                }
                None => format!("has {producer}"),
            };
            format!(
                "the coordinator decides to {verb} the transaction of {id}{cause}, and {fencing} (open for {age_ms} ms)"
            )
        };
        match self.step {
            Step::Init => format!("the coordinator initializes {id}, {producer}"),
            Step::Begin => format!(
                "the coordinator begins a transaction of {id} in {partitions}, {producer} timeout_ms={timeout_ms}"
            ),
            Step::AddPartitions => {
                format!("the coordinator extends the transaction of {id} to {partitions}")
            }
            Step::Timeout => format!(
                "the transaction of {id} is still open, and reaches its TIMEOUT of {timeout_ms} ms"
            ),
            Step::PrepareCommit => decision("commit"),
            Step::PrepareAbort => decision("abort"),
            Step::CompleteCommit => {
                format!("the coordinator completes the commit of {id} in {partitions}")
            }
            Step::CompleteAbort => {
                format!("the coordinator completes the abort of {id} in {partitions}")
            }
        }
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offsets = offsets(self.offsets[0], self.offsets[1]);
        match (self.marker, self.transaction) {
            (Some(marker), _) => write!(
                f,
                "writes the {} marker at {offsets}",
                marker.to_uppercase()
            ),
            (None, Some(number)) => write!(f, "writes {offsets} of transaction {number}"),
            (None, None) => write!(f, "writes {offsets} in a transaction"),
        }?;
        write!(f, ", producer={}/{}", self.producer_id, self.producer_epoch)?;
        self.coordinator_epoch
            .map_or(Ok(()), |epoch| write!(f, " coordinator_epoch={epoch}"))
    }
}
