//! Share groups: their members, their assignment, and the partitions for which they have delivery state. KIP-932.
//!
//! Several members may have the same partition, so an assignment needs no revocation. A share group has no committed offsets, never
//! expires and never changes its type, so it is kept apart from the other groups, with which it shares only the ids.

mod admin;
mod assignor;
mod heartbeat;
mod partitions;
mod records;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, EvictionReason, GroupEvent, RebalanceReason};
use trialog_machine::{IdMap, Timers};
use trialog_metadata::{Image, Topic};
use trialog_wire::ids::Uuid;
use trialog_wire::{ErrorCode, ShareGroupMemberMetadataValue, Str};

use crate::{CoordinatorContext, Groups, RequestContext};
pub use heartbeat::is_member_id;
pub use partitions::{StateCall, StateChange};
pub(crate) use records::group_id_of;
pub use requests::{Request, Response};

/// Topic ids and partition indexes.
pub type Partitions = BTreeSet<(Uuid, i32)>;

/// The epoch of a group without records.
const INITIAL_EPOCH: i32 = 1;

/// A timer of a share group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The session of a member ends. It has the group id and the member id.
    Session(Str, Str),
    /// The group's unfinished initializations and deletions are due.
    Partitions(Str),
    /// The admin request that waits for the group's change times out. The change continues.
    Request(Str),
}

impl Timer {
    pub(crate) fn group(&self) -> &Str {
        match self {
            Timer::Session(id, _) | Timer::Partitions(id) | Timer::Request(id) => id,
        }
    }
}

/// The share groups of one partition of `__consumer_offsets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShareGroups {
    groups: IdMap<ShareGroup>,
    /// The number of share partitions of all groups.
    partitions: usize,
    /// The highest epoch of the deleted groups whose records were replayed. A new group starts
    /// above it, so that its state fences the late writes for a predecessor of the same id.
    deleted_epoch: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ShareGroup {
    epoch: i32,
    /// A hash of the subscribed topics at the last change of the epoch.
    metadata_hash: i64,
    members: BTreeMap<Str, Member>,
    /// The group epoch for which `target` was computed, and the time in ms; `None` before the first assignment.
    assigned: Option<(i32, i64)>,
    target: BTreeMap<Str, Partitions>,
    stored: partitions::Stored,
    /// The change that the share coordinators are carrying out. Not persistent.
    change: Option<partitions::Change>,
    /// The topics or the initialized partitions may have changed since the last heartbeat. Not persistent.
    is_stale: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Member {
    /// Its topic names are sorted.
    metadata: ShareGroupMemberMetadataValue,
    epoch: i32,
    previous_epoch: i32,
    assignment: Partitions,
}

impl ShareGroup {
    fn new() -> ShareGroup {
        ShareGroup {
            epoch: INITIAL_EPOCH,
            metadata_hash: 0,
            members: BTreeMap::new(),
            assigned: None,
            target: BTreeMap::new(),
            stored: partitions::Stored::default(),
            change: None,
            is_stale: true,
        }
    }

    fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else {
            "Stable"
        }
    }

    fn assignment_epoch(&self) -> i32 {
        self.assigned.map_or(INITIAL_EPOCH, |(epoch, _)| epoch)
    }

    /// The subscribed topics that exist, ordered by name.
    fn subscribed_topics<'a>(&self, image: &'a Image) -> impl Iterator<Item = &'a Topic> + use<'a> {
        let mut topics = BTreeMap::new();
        for topic in self
            .members
            .values()
            .flat_map(|member| member.topics(image))
        {
            topics.insert(&topic.name, topic);
        }
        topics.into_values()
    }
}

impl Member {
    /// The subscribed topics that exist. It walks the shorter of the two lists, because a client
    /// can subscribe to any number of names.
    fn topics<'a>(&self, image: &'a Image) -> Vec<&'a Topic> {
        let (names, topics) = (&self.metadata.subscribed_topic_names, &image.topics);
        if names.len() <= topics.len() {
            names
                .iter()
                .filter_map(|name| topics.by_name(name))
                .collect()
        } else {
            topics
                .iter()
                .filter(|topic| names.binary_search(&topic.name).is_ok())
                .collect()
        }
    }
}

