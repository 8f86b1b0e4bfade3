//! The background activities of a node, and the violations that each one can explain.
//!
//! A node scrubs, journals and serves fetches whatever has gone wrong, so these decisions would
//! fill every explanation. They are shown only if the invariant or the violation's words call for
//! them. A decision that belongs to no activity may explain any violation.

use std::collections::BTreeSet;

use trialog_sim_base::{Invariant, Violation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// The ordinary course of a fetch.
    Serving,
    /// A fetch gets less than the log has.
    Limiting,
    /// Reads of a log, and its caches.
    Reading,
    /// Lookups of offsets.
    Listing,
    /// A request reaches a deadline.
    Expiring,
    /// The first batch of a producer.
    Admitting,
    Syncing,
    /// The steps of a recovery that remove nothing.
    Recovering,
    Scrubbing,
    /// Checks of retention that delete nothing.
    Retaining,
}

struct Row {
    activity: Activity,
    /// The beginnings of its decisions' actions.
    actions: &'static [&'static str],
    invariants: &'static [Invariant],
    /// It also bears on a violation whose message has one of these, in lower case.
    words: &'static [&'static str],
}

const ROWS: [Row; 10] = {
    use Invariant::*;
    [
        Row {
            activity: Activity::Serving,
            actions: &[
                "returns records",
                "returns no records",
                "begins a long poll",
                "wakes a long poll",
                "times out a long poll",
                "skips a partition at its end",
            ],
            invariants: &[
                AboveHighWatermark,
                Bystander,
                Late,
                Memory,
                Oversized,
                PollSkip,
                Throttle,
            ],
            words: &["fetch ", "consumer "],
        },
        Row {
            activity: Activity::Limiting,
            actions: &[
                "omits readable records",
                "redirects a fetch",
                "shortens a fetch",
                "skips a partition with",
                "stops a disk read",
                "throttles a fetch",
                "withholds records",
            ],
            invariants: &[
                Bystander, Isr, Late, Memory, Oversized, PollSkip, Progress, Throttle,
            ],
            words: &["fetch"],
        },
        Row {
            activity: Activity::Reading,
            actions: &["reads ", "caches ", "drops cached"],
            invariants: &[
                AboveHighWatermark,
                Altered,
                InconsistentOffset,
                PollSkip,
                RefusedRead,
                Undeleted,
            ],
            words: &[" read ", " reads ", "fetch of "],
        },
        Row {
            activity: Activity::Listing,
            actions: &["lists an offset", "looks up"],
            invariants: &[TimestampLookup],
            words: &["listoffsets", "lookup", "latest offset", "earliest offset"],
        },
        Row {
            activity: Activity::Expiring,
            actions: &["reaches the deadline"],
            invariants: &[Bystander, Progress, Unexplained],
            words: &["timeout", "timed out", "timed_out", "deadline"],
        },
        Row {
            activity: Activity::Admitting,
            actions: &["accepts a batch of an unknown producer"],
            invariants: &[Duplicate, ExactlyOnce, Order],
            words: &["sequence", "fenced producer", "expired producer"],
        },
        Row {
            activity: Activity::Syncing,
            actions: &[
                "journals records",
                "counts records as durable",
                "ends the writeback",
                "sets its flush timer",
                "flushes its log",
                "rolls its segment",
            ],
            invariants: &[
                Boundary,
                Configured,
                Damaged,
                Derived,
                Lost,
                NodeInvariant,
                Unsynced,
            ],
            words: &["sync", "flush", "journal"],
        },
        Row {
            activity: Activity::Recovering,
            actions: &[
                "accepts the recovered log",
                "deletes leftover files",
                "replays batches",
                "selects journal entries",
                "skips the replay",
                "skips the scan",
                "skips the sync",
            ],
            invariants: &[
                Altered,
                Atomicity,
                Boundary,
                Damaged,
                Derived,
                Duplicate,
                InconsistentOffset,
                LeaderEpoch,
                Lost,
                NodeInvariant,
                Order,
                Undeleted,
                Unsynced,
            ],
            words: &["producer", "sequence", "recover", "restart"],
        },
        Row {
            activity: Activity::Scrubbing,
            actions: &["scrubs "],
            invariants: &[],
            words: &["scrub", "corrupt"],
        },
        Row {
            activity: Activity::Retaining,
            actions: &["keeps its oldest segment"],
            invariants: &[DiskSpace, Retained],
            words: &["retention"],
        },
    ]
};

impl Activity {
    /// The activity of the decisions with this action.
    pub fn of(action: &str) -> Option<Activity> {
        let has_action = |row: &&Row| row.actions.iter().any(|start| action.starts_with(start));
        ROWS.iter().find(has_action).map(|row| row.activity)
    }

    /// The activities that may explain `violation`.
    pub fn bearing_on(violation: &Violation) -> BTreeSet<Activity> {
        let message = violation.message.to_lowercase();
        let rows = ROWS.iter().filter(|row| {
            row.invariants.contains(&violation.invariant)
                || row.words.iter().any(|word| message.contains(word))
        });
        rows.map(|row| row.activity).collect()
    }

    /// Whether its decisions only follow the clients' requests or a timer, and hold nothing up.
    pub fn is_passive(self) -> bool {
        !matches!(
            self,
            Activity::Limiting | Activity::Syncing | Activity::Recovering
        )
    }
}
