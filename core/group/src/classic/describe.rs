//! Read-only queries of a classic group, for the admin and offset APIs.

use trialog_wire::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use trialog_wire::{ErrorCode, Str};

use super::{ClassicGroup, Member, State};

impl ClassicGroup {
    /// `Empty`, `PreparingRebalance`, `CompletingRebalance` or `Stable`.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match self.state {
            State::Empty => "Empty",
            State::PreparingRebalance => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }

    /// `consumer`, `connect`, …; empty for a group that only has offsets.
    #[must_use]
    pub fn protocol_type(&self) -> &str {
        self.protocol_type.as_deref().unwrap_or_default()
    }

    /// Whether the group has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    /// Whether this is a simple group, which only stores offsets: it has never had a member, and has no pending member.
    #[must_use]
    pub fn is_simple(&self) -> bool {
        self.protocol_type.is_none() && self.is_empty() && self.pending.is_empty()
    }

    /// When the group entered its state, in milliseconds since 1970; `None` if it was loaded from a record version without that field.
    #[must_use]
    pub fn current_state_timestamp(&self) -> Option<i64> {
        self.since.map(|since| since.0)
    }

    /// The generation id, which each completed rebalance increments.
    #[must_use]
    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// The protocol selected for this generation, such as `range`.
    #[must_use]
    pub fn protocol(&self) -> Option<&Str> {
        self.protocol.as_ref()
    }

    /// The members, by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&Str, &Member)> {
        self.members.iter()
    }

    /// The group's entry in a DescribeGroups response. The protocol and the members' metadata are included only while the group is stable.
    #[must_use]
    pub fn describe(&self, group: &Str) -> DescribedGroup {
        let agreed = self.protocol.as_ref();
        let agreed = agreed.filter(|_| self.state == State::Stable);
        let members = self
            .members
            .iter()
            .map(|(id, member)| DescribedGroupMember {
                member_id: id.clone(),
                group_instance_id: member.instance.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                member_metadata: member.metadata(agreed),
                member_assignment: member.assignment.clone(),
                ..Default::default()
            });
        DescribedGroup {
            group_id: group.clone(),
            group_state: Str::from_static(self.state()),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol_data: agreed.cloned().unwrap_or_default(),
            members: members.collect(),
            ..Default::default()
        }
    }

    /// Checks that the group can be deleted.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP.
    pub fn check_delete(&self) -> Result<(), ErrorCode> {
        if self.is_empty() {
            Ok(())
        } else {
            Err(ErrorCode::NON_EMPTY_GROUP)
        }
    }

    /// Checks that offsets of the group can be deleted. For a group of consumers, the caller must also check each topic with
    /// [`ClassicGroup::is_subscribed_to`].
    ///
    /// # Errors
    /// NON_EMPTY_GROUP.
    pub fn check_offset_delete(&self) -> Result<(), ErrorCode> {
        if self.has_consumers() {
            return Ok(());
        }
        self.check_delete()
    }

    /// Checks that the member can commit offsets now. `generation` is negative for a client that assigns its partitions manually.
    ///
    /// # Errors
    /// As Kafka's `ClassicGroup.validateOffsetCommit`.
    pub fn check_commit(
        &self,
        member: &str,
        instance: Option<&str>,
        generation: i32,
        _version: i16,
    ) -> Result<(), ErrorCode> {
        if generation < 0 && self.is_empty() {
            return Ok(());
        }
        if generation < 0 && member.is_empty() && instance.is_none() {
            return Err(ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.check_member(member, instance)?;
        if generation != self.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        match self.state {
            // The member has the new generation id, but not yet its assignment.
            State::CompletingRebalance => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            State::Empty | State::PreparingRebalance | State::Stable => Ok(()),
        }
    }

    /// The group's generation, if `member` is in the group.
    pub(crate) fn generation_of(&self, member: &str) -> Option<i32> {
        self.members.contains_key(member).then_some(self.generation)
    }
}
