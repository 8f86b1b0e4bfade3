//! The inputs and outputs of one step of the model.
//!
//! The protocol leaves a few choices to the coordinator: new member ids, target assignments, and when to resolve a regular expression.
//! The model reads these from the coordinator's decision and validates them. It predicts everything else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::config::{BrokerKey, Config};
use trialog_base::time::{ExpiryTime, Instant, Now};
use trialog_coordinator::{LogStarts, Record, Waiter};
use trialog_group::Response;
use trialog_metadata::{Image, Resource};
use trialog_sim_model::exemptions::Exemption;
use trialog_wire::wire::{ErrorCode, GroupRecordKey, GroupRecordValue, Str};

use super::outcome::{Outcome, Partitions, described_partitions};

/// The output of one coordinator operation: a request, a timer, a load or a metadata change.
#[derive(Clone, Copy, Default)]
pub(super) struct Decision<'a> {
    pub records: &'a [Record],
    pub responses: &'a [(Waiter, Response)],
    /// Descriptions and offsets of the groups afterwards.
    pub state: &'a [Response],
}

pub(super) struct Context<'a> {
    /// The node's clocks, so that deadlines are exact despite drift and pauses.
    pub now: Now,
    pub expiry: ExpiryTime,
    pub image: &'a Image,
    pub config: &'a Config,
    /// What the leaders of partitions have reported to this node.
    pub log_starts: &'a LogStarts,
    pub decision: Decision<'a>,
    /// The group that the model is working on.
    pub group: Str,
    /// The group does not exist, and a limit forbids creating it.
    pub is_at_limit: bool,
    /// The client may exceed the limits by a quarter.
    pub has_reserve: bool,
    /// The responses that this step must produce.
    pub expected: BTreeMap<Waiter, Outcome>,
    /// The step changed state that must survive a failover.
    pub must_write: bool,
    /// Why a choice of the coordinator is invalid.
    pub invalid_choice: Option<String>,
    /// The exemptions by which the model has followed the coordinator.
    pub exemptions: Vec<Exemption>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        now: Now,
        expiry: ExpiryTime,
        image: &'a Image,
        config: &'a Config,
    ) -> Context<'a> {
        Context {
            now,
            expiry,
            image,
            config,
            log_starts: const { &LogStarts::new() },
            decision: Decision::default(),
            group: Str::EMPTY,
            is_at_limit: false,
            has_reserve: false,
            expected: BTreeMap::new(),
            must_write: false,
            invalid_choice: None,
            exemptions: Vec::new(),
        }
    }

    pub(super) fn after(&self, ms: impl Into<i64>) -> Instant {
        self.now.mono + Duration::from_millis(ms.into().max(0).unsigned_abs())
    }

    pub(super) fn respond(&mut self, waiter: Waiter, outcome: Outcome) {
        self.expected.insert(waiter, outcome);
    }

    /// Fails a waiting request, if there is one.
    pub(super) fn reject(&mut self, waiter: Option<Waiter>, error: ErrorCode) {
        self.expected
            .extend(waiter.map(|waiter| (waiter, Outcome::Code(error))));
    }

    pub(super) fn limit(&self, key: BrokerKey<i64>) -> usize {
        usize::try_from(self.config.get(key)).unwrap_or(0)
    }

    /// A `group.` property of the broker, unless the group overrides it.
    pub(super) fn setting(&self, key: BrokerKey<i64>) -> i64 {
        let resource = Resource {
            kind: Resource::GROUP,
            name: self.group.clone(),
        };
        let value = self
            .image
            .config(&resource)
            .get(key.name.trim_start_matches("group."));
        value
            .and_then(|value| value.parse().ok())
            .unwrap_or_else(|| self.config.get(key))
    }

    /// Whether the migration policy allows an "upgrade" or a "downgrade".
    pub(super) fn allows(&self, direction: &str) -> bool {
        let policy = self.config.group_consumer_migration_policy();
        policy.eq_ignore_ascii_case(direction) || policy.eq_ignore_ascii_case("bidirectional")
    }

    /// The id that the coordinator generated for a request. If it generated none, or reused one, the placeholder causes a mismatch.
    pub(super) fn new_member_id(&self, waiter: Waiter, is_used: impl Fn(&Str) -> bool) -> Str {
        let responses = self
            .decision
            .responses
            .iter()
            .filter(|(to, _)| *to == waiter);
        let mut sources = responses
            .map(|(_, response)| response)
            .chain(self.decision.state);
        let is_new = |id: &&Str| !id.is_empty() && !is_used(id);
        let id = sources.find_map(|source| match source {
            Response::JoinGroup(join) => Some(&join.member_id).filter(is_new),
            Response::ConsumerGroupHeartbeat(heartbeat) => {
                heartbeat.member_id.as_ref().filter(is_new)
            }
            Response::DescribeGroup(group) => group
                .members
                .iter()
                .map(|member| &member.member_id)
                .find(is_new),
            _ => None,
        });
        id.cloned().unwrap_or_else(|| "(a new member id)".into())
    }

    /// The coordinator's description of the group after the operation.
    pub(super) fn description(&self) -> Option<&'a Response> {
        self.decision
            .state
            .iter()
            .find(|response| described_group(response) == Some(&self.group))
    }

    pub(super) fn target_of(&self, id: &Str) -> Partitions {
        let Some(Response::ConsumerGroupDescribe(group)) = self.description() else {
            return Partitions::new();
        };
        let member = group.members.iter().find(|member| member.member_id == *id);
        member
            .map(|member| described_partitions(&member.target_assignment))
            .unwrap_or_default()
    }

    /// The records that this operation wrote, without tombstones.
    fn written(&self) -> impl Iterator<Item = (GroupRecordKey, GroupRecordValue)> {
        self.decision.records.iter().filter_map(|record| {
            let key = GroupRecordKey::decode(record.key.clone()).ok()?;
            let (value, _) = key.decode_value(record.value.clone()?).ok()?;
            Some((key, value))
        })
    }

    /// Checks the stored times from which a later coordinator counts the retention of offsets.
    pub(super) fn check_timestamps(&self) -> Result<(), String> {
        let now_ms = self.now.wall.0;
        for (key, value) in self.written() {
            let stored_ms = match value {
                GroupRecordValue::OffsetCommit(offset) => offset.commit_timestamp,
                GroupRecordValue::GroupMetadata(group) if group.members.is_empty() => {
                    group.current_state_timestamp
                }
                _ => continue,
            };
            if stored_ms != now_ms {
                let subject = match key {
                    GroupRecordKey::OffsetCommit(key) => {
                        format!("the offset of {}-{}", key.topic, key.partition)
                    }
                    _ => "the empty group".to_owned(),
                };
                return Err(format!(
                    "the record of {subject} has the time {stored_ms}, not {now_ms}"
                ));
            }
        }
        Ok(())
    }

    /// Whether the request made the coordinator start this group epoch.
    pub(super) fn started_epoch(&self, epoch: i32) -> bool {
        self.written().any(|(_, value)| matches!(value, GroupRecordValue::ConsumerGroupMetadata(group) if group.epoch == epoch))
    }

    /// The regular expressions of the group that the coordinator resolved in this operation, with their topics.
    pub(super) fn resolved_regexes(&self) -> Vec<(Str, BTreeSet<Str>)> {
        let resolved = self.written().filter_map(|record| match record {
            (
                GroupRecordKey::ConsumerGroupRegularExpression(key),
                GroupRecordValue::ConsumerGroupRegularExpression(value),
            ) if key.group_id == self.group => {
                Some((key.regular_expression, value.topics.into_iter().collect()))
            }
            _ => None,
        });
        resolved.collect()
    }
}

pub(super) fn described_group(response: &Response) -> Option<&Str> {
    match response {
        Response::StreamsGroupDescribe(group) => Some(&group.group_id),
        Response::DescribeGroup(group) => Some(&group.group_id),
        Response::ConsumerGroupDescribe(group) => Some(&group.group_id),
        _ => None,
    }
}

pub(super) fn require(condition: bool, error: ErrorCode) -> Result<(), ErrorCode> {
    if condition { Ok(()) } else { Err(error) }
}
