//! A share group that rejects one record while its dead-letter topic is missing, and never fetches
//! again. After the faults it creates that topic, and whichever broker leads by then must complete
//! the record.

use trialog_wire::wire::{
    AlterShareGroupOffsetsRequest, CreateTopicsRequest, DescribeShareGroupOffsetsRequest,
    ErrorCode, IncrementalAlterConfigsRequest, ShareAcknowledgeRequest, ShareFetchRequest, Str,
};

use super::Common;
use super::owner::{creation, describe_offsets, set_properties};
use super::resetter::reset;
use super::routing::{Link, Target, ok};
use super::worker::{REJECT, acknowledge_one, fetch_one};
use crate::Cx;
use crate::lookup::Reply;

/// Bounds the state that it leaves behind.
const GROUPS_MAX: u32 = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Reset,
    Configure,
    Fetch,
    Reject,
    Idle,
    CreateTopic,
    AwaitLetter,
    Done,
}

#[derive(Clone, Debug, Default)]
pub(super) struct IdleGroup {
    /// Numbers its attempts, each of which has a new group.
    generation: u32,
    step: Step,
}

impl IdleGroup {
    /// Whether it is using the link, which it shares with the resetter.
    pub fn is_active(&self) -> bool {
        !matches!(self.step, Step::Idle | Step::Done)
    }

    /// Called between two requests once the faults have ended.
    pub fn wind_down(&mut self) {
        self.step = match self.step {
            Step::Idle | Step::CreateTopic => Step::CreateTopic,
            Step::AwaitLetter => Step::AwaitLetter,
            _ => Step::Done,
        };
    }

    pub fn outstanding(&self, common: &Common) -> Option<String> {
        matches!(
            self.step,
            Step::Idle | Step::CreateTopic | Step::AwaitLetter
        )
        .then(|| format!("{} waits for its dead letter", self.group(common)))
    }

    /// A reset without a result may still erase the rejection, and a rejection cannot be repeated.
    pub fn on_failure(&mut self) {
        if matches!(self.step, Step::Reset | Step::Reject) {
            self.generation += 1;
            self.step = if self.generation < GROUPS_MAX {
                Step::Reset
            } else {
                Step::Done
            };
        }
    }

    pub fn send(&mut self, cx: &mut Cx<'_>, common: &Common, link: &mut Link) {
        if !link.reach(cx, Target::Any) {
            return;
        }
        let group = self.group(common);
        let topic = common.queue.topic();
        let dead_letter_topic = format!("dlq.idle-{}", common.settings.id).into();
        let partition = link.partitions(&topic)[0];
        let first = common.queue.first_offset(cx.checker);
        let target = match self.step {
            Step::Fetch | Step::Reject => Target::Leader(partition),
            _ => Target::GroupCoordinator(group.clone()),
        };
        match self.step {
            _ if !link.reach(cx, target) => {}
            Step::Reset => link.send(cx, &reset(group, topic, first)),
            Step::Configure => {
                let property = ("errors.deadletterqueue.topic.name", dead_letter_topic);
                link.send(cx, &set_properties(group, [property]));
            }
            Step::Fetch => link.send(cx, &fetch_one(group, partition)),
            Step::Reject => link.send(cx, &acknowledge_one(group, partition, first, REJECT)),
            Step::CreateTopic => link.send(cx, &creation(&common.queue, dead_letter_topic, 1)),
            Step::AwaitLetter => link.send(cx, &describe_offsets(group)),
            Step::Idle | Step::Done => unreachable!("the resetter has the link"),
        }
    }

    pub fn on_reply(&mut self, cx: &mut Cx<'_>, common: &Common, reply: &Reply) -> Option<()> {
        let next = self.next_step(cx, common, reply);
        match next {
            Some(step) => self.step = step,
            None => self.on_failure(),
        }
        next.map(drop)
    }

    fn group(&self, common: &Common) -> Str {
        format!("idle-{}-{}", common.settings.id, self.generation).into()
    }

    fn next_step(&self, cx: &mut Cx<'_>, common: &Common, reply: &Reply) -> Option<Step> {
        match self.step {
            Step::Reset => {
                let mut response = reply.decode::<AlterShareGroupOffsetsRequest>(cx)?;
                ok(response.responses.pop()?.partitions.pop()?.error_code)?;
                Some(Step::Configure)
            }
            Step::Configure => {
                let mut response = reply.decode::<IncrementalAlterConfigsRequest>(cx)?;
                ok(response.responses.pop()?.error_code)?;
                Some(Step::Fetch)
            }
            Step::Fetch => {
                let mut response = reply.decode::<ShareFetchRequest>(cx)?;
                let fetched = response.responses.pop()?.partitions.pop()?;
                (!fetched.acquired_records.is_empty()).then_some(Step::Reject)
            }
            Step::Reject => {
                let mut response = reply.decode::<ShareAcknowledgeRequest>(cx)?;
                ok(response.responses.pop()?.partitions.pop()?.error_code)?;
                Some(Step::Idle)
            }
            Step::CreateTopic => {
                let topic = reply.decode::<CreateTopicsRequest>(cx)?.topics.pop()?;
                matches!(
                    topic.error_code,
                    ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS
                )
                .then_some(Step::AwaitLetter)
            }
            Step::AwaitLetter => {
                let mut response = reply.decode::<DescribeShareGroupOffsetsRequest>(cx)?;
                let partition = response.groups.pop()?.topics.pop()?.partitions.pop()?;
                (partition.start_offset > common.queue.first_offset(cx.checker))
                    .then_some(Step::Done)
            }
            Step::Idle | Step::Done => unreachable!("the resetter has the link"),
        }
    }
}
