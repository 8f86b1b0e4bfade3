//! Resets the offset of a share group without members, and checks that the next session receives the records from there on, although
//! the leader has the previous state in memory.

use trialog_core::wire::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, ShareFetchRequest, ShareGroupDescribeRequest, Str,
};

use super::Common;
use super::link::{Link, Reply, Target, ok};
use super::owner::describe_offsets;
use super::worker::fetch_request;
use crate::check::Invariant;
use crate::client::Cx;

/// Bounds the state that it leaves behind.
const GROUPS_MAX: u32 = 12;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Reset,
    DescribeOffsets,
    Fetch,
    DescribeGroup,
    Delete,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Resetter {
    /// Numbers its groups.
    generation: u32,
    step: Step,
    start: i64,
}

impl Resetter {
    /// A request without a result may take effect at any later time, so nothing can be expected of its group.
    pub fn abandon_group(&mut self) {
        (self.generation, self.step) = (self.generation + 1, Step::Reset);
    }

    fn group(&self, common: &Common) -> Str {
        format!("reset-{}-{}", common.settings.id, self.generation).into()
    }

    pub fn send(&mut self, cx: &mut Cx<'_>, common: &Common, link: &mut Link) {
        if common.is_winding_down || self.generation >= GROUPS_MAX {
            return link.pause(cx.now, u64::MAX);
        }
        if !link.reach(cx, Target::Any) {
            return;
        }
        let (group_id, topic_name) = (self.group(common), common.queue.topic());
        let partition = link.partitions(&topic_name)[0];
        let target = if self.step == Step::Fetch {
            Target::Leader(partition)
        } else {
            Target::GroupCoordinator(group_id.clone())
        };
        match self.step {
            _ if !link.reach(cx, target) => {}
            Step::Reset => {
                self.start = cx.below(20, 1) as i64;
                let partitions = vec![message!(
                    alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition {
                        start_offset: self.start
                    }
                )];
                let topics = vec![message!(
                    alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
                        topic_name,
                        partitions
                    }
                )];
                link.send(
                    cx,
                    &message!(AlterShareGroupOffsetsRequest { group_id, topics }),
                );
            }
            Step::DescribeOffsets => link.send(cx, &describe_offsets(group_id)),
            Step::Fetch => {
                let request = fetch_request(
                    group_id,
                    "resetter".into(),
                    0,
                    [(partition, Vec::new())].into(),
                );
                link.send(
                    cx,
                    &ShareFetchRequest {
                        max_records: 1,
                        ..request
                    },
                );
            }
            Step::DescribeGroup => link.send(
                cx,
                &message!(ShareGroupDescribeRequest {
                    group_ids: vec![group_id]
                }),
            ),
            Step::Delete => {
                let topics = vec![message!(
                    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
                        topic_name
                    }
                )];
                link.send(
                    cx,
                    &message!(DeleteShareGroupOffsetsRequest { group_id, topics }),
                );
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
        link.pause(cx.now, common.pause(cx));
        let next = self.next_step(cx, common, reply);
        match next {
            Some(step) => self.step = step,
            None if matches!(self.step, Step::DescribeOffsets | Step::DescribeGroup) => {}
            None => self.abandon_group(),
        }
        next.map(drop)
    }

    fn next_step(&mut self, cx: &mut Cx<'_>, common: &Common, reply: &Reply) -> Option<Step> {
        let (group, start) = (self.group(common), self.start);
        let violate = |cx: &mut Cx<'_>, found: String| {
            cx.checker.violate(
                Invariant::ShareDelivery,
                format!("{group} was reset to offset {start}, but {found}"),
            )
        };
        Some(match self.step {
            Step::Reset => {
                ok(reply
                    .decode::<AlterShareGroupOffsetsRequest>(cx)?
                    .responses
                    .pop()?
                    .partitions
                    .pop()?
                    .error_code)?;
                Step::DescribeOffsets
            }
            Step::DescribeOffsets => {
                let described = reply
                    .decode::<DescribeShareGroupOffsetsRequest>(cx)?
                    .groups
                    .pop()?
                    .topics
                    .pop()?
                    .partitions
                    .pop()?;
                ok(described.error_code)?;
                // In a cluster, a former share coordinator may serve the read.
                if described.start_offset != start && cx.nodes == 1 {
                    violate(
                        cx,
                        format!("its start offset is {}", described.start_offset),
                    );
                }
                Step::Fetch
            }
            Step::Fetch => {
                let fetched = reply
                    .decode::<ShareFetchRequest>(cx)?
                    .responses
                    .pop()?
                    .partitions
                    .pop()?;
                if let Some(range) = fetched
                    .acquired_records
                    .first()
                    .filter(|range| (range.first_offset, range.delivery_count) != (start, 1))
                {
                    violate(
                        cx,
                        format!(
                            "it received delivery {} of offset {}",
                            range.delivery_count, range.first_offset
                        ),
                    );
                }
                [Step::Reset, Step::Reset, Step::DescribeGroup][cx.below(3, 2) as usize]
            }
            Step::DescribeGroup => {
                ok(reply
                    .decode::<ShareGroupDescribeRequest>(cx)?
                    .groups
                    .pop()?
                    .error_code)?;
                Step::Delete
            }
            Step::Delete => {
                ok(reply
                    .decode::<DeleteShareGroupOffsetsRequest>(cx)?
                    .error_code)?;
                Step::Reset
            }
        })
    }
}
