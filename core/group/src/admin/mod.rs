//! The admin APIs of groups: ListGroups, DescribeGroups and DeleteGroups.

use trialog_base::event::AdminChange;
use trialog_wire::delete_groups_response::DeletableGroupResult;
use trialog_wire::describe_groups_response::DescribedGroup;
use trialog_wire::list_groups_response::ListedGroup;
use trialog_wire::{ErrorCode, GroupMetadataKey, Str};

use super::{CoordinatorContext, Group, Groups, RequestContext, Response};

/// From this version on, DescribeGroups returns an error for an unknown group.
const GROUP_ID_NOT_FOUND_FROM: i16 = 6;

/// Accessors common to all group types.
impl Group {
    /// The group type, as Kafka spells it.
    fn type_name(&self) -> &'static str {
        match self {
            Group::Classic(_) => "classic",
            Group::Consumer(_) => "consumer",
            Group::Streams(_) => "streams",
        }
    }

    fn state(&self) -> &'static str {
        match self {
            Group::Classic(group) => group.state(),
            Group::Consumer(group) => group.state(),
            Group::Streams(group) => group.state(),
        }
    }

    fn protocol_type(&self) -> &str {
        match self {
            Group::Classic(group) => group.protocol_type(),
            Group::Consumer(_) => "consumer",
            Group::Streams(_) => "streams",
        }
    }

    /// Whether a member of the group is subscribed to `topic`.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Group::Classic(group) => group.is_subscribed_to(topic),
            Group::Consumer(group) => group.is_subscribed_to(topic),
            Group::Streams(group) => group.is_subscribed_to(topic),
        }
    }

    /// Whether the group has no members.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Group::Classic(group) => group.is_empty(),
            Group::Consumer(group) => group.state() == "Empty",
            Group::Streams(group) => group.member_count() == 0,
        }
    }
}

impl Groups {
    pub(super) fn list_groups(
        &self,
        latest: &Groups,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        states: &[Str],
        types: &[Str],
    ) {
        // Kafka trims whitespace from the state filter, but not from the type filter.
        let passes = |group_state: &str, group_type: &str| {
            let is_state = |state: &Str| state.trim_ascii().eq_ignore_ascii_case(group_state);
            let is_type = |type_name: &Str| type_name.eq_ignore_ascii_case(group_type);
            (states.is_empty() || states.iter().any(is_state))
                && (types.is_empty() || types.iter().any(is_type))
        };
        let groups = self
            .groups
            .iter()
            .map(|(name, group)| (name, latest.visible(name, group)));
        let groups = groups.filter(|(_, group)| passes(group.state(), group.type_name()));
        let listed = groups.map(|(name, group)| ListedGroup {
            group_id: name.clone(),
            protocol_type: Str::from(group.protocol_type().to_string()),
            group_state: group.state().into(),
            group_type: group.type_name().into(),
            ..Default::default()
        });
        ctx.reply(
            request_ctx.waiter,
            Response::ListGroups(Ok(listed.chain(self.share.list(passes)).collect())),
        );
    }

    pub(super) fn describe_group(
        &self,
        latest: &Groups,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        name: Str,
    ) {
        let unknown = |message: String| {
            let dead = DescribedGroup {
                group_id: name.clone(),
                group_state: "Dead".into(),
                ..Default::default()
            };
            if request_ctx.version < GROUP_ID_NOT_FOUND_FROM {
                return dead;
            }
            DescribedGroup {
                error_code: ErrorCode::GROUP_ID_NOT_FOUND,
                error_message: Some(Str::sentence(message)),
                ..dead
            }
        };
        let committed = self.groups.get(&name);
        let described = match committed.map(|group| latest.visible(&name, group)) {
            Some(Group::Classic(group)) => group.describe(&name),
            Some(Group::Consumer(_) | Group::Streams(_)) => {
                unknown(format!("Group {name} is not a classic group."))
            }
            None => unknown(format!("Group {name} not found.")),
        };
        ctx.reply(request_ctx.waiter, Response::DescribeGroup(described));
    }

    pub(super) fn delete_group(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        name: Str,
    ) {
        let error_code = match self.groups.get(&name) {
            None => ErrorCode::GROUP_ID_NOT_FOUND,
            Some(group) if !group.is_empty() => ErrorCode::NON_EMPTY_GROUP,
            Some(_) => {
                self.offsets.delete_all(ctx, &name);
                self.delete_records(ctx, &name);
                let change = AdminChange::GroupDeleted(name.clone());
                ctx.audit(|| request_ctx.requester(), [change]);
                ErrorCode::NONE
            }
        };
        let result = DeletableGroupResult {
            group_id: name,
            error_code,
            ..Default::default()
        };
        ctx.reply(request_ctx.waiter, Response::DeleteGroup(result));
    }

    /// Writes the tombstones of a group that has no members and no offsets.
    pub(super) fn delete_records(&mut self, ctx: &mut CoordinatorContext, name: &Str) {
        match self.groups.get(name) {
            Some(Group::Classic(_)) => {
                ctx.unstored_bytes.push((name.clone(), 0));
                // Like Kafka, write a tombstone even for a simple group, which has offsets but no group record.
                let key = GroupMetadataKey {
                    group: name.clone(),
                    ..Default::default()
                };
                self.put(ctx, key, None);
            }
            Some(Group::Streams(_)) => self.delete_streams_group(ctx, name),
            Some(Group::Consumer(group)) => {
                // Reverse order: the group's metadata record is written first and deleted last.
                for (key, _) in group.records(name).into_iter().rev() {
                    self.put(ctx, key, None);
                }
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests;
