//! The conditions that a successful heartbeat reports, for as long as they last.

use trialog_wire::Str;
use trialog_wire::streams_group_heartbeat_response::Status;

use super::{Member, StreamsGroup, settings};
use crate::CoordinatorContext;

/// From this version on, clients know [`StatusCode::MissingClientTags`].
const CLIENT_TAGS_FROM: i16 = 1;
/// The most names in the text of a status.
const NAMED_MAX: usize = 3;

/// The code of a status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusCode {
    /// The member's topology epoch is below the group's.
    StaleTopology = 0,
    /// The group has no tasks until these topics exist.
    MissingSourceTopics = 1,
    /// The group has no tasks, because partition counts that must be equal differ.
    IncorrectlyPartitionedTopics = 2,
    /// The group has no tasks until the broker has created these topics.
    MissingInternalTopics = 3,
    /// A member has requested that all members stop.
    ShutdownApplication = 4,
    /// The next target assignment is not due yet.
    AssignmentDelayed = 5,
    /// The member lacks a tag of `streams.rack.aware.assignment.tags`.
    MissingClientTags = 6,
}

impl StatusCode {
    pub(super) fn with(self, detail: impl Into<String>) -> Status {
        Status {
            status_code: self as i8,
            status_detail: Str::sentence(detail.into()),
            ..Default::default()
        }
    }
}

impl StreamsGroup {
    pub(super) fn statuses(
        &self,
        ctx: &CoordinatorContext,
        name: &Str,
        member: &Member,
        version: i16,
    ) -> Vec<Status> {
        let mut statuses = Vec::new();
        let epoch = self
            .topology
            .as_ref()
            .map_or(0, |topology| topology.epoch());
        let member_epoch = member.metadata.topology_epoch;
        if member_epoch < epoch {
            let detail =
                format!("The member has topology epoch {member_epoch}, and the group has {epoch}.");
            statuses.push(StatusCode::StaleTopology.with(detail));
        }
        if self.assignment.assignment_epoch < self.metadata.epoch {
            statuses.push(StatusCode::AssignmentDelayed.with(
                match self.is_in_initial_delay(ctx) {
                    true => "The assignment waits for streams.initial.rebalance.delay.ms.",
                    false => "The assignment waits for streams.assignment.interval.ms.",
                },
            ));
        }
        statuses.extend(
            self.layout
                .as_ref()
                .and_then(|layout| layout.problem.clone()),
        );
        if let Some(requester) = &self.shutdown_requester {
            let detail = format!(
                "Member {requester} has failed, and requested a shutdown of the application."
            );
            statuses.push(StatusCode::ShutdownApplication.with(detail));
        }
        let mut missing = settings::required_tags(ctx, name);
        missing.retain(|key| {
            !member
                .metadata
                .client_tags
                .iter()
                .any(|tag| tag.key == *key)
        });
        if version >= CLIENT_TAGS_FROM && !missing.is_empty() {
            let detail = format!("Set client.tag.KEY for these keys: {}.", summary(missing));
            statuses.push(StatusCode::MissingClientTags.with(detail));
        }
        statuses
    }
}

/// The first few `names`, and the number of the others.
pub(super) fn summary(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(NAMED_MAX).map(|name| name.to_string()));
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
