//! AlterConfigs and IncrementalAlterConfigs: the checks that precede the controller's decision, and the responses.
//!
//! A broker checks that it could run with its new properties (KIP-226), like Kafka's `ConfigAdminManager`. Unlike Kafka's, a controller
//! listener does too, so that it stores nothing that would be reported as set but not enforced. There are no loggers to configure.
//!
//! A remote controller gets only the resources that have passed the broker's checks: Kafka's
//! controller does not repeat them, and would take a null value for a deletion.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::acl::Operation::AlterConfigs;
use trialog_base::collect::map_of;
use trialog_base::config::dynamic;
use trialog_base::config::{Config, Dynamic, Level};
use trialog_base::io::{CloseWhy, Cx};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_controller::{Alteration, ApiError, Change, Controller, Operation, Outcome};
use trialog_metadata::{Image, Resource};
use trialog_wire::frame::LENGTH_BYTES;
use trialog_wire::{
    AlterConfigsRequest, AlterConfigsResponse, ApiKey, DecodeError, ErrorCode,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, Request, Str,
    alter_configs_response, decode_response, incremental_alter_configs_response, request_frame,
};

use crate::api::authorization::Gate;
use crate::api::connection::Response;
use crate::api::context::RequestContext;
use crate::instrumentation::Mutant;

/// A request with more resources closes its connection, because even an error for each would take too much memory.
const RESOURCES_MAX: usize = 100_000;

/// The state of the node that received the request.
#[derive(Clone, Copy, Debug)]
pub struct Receiver<'a> {
    /// `server.properties`.
    pub file: &'a Config,
    /// The configuration in effect.
    pub config: &'a Config,
    /// The committed metadata.
    pub image: &'a Image,
    /// The request came on a controller listener.
    pub as_controller: bool,
    /// A broker has checked the request and sent it in an Envelope.
    pub is_forwarded: bool,
    /// Another node will decide the request.
    pub forwards: bool,
    /// The client has AlterConfigs on the cluster.
    pub may_alter_brokers: bool,
}

/// The next step for a valid alteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remaining {
    Nothing,
    Decision,
}

type ResourceResult = (Resource, Result<(), ApiError>);

/// The result of the checks that precede admission, unless the request passes them unchanged.
#[derive(Debug)]
pub enum Screened {
    /// Nothing is left for the controller.
    Done(Response),
    /// Only some of the resources go to a remote controller.
    Partly(Remainder),
}

/// A request without the resources that this node has decided.
#[derive(Clone, Debug)]
pub struct Remainder {
    /// Header and body, for the controller.
    pub frame: Bytes,
    /// All resources of the original request. Those in `frame` have no result yet.
    results: Vec<(Resource, Option<Result<(), ApiError>>)>,
}

/// Handles AlterConfigs, which replaces all properties of a resource.
pub fn handle(
    request: &AlterConfigsRequest,
    node: Receiver<'_>,
    controller: &mut Controller,
    mutants: &mut Mutants,
) -> Outcome<AlterConfigsResponse> {
    let all = alterations(request);
    let outcome = node.decide(all, request.validate_only, controller, mutants);
    Outcome {
        records: outcome.records,
        response: build_response(outcome.response),
    }
}

/// Removes the resources of an AlterConfigs that must not reach the controller.
pub fn check(
    cx: &mut Cx,
    ctx: &RequestContext,
    request: &AlterConfigsRequest,
    node: Receiver,
) -> Option<Screened> {
    check_size(request.resources.len()).or_else(|| {
        let alterations = node.forwards.then(|| alterations(request))?;
        node.check_before_forwarding(cx, ctx, alterations, |kept| AlterConfigsRequest {
            resources: Vec::from_iter(kept.iter().map(|index| request.resources[*index].clone())),
            validate_only: request.validate_only,
            ..Default::default()
        })
    })
}

