//! Resets the offset of a share group without members, and checks that the next session receives the records from there on, although
//! the leader has the previous state in memory.
//!
//! Sometimes it deletes the group first, and afterwards accepts a record that the deleted group had
//! acquired. That must not move the new group's offset.

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::{Invariant, message};
use trialog_wire::wire::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, ErrorCode, ShareFetchRequest, ShareGroupDescribeRequest, Str,
};

use super::Common;
use super::owner::describe_offsets;
use super::routing::{Link, Target, ok};
use super::worker::{ACCEPT, acknowledge_one, fetch_one};
use crate::Cx;
use crate::lookup::Reply;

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
    DeleteGroup,
    /// Accepts this offset for the deleted group.
    AcceptLate(i64),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Resetter {
    /// Numbers its groups.
    generation: u32,
    step: Step,
    start: i64,
    /// The start offset before the group was deleted.
    deleted_start: Option<i64>,
}

impl Resetter {
    /// A request without a result may take effect at any later time, so nothing can be expected of its group.
    pub fn abandon_group(&mut self) {
        *self = Resetter {
            generation: self.generation + 1,
            ..Resetter::default()
        };
    }

    fn group(&self, common: &Common) -> Str {
        format!("reset-{}-{}", common.settings.id, self.generation).into()
    }

    pub fn send(&mut self, cx: &mut Cx<'_>, common: &Common, link: &mut Link) {
        if common.is_winding_down {
            return link.pause(cx.now, u64::MAX);
        }
        if self.generation >= GROUPS_MAX {
            // The idle group needs the link again when the faults end.
            return link.pause(cx.now, cx.paced(SECOND));
        }
        if !link.reach(cx, Target::Any) {
            return;
        }
        let (group_id, topic_name) = (self.group(common), common.queue.topic());
        let partition = link.partitions(&topic_name)[0];
        let target = if matches!(self.step, Step::Fetch | Step::AcceptLate(_)) {
            Target::Leader(partition)
        } else {
            Target::GroupCoordinator(group_id.clone())
        };
        match self.step {
            _ if !link.reach(cx, target) => {}
            Step::Reset => {
                self.start = common.queue.first_offset(cx.checker) + cx.below(20, 1) as i64;
                link.send(cx, &reset(group_id, topic_name, self.start));
            }
            Step::DescribeOffsets => link.send(cx, &describe_offsets(group_id)),
            Step::Fetch => link.send(cx, &fetch_one(group_id, partition)),
            Step::DeleteGroup => {
                cx.checker.share_group_deleting(group_id.clone());
                let groups_names = vec![group_id];
                link.send(cx, &message!(DeleteGroupsRequest { groups_names }));
            }
            Step::AcceptLate(offset) => {
                link.send(cx, &acknowledge_one(group_id, partition, offset, ACCEPT))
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
        // Without a pause, the deleted group's lock is still valid when it is accepted.
        if self.step != Step::DeleteGroup && self.deleted_start.is_none() {
            link.pause(cx.now, common.pause(cx));
        }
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
            cx.violate(
                Invariant::ShareDelivery,
                format!("{group} was reset to offset {start}, but {found}"),
            )
        };
        Some(match self.step {
            Step::Reset => {
                let mut response = reply.decode::<AlterShareGroupOffsetsRequest>(cx)?;
                check_error(cx, &group, response.error_code)?;
                ok(response.responses.pop()?.partitions.pop()?.error_code)?;
                self.deleted_start
                    .take()
                    .map_or(Step::DescribeOffsets, Step::AcceptLate)
            }
            Step::DeleteGroup => {
                let result = reply.decode::<DeleteGroupsRequest>(cx)?.results.pop()?;
                check_error(cx, &group, result.error_code)?;
                self.deleted_start = Some(start);
                Step::Reset
            }
            Step::AcceptLate(_) => Step::DescribeOffsets,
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
                match cx.below(4, 2) {
                    0 => Step::DescribeGroup,
                    // In a cluster, the group's coordinator may change unnoticed and load a compacted log,
                    // which no longer has the deleted epoch.
                    1 if cx.nodes == 1 => Step::DeleteGroup,
                    _ => Step::Reset,
                }
            }
            Step::DescribeGroup => {
                let mut response = reply.decode::<ShareGroupDescribeRequest>(cx)?;
                check_error(cx, &group, response.groups.pop()?.error_code)?;
                Step::Delete
            }
            Step::Delete => {
                let response = reply.decode::<DeleteShareGroupOffsetsRequest>(cx)?;
                check_error(cx, &group, response.error_code)?;
                Step::Reset
            }
        })
    }
}

/// Sets the start offset of partition 0.
pub(super) fn reset(
    group_id: Str,
    topic_name: Str,
    start_offset: i64,
) -> AlterShareGroupOffsetsRequest {
    let partitions = vec![message!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition { start_offset }
    )];
    let topics = vec![message!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions
        }
    )];
    message!(AlterShareGroupOffsetsRequest { group_id, topics })
}

/// As [`ok`], but reports the errors that no fault explains: the group has a valid id, and no client
/// ever joins it.
fn check_error(cx: &mut Cx<'_>, group: &Str, error: ErrorCode) -> Option<()> {
    if matches!(
        error,
        ErrorCode::NON_EMPTY_GROUP | ErrorCode::INVALID_GROUP_ID
    ) {
        let message = format!("a valid request for {group}, which never had a member, got {error}");
        cx.violate(Invariant::ShareDelivery, message);
    }
    ok(error)
}
