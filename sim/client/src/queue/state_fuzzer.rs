//! Sends the share coordinator the requests of current, former and late brokers, and compares each response with a model that keeps
//! one state for each offset.
//!
//! It repeats a request until it has a result. Every request is idempotent, also when its duplicate arrives much later.

use std::collections::BTreeMap;

use trialog_share::state::messages::StateRequest;
use trialog_share::state::ranges::StateRange;
use trialog_share::state::{NO_START, Operation, Outcome, State};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_wire::wire::{self, ErrorCode, Str};

use super::Common;
use super::routing::{Link, Target};
use crate::Cx;
use crate::lookup::{Partition, Reply};

#[derive(Clone, Debug, Default)]
pub(super) struct StateFuzzer {
    /// Numbers its groups. A deletion has no epoch, so a deleted one is never used again.
    generation: u32,
    pending: Option<Operation>,
    /// 0 until the state is initialized.
    state_epoch: i32,
    leader_epoch: i32,
    /// Whether a read has stored `leader_epoch` since the last initialization.
    is_fenced: bool,
    start: i64,
    /// The delivery count and the state of each offset.
    offsets: BTreeMap<i64, (i16, i8)>,
}

type Sender = fn(&mut Cx<'_>, &mut Link, Str, (Partition, Operation));
type Decoder = fn(&mut Cx<'_>, &Reply) -> Option<Outcome>;

fn api_of(operation: &Operation) -> (Sender, Decoder) {
    fn api<R: StateRequest>() -> (Sender, Decoder) {
        (
            |cx, link, group, operation| link.send(cx, &R::from_operations(group, vec![operation])),
            |cx, reply| Some(R::outcomes(reply.decode::<R>(cx)?).pop()?.1),
        )
    }
    match operation {
        Operation::Initialize { .. } => api::<wire::InitializeShareGroupStateRequest>(),
        Operation::Read(_) => api::<wire::ReadShareGroupStateRequest>(),
        Operation::Write(_) => api::<wire::WriteShareGroupStateRequest>(),
        Operation::Delete => api::<wire::DeleteShareGroupStateRequest>(),
        Operation::Summarize => api::<wire::ReadShareGroupStateSummaryRequest>(),
    }
}

fn describe_operation(operation: &Operation) -> String {
    match operation {
        Operation::Initialize { state_epoch, start } => {
            format!("an initialization with state epoch {state_epoch} and start {start}")
        }
        Operation::Read(leader_epoch) => format!("a read in leader epoch {leader_epoch}"),
        Operation::Write(change) => format!(
            "a write in leader epoch {} of {}",
            change.leader_epoch,
            describe_state(change)
        ),
        Operation::Delete => "a deletion".to_owned(),
        Operation::Summarize => "a read of the summary".to_owned(),
    }
}

fn describe_state(state: &State) -> String {
    describe_offsets(state.state_epoch, state.start, expand(&state.ranges))
}

fn describe_offsets(
    epoch: i32,
    start: i64,
    offsets: impl Iterator<Item = (i64, (i16, i8))>,
) -> String {
    let offsets = offsets.map(|(offset, (count, state))| {
        format!(", offset {offset} in state {state} after {count} deliveries")
    });
    format!(
        "state epoch {epoch}, start {start}{}",
        String::from_iter(offsets)
    )
}

impl StateFuzzer {
    fn group(&self, common: &Common) -> Str {
        format!("state-{}-{}", common.settings.id, self.generation).into()
    }

    pub fn send(&mut self, cx: &mut Cx<'_>, common: &Common, link: &mut Link) {
        if common.is_winding_down {
            link.pause(cx.now, u64::MAX);
        } else if link.reach(cx, Target::Any) {
            let (group, partition) = (
                self.group(common),
                link.partitions(&common.queue.topic())[0],
            );
            if link.reach(cx, Target::ShareCoordinator(group.clone(), partition)) {
                let operation = self.pending.take().unwrap_or_else(|| self.draw(cx));
                self.pending = Some(operation.clone());
                api_of(&operation).0(cx, link, group, (partition, operation));
            }
        }
    }

    fn draw(&self, cx: &mut Cx<'_>) -> Operation {
        let StateFuzzer {
            state_epoch,
            leader_epoch,
            ..
        } = *self;
        let mut below = |bound: u64| cx.below(bound, 1) as i64;
        match below(30) {
            choice if choice == 0 || state_epoch == 0 => Operation::Initialize {
                state_epoch: state_epoch + 1,
                start: below(5),
            },
            // A new epoch makes the read a write, which a former coordinator cannot serve.
            choice if choice < 9 || !self.is_fenced => Operation::Read(leader_epoch + 1),
            9..=11 => Operation::Initialize {
                state_epoch: state_epoch - below(2) as i32,
                start: NO_START,
            },
            12 => Operation::Summarize,
            13 => Operation::Delete,
            15 => Operation::Read(-1),
            choice => {
                let ranges = (0..=below(3)).map(|_| {
                    let first = self.start + below(12);
                    StateRange {
                        first,
                        end: first + 1 + below(6),
                        state: [0, 2, 3, 4][below(4) as usize],
                        count: 1 + below(4) as i16,
                    }
                });
                Operation::Write(State {
                    ranges: ranges.collect(),
                    state_epoch: state_epoch - i32::from(choice == 14),
                    leader_epoch: leader_epoch - i32::from(choice > 26),
                    start: (self.start + below(5) - 1).max(0),
                    completed: 0,
                })
            }
        }
    }

    pub fn on_reply(
        &mut self,
        cx: &mut Cx<'_>,
        common: &Common,
        link: &mut Link,
        reply: &Reply,
    ) -> Option<()> {
        let outcome = api_of(self.pending.as_ref()?).1(cx, reply)?;
        if outcome
            .as_ref()
            .is_err_and(|error| error.is_retriable() && *error != ErrorCode::FENCED_LEADER_EPOCH)
        {
            return None;
        }
        let (group, partition) = (
            self.group(common),
            *link.partitions(&common.queue.topic()).first()?,
        );
        self.check(cx.checker, (&group, partition), link.broker(), outcome)?;
        link.pause(cx.now, common.pause(cx));
        Some(())
    }

    /// Checks the `outcome` that `node` has returned. `None` if the request must be repeated.
    fn check(
        &mut self,
        model: &mut Model,
        (group, partition): (&str, Partition),
        node: Option<i32>,
        outcome: Outcome,
    ) -> Option<()> {
        // A deposed coordinator may have missed the initialization. Kafka's
        // `ShareCoordinatorShard.maybeGetReadStateError` also rejects the request without a write,
        // so it does not notice its successor.
        if outcome == Err(ErrorCode::INVALID_REQUEST)
            && !model.coordinates_share(group, partition, node)
        {
            model.exempt(Exemption::DeposedLeader);
            return None;
        }
        let operation = self.pending.take()?;
        let expected = self.apply(&operation);
        let is_right = match (&operation, &outcome) {
            (Operation::Read(0..), Ok(state)) => {
                (state.state_epoch, state.start) == (self.state_epoch, self.start)
                    && expand(&state.ranges).eq(self.offsets.clone())
            }
            _ => outcome.as_ref().err() == expected.as_ref().err(),
        };
        if !is_right {
            let found =
                outcome.map_or_else(|error| error.to_string(), |state| describe_state(&state));
            let expected = expected.map_or_else(
                |error| error.to_string(),
                |()| {
                    describe_offsets(
                        self.state_epoch,
                        self.start,
                        self.offsets.clone().into_iter(),
                    )
                },
            );
            let message = format!(
                "the share coordinator of {group} returned {found} for {}, but the model gives {expected}",
                describe_operation(&operation)
            );
            model.violate_of(
                Subject::GroupId(group.to_owned()),
                Invariant::ShareState,
                message,
            );
        }
        Some(())
    }

    fn apply(&mut self, operation: &Operation) -> Result<(), ErrorCode> {
        match *operation {
            Operation::Read(..0) => return Err(ErrorCode::INVALID_REQUEST),
            Operation::Write(State { leader_epoch, .. }) if leader_epoch < self.leader_epoch => {
                return Err(ErrorCode::FENCED_LEADER_EPOCH);
            }
            Operation::Write(State { state_epoch, .. })
            | Operation::Initialize { state_epoch, .. }
                if state_epoch < self.state_epoch =>
            {
                return Err(ErrorCode::FENCED_STATE_EPOCH);
            }
            Operation::Initialize { state_epoch, start } if state_epoch > self.state_epoch => {
                (self.state_epoch, self.start, self.is_fenced) = (state_epoch, start, false);
                self.offsets.clear();
            }
            Operation::Initialize { .. } | Operation::Summarize => {}
            Operation::Read(epoch) => (self.leader_epoch, self.is_fenced) = (epoch, true),
            Operation::Write(ref change) => {
                for (offset, written) in expand(&change.ranges) {
                    let stored = self.offsets.entry(offset).or_default();
                    *stored = written.max(*stored);
                }
                self.start = self.start.max(change.start);
                self.offsets = self.offsets.split_off(&self.start);
            }
            Operation::Delete => {
                *self = StateFuzzer {
                    generation: self.generation + 1,
                    ..StateFuzzer::default()
                }
            }
        }
        Ok(())
    }
}

fn expand(ranges: &[StateRange]) -> impl Iterator<Item = (i64, (i16, i8))> {
    ranges.iter().flat_map(|range| {
        (range.first..range.end).map(|offset| (offset, (range.count, range.state)))
    })
}

#[cfg(test)]
mod tests {
    use trialog_metadata::{Delta, Image, SHARE_STATE_TOPIC};
    use trialog_sim_base::message;
    use trialog_wire::ids::Uuid;

    use super::*;

    #[test]
    fn only_a_deposed_coordinator_may_lack_an_initialized_state() {
        let topic_id = Uuid([7; 16]);
        let mut image = Image::default();
        let topic = message!(TopicRecord {
            name: SHARE_STATE_TOPIC.into(),
            topic_id
        });
        let partition = message!(PartitionRecord {
            topic_id,
            partition_id: 0,
            replicas: vec![1, 2],
            isr: vec![2],
            leader: 2
        });
        for record in [topic.into(), partition.into()] {
            image.apply(record, &mut Delta::default()).expect("valid");
        }
        let mut model = Model::default();
        model.observe_metadata(&image);
        let mut fuzzer = StateFuzzer {
            state_epoch: 1,
            pending: Some(Operation::Read(1)),
            ..StateFuzzer::default()
        };
        let mut rejected_by = |node| {
            let key = ("g", (Uuid([8; 16]), 0));
            fuzzer.check(&mut model, key, Some(node), Err(ErrorCode::INVALID_REQUEST));
            model.violation().map(|violation| violation.invariant)
        };
        assert_eq!(rejected_by(1), None);
        assert_eq!(rejected_by(2), Some(Invariant::ShareState));
        assert_eq!(model.exemptions()[&Exemption::DeposedLeader].uses, 1);
    }
}