/// The share group of one id, with the timers and the coordinator context, for one call.
///
/// It borrows all share groups, because its records create and delete the group, and change the
/// totals.
pub(crate) struct ShareContext<'a, 't> {
    id: &'a Str,
    share: &'a mut ShareGroups,
    timers: &'a mut Timers<crate::Timer>,
    ctx: &'a mut CoordinatorContext<'t>,
}

impl Groups {
    /// Borrows a share group, which need not exist. Timers keep `id`, so it must not be part of a
    /// request frame.
    pub(crate) fn share<'a, 't>(
        &'a mut self,
        ctx: &'a mut CoordinatorContext<'t>,
        id: &'a Str,
    ) -> ShareContext<'a, 't> {
        ShareContext {
            id,
            share: &mut self.share,
            timers: &mut self.timers,
            ctx,
        }
    }

    /// The partitions for which a share group has delivery state.
    #[must_use]
    pub fn share_partitions(&self, id: &str) -> Option<&Partitions> {
        Some(&self.share.groups.get(id)?.stored.initialized)
    }

    /// The id and the member count of the first share group after `after`.
    #[must_use]
    pub fn share_group_after(&self, after: Option<&Str>) -> Option<(&Str, usize)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (id, group) = self
            .share
            .groups
            .range::<Str, _>((from, Bound::Unbounded))
            .next()?;
        Some((id, group.members.len()))
    }

    /// The error for a request of another group type that has the id of a share group. It must not reach its handler, which would take
    /// the id for a free one.
    pub(crate) fn share_group_conflict(&self, request: &crate::Request) -> Option<ErrorCode> {
        use crate::Request as R;
        let id = request
            .group_id()
            .filter(|id| self.share.groups.contains_key(*id))?;
        match request {
            R::JoinGroup(_) => Some(ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
            // These create no group.
            R::Share(_)
            | R::DeleteGroup(_)
            | R::SyncGroup(_)
            | R::Heartbeat(_)
            | R::LeaveGroup(_)
            | R::OffsetFetch { .. }
            | R::OffsetDelete(_) => None,
            // Release 0.3 accepted offsets under the id of a share group that Kafka had left.
            R::OffsetCommit(_) | R::TxnOffsetCommit { .. } if self.groups.contains_key(id) => None,
            _ => Some(ErrorCode::GROUP_ID_NOT_FOUND),
        }
    }

    pub(crate) fn handle_share(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: &RequestContext,
        request: &Request,
    ) {
        let waiter = request_ctx.waiter;
        let id = &request.group_id().detached();
        let result = self
            .admit_share_request(ctx, id, request)
            .and_then(|()| match request {
                Request::Heartbeat(request) => {
                    let response = self.share(ctx, id).heartbeat(request_ctx, request)?;
                    ctx.reply(waiter, Response::Heartbeat(response));
                    Ok(())
                }
                Request::Describe(_) => {
                    ctx.reply(waiter, self.describe_share_group(ctx, id));
                    Ok(())
                }
                Request::AlterOffsets(request) => {
                    self.share(ctx, id).alter_offsets(request_ctx, request)
                }
                Request::DeleteOffsets(request) => {
                    self.share(ctx, id).delete_offsets(request_ctx, request)
                }
            });
        if let Err((error, message)) = result {
            ctx.reply(
                waiter,
                request
                    .empty_response()
                    .with_error(error, Some(message.into())),
            );
        }
    }

    fn share_group(&self, id: &str) -> Result<&ShareGroup, Rejection> {
        self.share
            .groups
            .get(id)
            .ok_or(match self.groups.contains_key(id) {
                true => (
                    ErrorCode::GROUP_ID_NOT_FOUND,
                    "The group is not a share group.",
                ),
                false => (
                    ErrorCode::GROUP_ID_NOT_FOUND,
                    "The share group does not exist.",
                ),
            })
    }

    /// Validates a request, and checks that its share group exists or that it may create one.
    fn admit_share_request(
        &self,
        ctx: &mut CoordinatorContext,
        id: &Str,
        request: &Request,
    ) -> Result<(), Rejection> {
        let may_create = if let Request::Heartbeat(request) = request {
            heartbeat::validate(ctx, request)
                .map_err(|message| (ErrorCode::INVALID_REQUEST, message))?;
            request.member_epoch == heartbeat::JOIN
        } else {
            admin::check_id(id)?;
            matches!(request, Request::AlterOffsets(_))
        };
        if !may_create || self.share.contains(id) || self.groups.contains_key(id) {
            return self.share_group(id).map(drop);
        }
        let rejection = (
            ErrorCode::POLICY_VIOLATION,
            "The coordinator has reached a limit, and accepts no new group.",
        );
        self.check_limits(ctx, id).map_err(|_| rejection)
    }
}

