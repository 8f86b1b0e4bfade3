//! Requests that change nothing, and are served from the committed state.
//!
//! A classic group writes only finished generations. So, as in Kafka, the committed state decides whether the group exists, and its
//! members and state come from memory.

use trialog_wire::Str;
use trialog_wire::offset_fetch_request::OffsetFetchRequestGroup;

use super::{CoordinatorContext, Group, Groups, Request, RequestContext, Response, share};

impl Request {
    /// An OffsetFetch with `require_stable` is not a read: it waits for the writes before it.
    pub(super) fn is_read(&self) -> bool {
        matches!(
            self,
            Request::OffsetFetch {
                require_stable: false,
                ..
            } | Request::DescribeGroup(_)
                | Request::StreamsGroupDescribe(_)
                | Request::ConsumerGroupDescribe(_)
                | Request::ListGroups { .. }
                | Request::Share(share::Request::Describe(_))
        )
    }

    /// The request's group id; `None` for ListGroups.
    #[must_use]
    pub fn group_id(&self) -> Option<&Str> {
        Some(match self {
            Request::Share(request) => request.group_id(),
            Request::JoinGroup(request) => &request.group_id,
            Request::SyncGroup(request) => &request.group_id,
            Request::Heartbeat(request) => &request.group_id,
            Request::LeaveGroup(request) => &request.group_id,
            Request::ConsumerGroupHeartbeat(request) => &request.group_id,
            Request::OffsetCommit(request) => &request.group_id,
            Request::TxnOffsetCommit { commit, .. } => &commit.group_id,
            Request::OffsetDelete(request) => &request.group_id,
            Request::OffsetFetch { group, .. } => &group.group_id,
            Request::StreamsGroupHeartbeat(request) => &request.group_id,
            Request::StreamsGroupDescribe(group)
            | Request::DescribeGroup(group)
            | Request::ConsumerGroupDescribe(group)
            | Request::DeleteGroup(group) => group,
            Request::ListGroups { .. } => return None,
        })
    }
}

impl Groups {
    /// Serves a read from `self`, the committed state. `latest` includes uncommitted writes.
    pub(super) fn read(
        &self,
        latest: &Groups,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: Request,
    ) {
        match request {
            Request::OffsetFetch {
                group,
                require_stable,
            } => self.fetch_offsets(ctx, request_ctx, group, require_stable),
            Request::StreamsGroupDescribe(group) => {
                let group = self.describe_streams_group(latest, ctx, group);
                ctx.reply(request_ctx.waiter, Response::StreamsGroupDescribe(group));
            }
            Request::DescribeGroup(group) => self.describe_group(latest, ctx, request_ctx, group),
            Request::ConsumerGroupDescribe(group) => {
                self.describe_consumer_group(ctx, request_ctx, group)
            }
            Request::ListGroups { states, types } => {
                self.list_groups(latest, ctx, request_ctx, &states, &types)
            }
            Request::Share(share::Request::Describe(id)) => {
                ctx.reply(request_ctx.waiter, self.describe_share_group(ctx, &id))
            }
            _ => unreachable!("a write is handled as a read"),
        }
    }

    /// The version of a committed group that a read returns. `self` is the latest state.
    pub(super) fn visible<'a>(&'a self, name: &str, committed: &'a Group) -> &'a Group {
        match (committed, self.groups.get(name)) {
            (Group::Classic(_), Some(latest @ Group::Classic(_))) => latest,
            _ => committed,
        }
    }

    /// The description and the offsets of one group, or of all.
    pub(super) fn inspect(&self, ctx: &CoordinatorContext, only: Option<&Str>) -> Vec<Response> {
        let groups = self
            .groups
            .iter()
            .filter(|(name, _)| only.is_none_or(|only| only == *name));
        let responses = groups.flat_map(|(name, group)| {
            let description = match group {
                Group::Classic(group) => Response::DescribeGroup(group.describe(name)),
                Group::Streams(group) => {
                    Response::StreamsGroupDescribe(group.described(group, name, ctx.image))
                }
                Group::Consumer(group) => {
                    Response::ConsumerGroupDescribe(group.described(name, ctx))
                }
            };
            let all = OffsetFetchRequestGroup {
                group_id: name.clone(),
                topics: None,
                ..Default::default()
            };
            [
                description,
                Response::OffsetFetch(self.fetched(ctx, all, false, false)),
            ]
        });
        responses.collect()
    }
}