fn check_size(resources: usize) -> Option<Screened> {
    (resources > RESOURCES_MAX).then(|| {
        let why =
            format!("the request alters {resources} resources, too many to fit in a response");
        Screened::Done(Response::Close(CloseWhy::Malformed(why)))
    })
}

fn alterations(request: &AlterConfigsRequest) -> Vec<Alteration> {
    let alterations = request.resources.iter().map(|resource| {
        let changes = resource.configs.iter().map(|config| Change {
            name: config.name.clone(),
            operation: Operation::Set as i8,
            value: config.value.clone(),
        });
        Alteration {
            resource: named(resource.resource_type, &resource.resource_name),
            changes: changes.collect(),
            replaces: true,
        }
    });
    alterations.collect()
}

fn build_response(results: Vec<ResourceResult>) -> AlterConfigsResponse {
    let response = |(resource, result): ResourceResult| {
        let (error_code, error_message) = error_fields(result);
        alter_configs_response::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.kind,
            resource_name: resource.name,
            ..Default::default()
        }
    };
    AlterConfigsResponse {
        responses: results.into_iter().map(response).collect(),
        ..Default::default()
    }
}

/// Handles IncrementalAlterConfigs.
pub fn handle_incremental(
    request: &IncrementalAlterConfigsRequest,
    node: Receiver<'_>,
    controller: &mut Controller,
    mutants: &mut Mutants,
) -> Outcome<IncrementalAlterConfigsResponse> {
    let all = incremental_alterations(request);
    let outcome = node.decide(all, request.validate_only, controller, mutants);
    Outcome {
        records: outcome.records,
        response: build_incremental_response(outcome.response),
    }
}

/// As [`check`], for IncrementalAlterConfigs.
pub fn check_incremental(
    cx: &mut Cx,
    ctx: &RequestContext,
    request: &IncrementalAlterConfigsRequest,
    node: Receiver,
) -> Option<Screened> {
    check_size(request.resources.len()).or_else(|| {
        let alterations = node.forwards.then(|| incremental_alterations(request))?;
        node.check_before_forwarding(cx, ctx, alterations, |kept| {
            IncrementalAlterConfigsRequest {
                resources: Vec::from_iter(
                    kept.iter().map(|index| request.resources[*index].clone()),
                ),
                validate_only: request.validate_only,
                ..Default::default()
            }
        })
    })
}

fn incremental_alterations(request: &IncrementalAlterConfigsRequest) -> Vec<Alteration> {
    let alterations = request.resources.iter().map(|resource| {
        let changes = resource.configs.iter().map(|config| Change {
            name: config.name.clone(),
            operation: config.config_operation,
            value: config.value.clone(),
        });
        Alteration {
            resource: named(resource.resource_type, &resource.resource_name),
            changes: changes.collect(),
            replaces: false,
        }
    });
    alterations.collect()
}

fn build_incremental_response(results: Vec<ResourceResult>) -> IncrementalAlterConfigsResponse {
    let response = |(resource, result): ResourceResult| {
        let (error_code, error_message) = error_fields(result);
        incremental_alter_configs_response::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.kind,
            resource_name: resource.name,
            ..Default::default()
        }
    };
    IncrementalAlterConfigsResponse {
        responses: results.into_iter().map(response).collect(),
        ..Default::default()
    }
}

fn named(kind: i8, name: &Str) -> Resource {
    let name = name.clone();
    Resource { kind, name }
}

fn error_fields(result: Result<(), ApiError>) -> (ErrorCode, Option<Str>) {
    match result {
        Ok(()) => (ErrorCode::NONE, None),
        Err(error) => (error.code, error.text()),
    }
}

fn malformed(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, why)
}

/// The response of either API.
fn encode(cx: &mut Cx, ctx: &RequestContext, results: Vec<ResourceResult>) -> Response {
    if ctx.api == ApiKey::AlterConfigs {
        Response::encode(cx, ctx, &build_response(results))
    } else {
        Response::encode(cx, ctx, &build_incremental_response(results))
    }
}

