//! Messages of consumer groups.

use trialog_sim_base::members::{assigned_partitions, short_id};
use trialog_wire::wire::{
    ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, ErrorCode, HeartbeatRequest,
    JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, StreamsGroupHeartbeatRequest, SyncGroupRequest,
};

use super::{Exchange, Part, Parts, each, echo, outcome};

fn member(group: &str, id: &str) -> Part {
    Part::default().group(group).with("member", id)
}

pub fn join(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<JoinGroupRequest>()?;
    let part = match response {
        None => member(&request.group_id, &request.member_id)
            .with("instance", request.group_instance_id.as_deref())
            .with(
                "protocols",
                request
                    .protocols
                    .iter()
                    .map(|protocol| &*protocol.name)
                    .collect::<Vec<_>>(),
            )
            .with("session_timeout_ms", request.session_timeout_ms)
            .with("rebalance_timeout_ms", request.rebalance_timeout_ms),
        Some(response) => {
            member(&request.group_id, &response.member_id).result(response.error_code, |part| {
                part.with("generation", response.generation_id)
                    .with("leader", response.leader == response.member_id)
            })
        }
    };
    Some(vec![part.notable()])
}

pub fn sync(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<SyncGroupRequest>()?;
    let part = member(&request.group_id, &request.member_id)
        .notable()
        .with("generation", request.generation_id);
    let assignments = request.assignments.iter().map(|given| {
        let partitions = assigned_partitions(&given.assignment).unwrap_or_default();
        format!(
            "{}: [{}]",
            short_id(&given.member_id),
            partitions.join(", ")
        )
    });
    Some(vec![match response {
        None if request.assignments.is_empty() => part,
        None => part.with("assignments", assignments.collect::<Vec<_>>()),
        Some(response) => part.result(response.error_code, |part| {
            part.with("assigned", assigned_partitions(&response.assignment))
        }),
    }])
}

pub fn heartbeat(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<HeartbeatRequest>()?;
    let part =
        member(&request.group_id, &request.member_id).with("generation", request.generation_id);
    Some(vec![match response {
        None => part,
        Some(response) => part.error(response.error_code),
    }])
}

pub fn leave(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<LeaveGroupRequest>()?;
    let leaving = |id: &str| member(&request.group_id, id).notable();
    let mut requested: Vec<Part> = request
        .members
        .iter()
        .map(|identity| {
            leaving(&identity.member_id).with("instance", identity.group_instance_id.as_deref())
        })
        .collect();
    if requested.is_empty() {
        requested.push(leaving(&request.member_id));
    }
    Some(outcome(requested, response, |response| {
        let results = match response.members.as_slice() {
            [] => vec![leaving(&request.member_id).error(response.error_code)],
            members => members
                .iter()
                .map(|result| leaving(&result.member_id).error(result.error_code))
                .collect(),
        };
        (response.error_code, results)
    }))
}

pub fn streams_heartbeat(exchange: &Exchange) -> Parts {
    /// The names in a list of tasks, if the message has it.
    macro_rules! names {
        ($list:expr) => {
            $list.map(|list| {
                let mut names = Vec::new();
                for tasks in list {
                    let id = tasks.subtopology_id;
                    names.extend(tasks.partitions.iter().map(|index| format!("{id}_{index}")));
                }
                names
            })
        };
    }
    let (request, response) = exchange.decode::<StreamsGroupHeartbeatRequest>()?;
    let part = member(&request.group_id, &request.member_id);
    let with_tasks = |part: Part, epoch: i32, [active, standby]: [Option<Vec<String>>; 2]| {
        let part = if epoch <= 0 || active.is_some() {
            part.notable()
        } else {
            part
        };
        part.with("epoch", epoch)
            .with("active", active)
            .with("standby", standby)
    };
    Some(vec![match response {
        None => with_tasks(
            part,
            request.member_epoch,
            [names!(request.active_tasks), names!(request.standby_tasks)],
        )
        .with("instance", request.instance_id.as_deref())
        .with("process", request.process_id.as_deref())
        .flag("shutdown", request.shutdown_application),
        Some(response) => part.result(response.error_code, |part| {
            let statuses = response
                .status
                .iter()
                .flatten()
                .map(|status| status.status_detail.to_string());
            with_tasks(
                part,
                response.member_epoch,
                [
                    names!(response.active_tasks),
                    names!(response.standby_tasks),
                ],
            )
            .with("status", Vec::from_iter(statuses))
        }),
    }])
}

