//! Messages that change topics and their replicas.

use trialog_metadata::Resource;
use trialog_wire::wire::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteTopicsRequest, ElectLeadersRequest, ErrorCode, IncrementalAlterConfigsRequest,
};

use super::{Exchange, Part, Parts, each, echo};

fn topic(name: &str) -> Part {
    let mut part = Part::default().notable();
    part.subject.topic = (!name.is_empty()).then(|| name.to_owned());
    part
}

pub fn create_topics(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<CreateTopicsRequest>()?;
    let requested = request.topics.iter().map(|new| {
        topic(&new.name)
            .with("partitions", new.num_partitions)
            .with("replication_factor", new.replication_factor)
            .flag("validate_only", request.validate_only)
    });
    Some(echo(requested.collect(), response, |response| {
        let results = response
            .topics
            .iter()
            .map(|result| topic(&result.name).error(result.error_code));
        (ErrorCode::NONE, results.collect())
    }))
}

pub fn delete_topics(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<DeleteTopicsRequest>()?;
    let names = request
        .topics
        .iter()
        .filter_map(|old| old.name.as_ref())
        .chain(&request.topic_names);
    Some(echo(
        names.map(|name| topic(name)).collect(),
        response,
        |response| {
            let results = response.responses.iter().map(|result| {
                topic(result.name.as_deref().unwrap_or_default()).error(result.error_code)
            });
            (ErrorCode::NONE, results.collect())
        },
    ))
}

pub fn create_partitions(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<CreatePartitionsRequest>()?;
    let requested = request
        .topics
        .iter()
        .map(|grown| topic(&grown.name).with("partitions", grown.count));
    Some(echo(requested.collect(), response, |response| {
        let results = response
            .results
            .iter()
            .map(|result| topic(&result.name).error(result.error_code));
        (ErrorCode::NONE, results.collect())
    }))
}

pub fn alter_configs(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<IncrementalAlterConfigsRequest>()?;
    let resource = |kind, name: &str| match kind {
        Resource::TOPIC => topic(name),
        Resource::GROUP => Part::default().group(name),
        _ => Part::default(),
    };
    let requested = request.resources.iter().map(|changed| {
        let names: Vec<&str> = changed.configs.iter().map(|config| &*config.name).collect();
        resource(changed.resource_type, &changed.resource_name).with("properties", names)
    });
    Some(echo(requested.collect(), response, |response| {
        let results = response.responses.iter().map(|result| {
            resource(result.resource_type, &result.resource_name).error(result.error_code)
        });
        (ErrorCode::NONE, results.collect())
    }))
}

pub fn reassign(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<AlterPartitionReassignmentsRequest>()?;
    let requested = each(
        &request.topics,
        |topic| &topic.partitions,
        |topic, target| {
            exchange
                .named(&topic.name, target.partition_index)
                .notable()
                .with("replicas", target.replicas.clone())
                .flag("cancel", target.replicas.is_none())
        },
    );
    Some(echo(requested, response, |response| {
        let results = each(
            &response.responses,
            |topic| &topic.partitions,
            |topic, moved| {
                exchange
                    .named(&topic.name, moved.partition_index)
                    .error(moved.error_code)
            },
        );
        (response.error_code, results)
    }))
}

pub fn elect(exchange: &Exchange) -> Parts {
    let (request, response) = exchange.decode::<ElectLeadersRequest>()?;
    let requested = each(
        request.topic_partitions.as_deref().unwrap_or_default(),
        |topic| &topic.partitions,
        |topic, index| {
            exchange
                .named(&topic.topic, *index)
                .notable()
                .flag("unclean", request.election_type == 1)
        },
    );
    Some(echo(requested, response, |response| {
        let results = each(
            &response.replica_election_results,
            |topic| &topic.partition_result,
            |topic, result| {
                exchange
                    .named(&topic.topic, result.partition_id)
                    .error(result.error_code)
            },
        );
        (response.error_code, results)
    }))
}
