//! The node's part of the streams group APIs: the names of a topology's topics, and the creation of its internal topics. KIP-1071.

use trialog_base::acl::Operation::Create;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_controller::{check_topic_name, is_internal_topic};
use trialog_group::streams::{HeartbeatResult, StatusCode};
use trialog_group::{Request, Response};
use trialog_wire::{
    ErrorCode, Str, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

use super::split::{Shape, Split, Targets};
use crate::api::authorization::Gate;
use crate::api::context::RequestContext;
use crate::api::env::Env;
use crate::instrumentation::Mutant;

/// The `topology_description_status` of a broker without a plugin that stores descriptions.
pub(super) const DESCRIPTION_NOT_STORED: i8 = 1;
/// The most failed creations in the text of a status.
const FAILURES_MAX: usize = 3;

pub fn heartbeat(cx: &mut Cx, request: StreamsGroupHeartbeatRequest) -> Split {
    let checked = check_topic_names(&request);
    mutate!(cx.mutants, Mutant::AcceptInternalTopicInTopology => let checked = Ok(()));
    let targets = match checked {
        Err(why) => Targets::Rejected(Box::new(HeartbeatResult::failure(
            ErrorCode::STREAMS_INVALID_TOPOLOGY,
            Some(why),
        ))),
        Ok(()) => Targets::Groups(vec![(
            request.group_id.clone(),
            Request::StreamsGroupHeartbeat(Box::new(request)),
        )]),
    };
    Split {
        targets,
        shape: Shape::Single,
    }
}

pub fn describe(request: StreamsGroupDescribeRequest) -> Split {
    let shape = Shape::StreamsGroupDescribe {
        operations: request.include_authorized_operations,
        description: request.include_topology_description,
    };
    Split::by_id(shape, request.group_ids, Request::StreamsGroupDescribe)
}

/// Kafka passes a description to a Java plugin. Without one it never requests a description, and rejects one in this way.
pub fn update_description(
    _: &StreamsGroupTopologyDescriptionUpdateRequest,
) -> StreamsGroupTopologyDescriptionUpdateResponse {
    StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        error_message: Some("This broker has no plugin that stores topology descriptions.".into()),
        ..Default::default()
    }
}

/// Every topic in the request's topology.
pub fn topic_names(request: &StreamsGroupHeartbeatRequest) -> impl Iterator<Item = &Str> {
    let subtopologies = request
        .topology
        .iter()
        .flat_map(|topology| &topology.subtopologies);
    subtopologies.flat_map(|subtopology| {
        let internal = subtopology
            .repartition_source_topics
            .iter()
            .chain(&subtopology.state_changelog_topics);
        let named = subtopology
            .source_topics
            .iter()
            .chain(&subtopology.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name))
    })
}

/// A topology must not name a coordinator's topic: it could create that topic with its own properties.
pub fn check_topic_names(request: &StreamsGroupHeartbeatRequest) -> Result<(), String> {
    topic_names(request).try_for_each(|name| match is_internal_topic(name) {
        true => Err(format!("A topology must not use {name}.")),
        false => check_topic_name(name),
    })
}

/// If `part` is a heartbeat's result, starts to create its missing topics, and adds the failures of earlier attempts to its status.
pub(super) fn create_missing_topics(
    cx: &mut Cx,
    env: &mut Env,
    ctx: &RequestContext,
    part: &mut Response,
) {
    let Response::StreamsGroupHeartbeat(result) = part else {
        return;
    };
    let mut statuses = result.response.status.iter_mut().flatten();
    let Some(status) =
        statuses.find(|status| status.status_code == StatusCode::MissingInternalTopics as i8)
    else {
        return;
    };
    mutate!(cx.mutants, Mutant::DropInternalTopicConfigs
        => result.missing_topics.iter_mut().for_each(|topic| topic.configs.clear()));
    let topics = std::mem::take(&mut result.missing_topics);
    let mut gate = Gate::new(ctx, env.logs.config, env.logs.image);
    let may_create_all = gate.access.allows_on_cluster(Create);
    let denied = topics
        .iter()
        .filter(|topic| !may_create_all && gate.topic(Create, &topic.name).is_err());
    let denied = denied.map(|topic| {
        format!(
            " The client needs the Create permission for {}.",
            topic.name
        )
    });
    let mut failures = String::from_iter(denied.take(FAILURES_MAX));
    gate.report(cx);
    if failures.is_empty() {
        let creation = &mut env.handlers.auto_creation;
        let failed = topics.iter().filter_map(|topic| {
            Some(format!(
                " Creating {} failed: {}",
                topic.name,
                creation.last_failure(&topic.name)?
            ))
        });
        failures.extend(failed.take(FAILURES_MAX));
        creation.request_topics(cx, topics, Some(&ctx.client));
    }
    status.status_detail = Str::sentence(format!("{}{failures}", status.status_detail));
}