pub fn consumer_heartbeat(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<ConsumerGroupHeartbeatRequest>()?;
    let part = member(&request.group_id, &request.member_id);
    let Some(response) = response else {
        let owned = request.topic_partitions.as_ref().map(|topics| {
            exchange.names.partitions(
                topics
                    .iter()
                    .map(|topic| (topic.topic_id, &topic.partitions)),
            )
        });
        let topics = request
            .subscribed_topic_names
            .as_ref()
            .map(|names| names.iter().map(ToString::to_string).collect::<Vec<_>>());
        let part = if request.member_epoch <= 0 || owned.is_some() {
            part.notable()
        } else {
            part
        };
        let part = part
            .with("epoch", request.member_epoch)
            .flag("leave", request.member_epoch < 0)
            .with("instance", request.instance_id.as_deref())
            .with("topics", topics)
            .with("regex", request.subscribed_topic_regex.as_deref())
            .with(
                "rebalance_timeout_ms",
                Some(request.rebalance_timeout_ms).filter(|ms| *ms >= 0),
            )
            .with("owned", owned);
        return Some(vec![part]);
    };
    Some(vec![part.result(response.error_code, |part| {
        let part = part.with("epoch", response.member_epoch);
        let Some(assignment) = &response.assignment else {
            return part;
        };
        let topics = assignment
            .topic_partitions
            .iter()
            .map(|topic| (topic.topic_id, &topic.partitions));
        part.notable()
            .with("assigned", exchange.names.partitions(topics))
    })])
}

pub fn commit(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<OffsetCommitRequest>()?;
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, commit| {
            exchange
                .partition(&topic.name, topic.topic_id, commit.partition_index)
                .group(&request.group_id)
                .with("offset", commit.committed_offset)
                .with("member", &*request.member_id)
                .with("generation", request.generation_id_or_member_epoch)
        },
    );
    Some(echo(requested, response, |response| {
        let results = each(
            &response.topics,
            |topic| &topic.partitions,
            |topic, result| {
                exchange
                    .partition(&topic.name, topic.topic_id, result.partition_index)
                    .group(&request.group_id)
                    .error(result.error_code)
            },
        );
        (ErrorCode::NONE, results)
    }))
}

pub fn fetch_offsets(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<OffsetFetchRequest>()?;
    let groups = request
        .groups
        .iter()
        .map(|group| &group.group_id)
        .chain(request.groups.is_empty().then_some(&request.group_id));
    let requested = groups.map(|group| {
        Part::default()
            .group(group)
            .flag("require_stable", request.require_stable)
    });
    Some(outcome(requested.collect(), response, |response| {
        let mut results = each(
            &response.topics,
            |topic| &topic.partitions,
            |topic, found| {
                exchange
                    .named(&topic.name, found.partition_index)
                    .group(&request.group_id)
                    .error(found.error_code)
                    .with("offset", found.committed_offset)
            },
        );
        for group in &response.groups {
            if group.topics.is_empty() {
                results.push(
                    Part::default()
                        .group(&group.group_id)
                        .error(group.error_code),
                );
            }
            results.extend(each(
                &group.topics,
                |topic| &topic.partitions,
                |topic, found| {
                    exchange
                        .partition(&topic.name, topic.topic_id, found.partition_index)
                        .group(&group.group_id)
                        .error(found.error_code)
                        .with("offset", found.committed_offset)
                },
            ));
        }
        (response.error_code, results)
    }))
}

pub fn delete_offsets(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<OffsetDeleteRequest>()?;
    let part = |topic: &str, index| {
        exchange
            .named(topic, index)
            .group(&request.group_id)
            .notable()
    };
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, partition| part(&topic.name, partition.partition_index),
    );
    Some(outcome(requested, response, |response| {
        let results = each(
            &response.topics,
            |topic| &topic.partitions,
            |topic, result| part(&topic.name, result.partition_index).error(result.error_code),
        );
        (response.error_code, results)
    }))
}

pub fn delete(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<DeleteGroupsRequest>()?;
    let part = |group: &str| Part::default().group(group).notable();
    Some(match response {
        None => request
            .groups_names
            .iter()
            .map(|group| part(group))
            .collect(),
        Some(response) => response
            .results
            .iter()
            .map(|result| part(&result.group_id).error(result.error_code))
            .collect(),
    })
}