/// The results in a response of either API.
fn decode(ctx: &RequestContext, body: Bytes) -> Result<Vec<ResourceResult>, DecodeError> {
    macro_rules! results {
        ($request:ty) => {{
            let (_, response) = decode_response::<$request>(body, ctx.version)?;
            Vec::from_iter(response.responses.into_iter().map(|result| {
                let message = result.error_message.as_deref().map(str::to_owned);
                let outcome = match result.error_code {
                    ErrorCode::NONE => Ok(()),
                    code => Err(ApiError { code, message }),
                };
                (named(result.resource_type, &result.resource_name), outcome)
            }))
        }};
    }
    Ok(if ctx.api == ApiKey::AlterConfigs {
        results!(AlterConfigsRequest)
    } else {
        results!(IncrementalAlterConfigsRequest)
    })
}

/// How often the request names each resource.
fn count_resources(alterations: &[Alteration]) -> BTreeMap<Resource, usize> {
    let mut count = BTreeMap::new();
    for alteration in alterations {
        *count.entry(alteration.resource.clone()).or_default() += 1;
    }
    count
}

fn repeated_resource() -> ApiError {
    malformed("Each resource must appear at most once.")
}

/// No property may appear twice, and only a deletion may lack a value.
fn check_changes(alteration: &Alteration) -> Result<(), ApiError> {
    let mut names = BTreeSet::new();
    let changes = alteration.changes.iter();
    if !changes.clone().all(|change| names.insert(&change.name)) {
        return Err(malformed("Error due to duplicate config keys"));
    }
    let nulls = changes
        .filter(|change| change.value.is_none() && change.operation != Operation::Delete as i8);
    let nulls: Vec<&str> = nulls.map(|change| change.name.as_str()).collect();
    if !nulls.is_empty() {
        let why = format!("Null value not supported for : {}", nulls.join(", "));
        return Err(malformed(why));
    }
    Ok(())
}

impl Remainder {
    /// The client's response, given the controller's response to `frame`.
    pub fn merge(self, cx: &mut Cx, ctx: &RequestContext, body: Bytes) -> Response {
        let mut decided = match decode(ctx, body) {
            Ok(results) => map_of(results),
            Err(error) => return Response::malformed(cx, &error),
        };
        let omitted = || {
            let why = "The controller has returned no result for this resource.";
            Err(ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, why))
        };
        let results = self.results.into_iter().map(|(resource, result)| {
            let result = result.or_else(|| decided.remove(&resource));
            (resource, result.unwrap_or_else(omitted))
        });
        encode(cx, ctx, results.collect())
    }
}

