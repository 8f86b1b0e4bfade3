//! An application that commits through one coordinator, and measures how long it has to wait.
//!
//! Each *round* reads the application's state from the coordinator, and then commits. After any
//! failure the round starts again. If a round reads less than the previous one has committed, the
//! coordinator has lost state. That counts only once the round has committed too, because a deposed
//! coordinator may return old state.
//!
//! It reports nothing to the checkers, so it also runs where the settings permit such a loss.

mod requests;
mod routing;

use serde::{Deserialize, Serialize};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_base::text::Nanos;
use trialog_sim_check::Checker;
use trialog_wire::wire::Str;

use crate::{Client, Cx, Profile};
use routing::Link;

/// After the faults, it tries its last round for this long. A transactional id whose state was
/// rolled back may never work again.
const LAST_ROUND_TIMEOUT: u64 = 15 * SECOND;

/// A committer in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The client's id.
    pub id: ClientId,
    /// What it commits.
    pub kind: Kind,
    /// If possible, its first coordinator is the leader of this partition, so that a fault hits both.
    pub partition: TopicPartition,
    /// The pause between two rounds.
    pub interval: Nanos,
    /// Its connection.
    pub connection: Profile,
}

/// What a committer commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The offset of a consumer group.
    Group,
    /// A transaction with one record, in a topic of its own that has the brokers' defaults.
    Transaction,
    /// The start offset of a share group.
    ShareGroup,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Kind; 3] = [Kind::Group, Kind::Transaction, Kind::ShareGroup];
}

/// What a committer has measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Commits {
    /// The simulated time of its first commit.
    pub first_at: Option<u64>,
    /// Its longest round since then, in nanoseconds.
    pub longest_wait: u64,
    /// The coordinator has lost state that it had acknowledged.
    pub has_lost_state: bool,
}

/// The next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Looks up the coordinators of several ids, and takes one of those ids.
    ChooseId,
    Read,
    /// Only in a transaction.
    Produce,
    Commit,
}

/// What a coordinator stores for the application. Within one `owner`, the `version` only grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    /// The producer id of a transactional id, and otherwise 0.
    owner: i64,
    /// The producer epoch, or the offset.
    version: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// The next commit is the last one.
    LastRound {
        deadline: u64,
    },
    Done,
}

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Committer {
    settings: Settings,
    link: Link,
    phase: Phase,
    step: Step,
    /// Its group id or transactional id. Empty during [`Step::ChooseId`].
    name: Str,
    /// The offset of its last attempt to commit.
    offset: i64,
    /// The result of the last [`Step::Read`], or of a later commit.
    current: State,
    /// The result of the last commit.
    committed: Option<State>,
    /// When the first attempt of this round began.
    waiting_since: Option<u64>,
    commits: Commits,
}

impl Committer {
    /// A client that starts once the topic of its partition exists.
    #[must_use]
    pub fn new(settings: Settings) -> Committer {
        Committer {
            link: Link::new(settings.connection),
            settings,
            phase: Phase::Running,
            step: Step::ChooseId,
            name: Str::EMPTY,
            offset: 0,
            current: State::default(),
            committed: None,
            waiting_since: None,
            commits: Commits::default(),
        }
    }

    /// What it commits.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.settings.kind
    }

    /// The measurements so far.
    #[must_use]
    pub fn commits(&self) -> Commits {
        self.commits
    }

    fn on_read(&mut self, state: State) {
        self.current = state;
        self.step = match self.settings.kind {
            Kind::Transaction => Step::Produce,
            Kind::Group | Kind::ShareGroup => Step::Commit,
        };
        // Only the coordinator that can write returns a producer epoch, and a failed transaction
        // may have raised it again by the next commit.
        if self.settings.kind == Kind::Transaction {
            self.compare_state();
        }
    }

    fn on_commit(&mut self, now: u64, state: State) {
        self.compare_state();
        self.committed = Some(state);
        self.commits.first_at.get_or_insert(now);
        self.waiting_since = None;
        self.link.pause(now, self.settings.interval.0);
        self.step = Step::Read;
        if self.phase != Phase::Running {
            self.phase = Phase::Done;
        }
        // A transactional producer is initialized again only after a failure.
        if self.settings.kind == Kind::Transaction {
            self.current = state;
            self.step = Step::Produce;
        }
    }

    fn compare_state(&mut self) {
        let State { owner, version } = self.current;
        let is_lost = |committed: State| owner != committed.owner || version < committed.version;
        self.commits.has_lost_state |= self.committed.is_some_and(is_lost);
    }

    fn on_failure(&mut self, cx: &mut Cx<'_>) {
        if self.step != Step::ChooseId {
            self.step = Step::Read;
        }
        self.link.retry(cx);
    }
}

impl Client for Committer {
    fn name(&self) -> String {
        let kind = match self.settings.kind {
            Kind::Group => "consumer group",
            Kind::Transaction => "transactional producer",
            Kind::ShareGroup => "share group",
        };
        format!("the {kind} of committer {}", self.settings.id)
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        if self.phase == Phase::Done {
            return;
        }
        if let Some(since) = self.waiting_since {
            self.commits.longest_wait = self.commits.longest_wait.max(cx.now - since);
        }
        for reply in self.link.on_event(cx, event) {
            if self.on_reply(cx, &reply).is_none() {
                self.on_failure(cx);
            }
        }
        if matches!(self.phase, Phase::LastRound { deadline } if deadline <= cx.now) {
            self.phase = Phase::Done;
        }
        if self.phase != Phase::Done && self.link.is_idle(cx.now) {
            if self.committed.is_some() {
                self.waiting_since.get_or_insert(cx.now);
            }
            self.send(cx);
        }
    }

    fn next_wake(&self) -> u64 {
        match self.phase {
            Phase::Running | Phase::LastRound { .. } => self.link.next_wake(),
            Phase::Done => u64::MAX,
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.on_failure(cx);
    }

    fn wind_down(&mut self, now: u64) {
        self.phase = match self.committed {
            Some(_) => Phase::LastRound {
                deadline: now + LAST_ROUND_TIMEOUT,
            },
            None => Phase::Done,
        };
    }

    fn is_done(&self, _: &Checker) -> bool {
        self.phase == Phase::Done
    }
}
