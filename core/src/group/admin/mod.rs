//! What operators ask of groups: list, describe, delete.

use super::{Asked, Group, Groups, Response, Turn};
use crate::wire::delete_groups_response::DeletableGroupResult;
use crate::wire::describe_groups_response::DescribedGroup;
use crate::wire::list_groups_response::ListedGroup;
use crate::wire::{ErrorCode, GroupMetadataKey, Str};

/// From this version of DescribeGroups on an unknown group is an error.
const UNKNOWN_IS_ERROR: i16 = 6;

/// What groups of every type have.
impl Group {
    /// As Kafka writes the type.
    fn type_name(&self) -> &'static str {
        match self {
            Group::Classic(_) => "classic",
            Group::Consumer(_) => "consumer",
        }
    }

    fn state(&self) -> &'static str {
        match self {
            Group::Classic(group) => group.state(),
            Group::Consumer(group) => group.state(),
        }
    }

    fn protocol_type(&self) -> &str {
        match self {
            Group::Classic(group) => group.protocol_type(),
            Group::Consumer(_) => "consumer",
        }
    }

    /// Does a member of the group read `topic`?
    pub(super) fn reads(&self, topic: &str) -> bool {
        match self {
            Group::Classic(group) => group.reads(topic),
            Group::Consumer(group) => group.reads(topic),
        }
    }

    /// Has the group no members?
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Group::Classic(group) => group.is_empty(),
            Group::Consumer(group) => group.state() == "Empty",
        }
    }
}

impl Groups {
    pub(super) fn list_groups(
        &self,
        latest: &Groups,
        turn: &mut Turn,
        asked: Asked,
        states: &[Str],
        types: &[Str],
    ) {
        // Kafka takes a state with blanks around it, and a type without.
        let passes = |group: &Group| {
            let is_state = |own: &Str| own.trim_ascii().eq_ignore_ascii_case(group.state());
            let is_type = |own: &Str| own.eq_ignore_ascii_case(group.type_name());
            (states.is_empty() || states.iter().any(is_state))
                && (types.is_empty() || types.iter().any(is_type))
        };
        let groups = self
            .groups
            .iter()
            .map(|(name, group)| (name, latest.visible(name, group)));
        let groups = groups.filter(|(_, group)| passes(group));
        let listed = groups.map(|(name, group)| ListedGroup {
            group_id: name.clone(),
            protocol_type: Str::from(group.protocol_type().to_string()),
            group_state: group.state().into(),
            group_type: group.type_name().into(),
            ..Default::default()
        });
        turn.reply(asked.waiter, Response::ListGroups(Ok(listed.collect())));
    }

    pub(super) fn describe_group(&self, latest: &Groups, turn: &mut Turn, asked: Asked, name: Str) {
        let unknown = |message: String| {
            let dead = DescribedGroup {
                group_id: name.clone(),
                group_state: "Dead".into(),
                ..Default::default()
            };
            if asked.version < UNKNOWN_IS_ERROR {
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
            Some(Group::Consumer(_)) => unknown(format!("Group {name} is not a classic group.")),
            None => unknown(format!("Group {name} not found.")),
        };
        turn.reply(asked.waiter, Response::DescribeGroup(described));
    }

    pub(super) fn delete_group(&mut self, turn: &mut Turn, asked: Asked, name: Str) {
        let was_foreign = self.delete_foreign_group(turn, &name);
        let error_code = match self.groups.get(&name) {
            None if was_foreign => ErrorCode::NONE,
            None => ErrorCode::GROUP_ID_NOT_FOUND,
            Some(group) if !group.is_empty() => ErrorCode::NON_EMPTY_GROUP,
            Some(_) => {
                self.delete_all_offsets(turn, &name);
                self.delete_records(turn, &name);
                ErrorCode::NONE
            }
        };
        let result = DeletableGroupResult {
            group_id: name,
            error_code,
            ..Default::default()
        };
        turn.reply(asked.waiter, Response::DeleteGroup(result));
    }

    /// Ends a group without members and offsets.
    pub(super) fn delete_records(&mut self, turn: &mut Turn, name: &Str) {
        match self.groups.get(name) {
            Some(Group::Classic(_)) => {
                // Kafka writes a tombstone for a group of offsets alone, too, although it has no record.
                let key = GroupMetadataKey {
                    group: name.clone(),
                    ..Default::default()
                };
                self.put(turn, key, None);
            }
            Some(Group::Consumer(group)) => {
                // The group itself comes first when it is made, and last when it goes.
                for (key, _) in group.records(name).into_iter().rev() {
                    self.put(turn, key, None);
                }
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests;