impl Receiver<'_> {
    /// Runs the checks that a remote controller leaves to this node. `reduced` builds the request
    /// with only the resources at the given indexes.
    fn check_before_forwarding<R: Request>(
        self,
        cx: &mut Cx,
        ctx: &RequestContext,
        alterations: Vec<Alteration>,
        reduced: impl FnOnce(&[usize]) -> R,
    ) -> Option<Screened> {
        let count = count_resources(&alterations);
        let results = Vec::from_iter(alterations.into_iter().map(|alteration| {
            let is_logger = alteration.resource.kind == Resource::BROKER_LOGGER;
            let checked = if count[&alteration.resource] > 1 {
                Err(repeated_resource())
            } else if is_logger && !self.may_alter_brokers {
                // A denial precedes the errors of loggers, and the controller reports it.
                Ok(Remaining::Decision)
            } else if alteration.resource.kind == Resource::BROKER && !self.may_alter_brokers {
                // The errors of the validation would reveal this broker's configuration.
                check_changes(&alteration).and_then(|()| Err(self.deny(cx, ctx)))
            } else {
                self.check_at_broker(&alteration)
            };
            let is_decided = checked != Ok(Remaining::Decision);
            (alteration.resource, is_decided.then(|| checked.map(drop)))
        }));
        let kept = Vec::from_iter((0..results.len()).filter(|index| results[*index].1.is_none()));
        if kept.len() == results.len() {
            return None;
        }
        if kept.is_empty() {
            let results = results.into_iter();
            let results = results.filter_map(|(resource, result)| Some((resource, result?)));
            return Some(Screened::Done(encode(cx, ctx, results.collect())));
        }
        let client_id = Some(ctx.client.id.clone());
        Some(
            match request_frame(ctx.version, ctx.correlation_id, client_id, &reduced(&kept)) {
                Ok(frame) => Screened::Partly(Remainder {
                    frame: frame.to_bytes().slice(LENGTH_BYTES..),
                    results,
                }),
                Err(error) => Screened::Done(Response::unencodable(cx, ctx, &error)),
            },
        )
    }

    /// Reports that the client lacks AlterConfigs on the cluster.
    fn deny(self, cx: &mut Cx, ctx: &RequestContext) -> ApiError {
        let mut gate = Gate::new(ctx, self.config, self.image);
        _ = gate.cluster(AlterConfigs);
        gate.report(cx);
        ApiError::new(
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            "Cluster authorization failed.",
        )
    }

    fn decide(
        self,
        mut alterations: Vec<Alteration>,
        validate_only: bool,
        controller: &mut Controller,
        mutants: &mut Mutants,
    ) -> Outcome<Vec<ResourceResult>> {
        let count = count_resources(&alterations);
        if self.as_controller {
            // Duplicates get a single result.
            let mut seen = BTreeSet::new();
            alterations.retain(|alteration| seen.insert(alteration.resource.clone()));
        }
        let check =
            |alteration: &Alteration| match (count[&alteration.resource], self.as_controller) {
                (1, false) => self.check_at_broker(alteration),
                (1, true) => self.check_at_controller(alteration, mutants),
                (_, false) => Err(repeated_resource()),
                (_, true) => Err(malformed("Duplicate resource.")),
            };
        let checked: Vec<Result<Remaining, ApiError>> = alterations.iter().map(check).collect();
        let left = alterations.iter().zip(&checked);
        let left = left.filter(|(_, checked)| **checked == Ok(Remaining::Decision));
        let left: Vec<&Alteration> = left.map(|(alteration, _)| alteration).collect();
        let by_broker = !self.as_controller || self.is_forwarded;
        let outcome = controller.alter_configs(&left, by_broker, validate_only, mutants);
        let mut decided = outcome.response.into_iter();
        let results = alterations.into_iter().zip(checked);
        let results = results.map(|(alteration, checked)| {
            let result = match checked {
                Ok(Remaining::Decision) => decided.next().unwrap_or(Ok(())),
                Ok(Remaining::Nothing) => Ok(()),
                Err(error) => Err(error),
            };
            (alteration.resource, result)
        });
        Outcome {
            response: results.collect(),
            records: outcome.records,
        }
    }

    fn check_at_controller(
        self,
        alteration: &Alteration,
        mutants: &mut Mutants,
    ) -> Result<Remaining, ApiError> {
        // Stricter than Kafka's controller, where a null value silently restores the default.
        check_changes(alteration)?;
        match alteration.resource.kind {
            Resource::BROKER if !self.is_forwarded => {
                mutate!(mutants, Mutant::SkipBrokerChecksAtController
                    => return Ok(Remaining::Decision));
                self.check_any_node(alteration)
            }
            Resource::BROKER_LOGGER if !alteration.replaces => self.check_loggers(alteration),
            Resource::TOPIC
            | Resource::BROKER
            | Resource::BROKER_LOGGER
            | Resource::CLIENT_METRICS
            | Resource::GROUP => Ok(Remaining::Decision),
            kind => Err(ApiError::new(
                ErrorCode::UNSUPPORTED_VERSION,
                format!("Unknown resource type {kind}."),
            )),
        }
    }

    fn check_at_broker(self, alteration: &Alteration) -> Result<Remaining, ApiError> {
        check_changes(alteration)?;
        match alteration.resource.kind {
            Resource::BROKER_LOGGER if !alteration.replaces => self.check_loggers(alteration),
            Resource::BROKER => self.check_broker(alteration),
            Resource::TOPIC | Resource::CLIENT_METRICS | Resource::GROUP => Ok(Remaining::Decision),
            kind => Err(malformed(format!("Unknown resource type {kind}"))),
        }
    }

    /// Checks the properties of a node, or of all brokers, in a request that no broker has checked.
    fn check_any_node(self, alteration: &Alteration) -> Result<Remaining, ApiError> {
        let name = alteration.resource.name.as_str();
        if name.is_empty() || name == self.file.node_id().to_string() {
            return self.check_broker(alteration);
        }
        // The controller rejects any other name.
        if let Ok(id) = name.parse() {
            let stored = self.image.dynamic(id);
            let changed = alteration.changed(stored.per_broker)?.into_iter();
            let changed: dynamic::Properties = changed
                .filter_map(|(name, value)| Some((name, value?)))
                .collect();
            // A deletion always passes: the node may be unable to start without it.
            if !changed.is_empty() {
                let checked = self.file.check_for_other_node(stored, &changed);
                checked.map_err(malformed)?;
            }
        }
        Ok(Remaining::Decision)
    }

    /// Checks that this broker could run with the altered properties.
    fn check_broker(self, alteration: &Alteration) -> Result<Remaining, ApiError> {
        let (id, name) = (self.file.node_id(), alteration.resource.name.as_str());
        if !name.is_empty() && name.parse::<i32>().is_err() {
            let why = format!("Node id must be an integer, but it is: {name}");
            return Err(malformed(why));
        }
        if !name.is_empty() && name != id.to_string() {
            let why = format!("Unexpected broker id, expected {id}, but received {name}");
            return Err(malformed(why));
        }
        let stored = self.image.dynamic(id);
        let (level, before) = match name {
            "" => (Level::AllBrokers, stored.all),
            _ => (Level::OneBroker, stored.per_broker),
        };
        let mut after = dynamic::fit(level, before);
        for (name, value) in alteration.changed(&after)? {
            match value {
                Some(value) => after.insert(name, value),
                None => after.remove(&name),
            };
        }
        let dynamic = match level {
            Level::AllBrokers => Dynamic {
                all: &after,
                ..stored
            },
            Level::OneBroker => Dynamic {
                per_broker: &after,
                ..stored
            },
        };
        let checked = self.file.check_dynamic(self.config, dynamic, level);
        checked.map_err(malformed)?;
        after.retain(|name, _| {
            alteration
                .changes
                .iter()
                .any(|change| change.name == **name)
        });
        let changes = self.file.security_changes(&after, true);
        if !changes.is_empty() {
            return Err(malformed(format!(
                "Trialog reads security settings only from server.properties, and reloads key and trust stores when their files change. Cannot update these configs dynamically: [{}]",
                changes.join(", ")
            )));
        }
        Ok(Remaining::Decision)
    }

    fn check_loggers(self, alteration: &Alteration) -> Result<Remaining, ApiError> {
        let (id, name) = (self.file.node_id(), &alteration.resource.name);
        match name.parse::<i32>() {
            Ok(requested) if requested == id => {}
            Ok(requested) => {
                let why = format!("Unexpected node id. Expected {id}, but received {requested}");
                return Err(malformed(why));
            }
            Err(_) => {
                let why = format!("Node id must be an integer, but it is: {name}");
                return Err(malformed(why));
            }
        }
        let Some(change) = alteration.changes.first() else {
            return Ok(Remaining::Nothing);
        };
        Err(match Operation::from_id(change.operation) {
            Some(Operation::Set | Operation::Delete) => ApiError::new(
                ErrorCode::INVALID_CONFIG,
                format!("Logger {} does not exist!", change.name),
            ),
            Some(list @ (Operation::Append | Operation::Subtract)) => malformed(format!(
                "{} operation is not allowed for the BROKER_LOGGER resource",
                list.name()
            )),
            None => malformed(format!("Unknown operations type {}", change.operation)),
        })
    }
}