impl ShareGroups {
    pub(crate) fn contains(&self, id: &str) -> bool {
        self.groups.contains_key(id)
    }

    /// The number of groups, as their limit counts them.
    pub(crate) fn weight(&self) -> usize {
        self.groups.weight()
    }

    pub(crate) fn weight_of(&self, id: &str) -> usize {
        self.groups.weight_of(id)
    }

    pub(crate) fn partition_count(&self) -> usize {
        self.partitions
    }

    /// The sorted topic names of a member.
    pub(crate) fn subscription(&self, id: &Str, member: &Str) -> Option<&[Str]> {
        let member = self.groups.get(id)?.members.get(member)?;
        Some(&member.metadata.subscribed_topic_names)
    }

    /// Starts the sessions after a load, and repeats what the previous coordinator has left
    /// unfinished.
    pub(crate) fn resume(&self, ctx: &CoordinatorContext, timers: &mut Timers<crate::Timer>) {
        for (id, group) in self.groups.iter() {
            let deadline = ctx.now.mono + settings(ctx, id).session_timeout;
            for member in group.members.keys() {
                timers.set(Timer::Session(id.clone(), member.clone()).into(), deadline);
            }
            timers.set(Timer::Partitions(id.clone()).into(), ctx.now.mono);
        }
    }

    /// Some topics were created, extended or deleted.
    pub(crate) fn on_topics(
        &mut self,
        ctx: &CoordinatorContext,
        timers: &mut Timers<crate::Timer>,
    ) {
        for (id, group) in self.groups.range_mut::<Str, _>(..) {
            group.is_stale = true;
            if group.stored.has_deleted_topic(ctx.image) {
                timers.set(Timer::Partitions(id.clone()).into(), ctx.now.mono);
            }
        }
    }
}

impl ShareContext<'_, '_> {
    pub(crate) fn on_timer(&mut self, timer: &Timer) {
        match timer {
            Timer::Session(group, member) => {
                decision!(
                    self.ctx.out,
                    Subject::Group(group.clone()),
                    "evicts a member",
                    EvictionReason::SessionTimeout.clause(),
                    member
                );
                let evicted = GroupEvent::MemberEvicted {
                    member: member.clone(),
                    reason: EvictionReason::SessionTimeout,
                };
                self.report(evicted);
                self.remove_member(member, RebalanceReason::MemberEvicted);
            }
            Timer::Partitions(_) => self.update_partitions(),
            Timer::Request(_) => self.fail_request(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        }
    }

    fn report(&mut self, event: GroupEvent) {
        self.ctx.out.event(Event::Group(self.id.clone(), event));
    }

    fn group_mut(&mut self) -> &mut ShareGroup {
        let group = self.share.groups.get_mut(self.id);
        group.expect("the caller has found or written the group")
    }
}

/// An error code and its message.
type Rejection = (ErrorCode, &'static str);

impl From<Timer> for crate::Timer {
    fn from(timer: Timer) -> crate::Timer {
        crate::Timer::Share(timer)
    }
}

fn settings(ctx: &CoordinatorContext, id: &Str) -> trialog_metadata::ShareSettings {
    trialog_metadata::ShareSettings::of(ctx.config, ctx.image, id)
}

/// The partitions of each topic, as messages nest them.
fn by_topic<T>(partitions: &Partitions, entry: impl Fn(Uuid, Vec<i32>) -> T) -> Vec<T> {
    let all = Vec::from_iter(partitions);
    let topics = all.chunk_by(|a, b| a.0 == b.0);
    topics
        .map(|topic| entry(topic[0].0, topic.iter().map(|(_, index)| *index).collect()))
        .collect()
}

fn of_topic(partitions: &Partitions, topic: Uuid) -> impl Iterator<Item = (Uuid, i32)> {
    partitions.range((topic, 0)..=(topic, i32::MAX)).copied()
}
