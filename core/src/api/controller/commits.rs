//! Holds the active controller's responses until the records behind them are committed and in the image.

use std::time::Duration;

use trialog_base::event::{AdminChange, Event, Level};
use trialog_base::io::{CloseWhy, Cx};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_controller::Outcome;
use trialog_metadata::features::KRAFT_VERSION;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};
use trialog_wire::{
    BrokerHeartbeatResponse, BrokerRegistrationRequest, CreatePartitionsResponse,
    CreateTopicsResponse, ErrorCode, Message, Str, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use super::new_logs::{HeldResponse, send_when_open};
use super::rejection::explain_features;
use crate::api::audit::UncommittedChanges;
use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::controller_client::MetadataWriter;
use crate::instrumentation::Mutant;

/// A rejected broker retries several times a second, so the reason is logged only this often.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A result of the controller, and what its response has to wait for.
pub struct Decision<M> {
    outcome: Outcome<M>,
    barrier: Barrier,
    /// Topics whose local logs should be open before the response is sent.
    topics: Vec<Str>,
}

enum Barrier {
    None,
    /// The commit of everything appended so far.
    Commit,
    /// The commit of at least one new record, which proves that this controller was still the active one.
    Leadership,
}

impl<M> Decision<M> {
    /// For an administrator, who takes even a response without changes as authoritative.
    pub fn admin(outcome: Outcome<M>) -> Decision<M> {
        Decision {
            outcome,
            barrier: Barrier::Leadership,
            topics: Vec::new(),
        }
    }

    /// For a broker, which learns the result from the metadata.
    pub fn broker(outcome: Outcome<M>) -> Decision<M> {
        Decision {
            barrier: Barrier::Commit,
            ..Decision::admin(outcome)
        }
    }
}

impl Decision<CreateTopicsResponse> {
    pub fn new_topics(outcome: Outcome<CreateTopicsResponse>) -> Self {
        let topics = outcome.response.topics.iter();
        let exist = topics.filter(|topic| {
            matches!(
                topic.error_code,
                ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS
            )
        });
        let topics = exist.map(|topic| topic.name.clone()).collect();
        Decision {
            topics,
            ..Decision::admin(outcome)
        }
    }
}

impl Decision<CreatePartitionsResponse> {
    pub fn new_partitions(outcome: Outcome<CreatePartitionsResponse>) -> Self {
        let topics = outcome.response.results.iter();
        let grown = topics.filter(|topic| topic.error_code == ErrorCode::NONE);
        let topics = grown.map(|topic| topic.name.clone()).collect();
        Decision {
            topics,
            ..Decision::admin(outcome)
        }
    }
}

impl Decision<BrokerHeartbeatResponse> {
    /// Only the permission to shut down waits, because the leader changes behind it must not be undone.
    pub fn heartbeat(response: BrokerHeartbeatResponse) -> Self {
        let barrier = if response.should_shut_down {
            Barrier::Commit
        } else {
            Barrier::None
        };
        let records = Vec::new();
        Decision {
            barrier,
            ..Decision::admin(Outcome { records, response })
        }
    }
}

/// A response whose records are appended.
#[derive(Clone, Debug)]
#[must_use]
pub struct Uncommitted {
    held: HeldResponse,
    /// The offset that the image must reach, if any.
    last: Option<Offset>,
}

impl Uncommitted {
    /// Sends the response once its records are committed.
    pub fn hold(self, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let awaits_commit = self.last.is_some();
        mutate!(cx.mutants, Mutant::AnswerUncommittedMetadata => let awaits_commit = false);
        if !awaits_commit {
            return self.held.send(cx, env.conns);
        }
        delayed.insert(
            cx,
            env.logs.partitions,
            self.held.ctx.id,
            Box::new(self),
            None,
        );
    }
}

impl DelayedOperation for Uncommitted {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        self.last.map(Key::Metadata).into_iter().for_each(visit);
    }

    fn try_complete(&mut self, _: &mut Cx, _: &mut Env, progress: Progress) -> bool {
        // The decision may or may not survive, so the connection is closed.
        if matches!(progress, Progress::Resigned) {
            self.held.response = Response::Close(CloseWhy::NewController);
            self.held.topics.clear();
        }
        true
    }

    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        send_when_open(cx, env, delayed, self.held);
    }
}

/// The responses whose records the controller has not finished writing.
#[derive(Clone, Debug, Default)]
pub struct Commits {
    /// For the audit trail.
    pub changes: UncommittedChanges,
    /// The large creation whose records the controller is still writing.
    creation: Option<HeldResponse>,
    /// Broker registrations whose records the controller is still writing.
    registrations: Vec<(RequestContext, NodeId)>,
    /// No rejected registration is logged before this time.
    log_rejection_at: Instant,
}

impl Commits {
    /// Appends the records of a decision. Returns its response, unless the controller has more records to write for it.
    pub fn submit<M: Message + 'static>(
        &mut self,
        cx: &mut Cx,
        writer: &mut MetadataWriter,
        ctx: RequestContext,
        decision: Decision<M>,
    ) -> Option<Uncommitted> {
        cx.wake(Trigger::Controller);
        let Decision {
            outcome,
            barrier,
            topics,
        } = decision;
        let response = Response::encode(cx, &ctx, &outcome.response);
        let held = HeldResponse {
            ctx,
            response,
            topics,
        };
        let last = match barrier {
            Barrier::None => None,
            Barrier::Leadership if writer.controller.is_creating() => {
                self.creation = Some(held);
                return None;
            }
            Barrier::Leadership if outcome.records.is_empty() => writer.confirm_leadership(cx),
            Barrier::Leadership => writer.append(cx, &outcome.records).inspect(|last| {
                let epoch = writer.quorum.epoch();
                self.changes.on_batch_appended(&held.ctx, epoch, *last);
            }),
            Barrier::Commit => writer.append(cx, &outcome.records),
        };
        Some(Uncommitted { held, last })
    }

    /// Handles UpdateFeatures.
    pub fn update_features(
        &mut self,
        cx: &mut Cx,
        writer: &mut MetadataWriter,
        ctx: &RequestContext,
        request: &UpdateFeaturesRequest,
    ) -> Decision<UpdateFeaturesResponse> {
        let previous = writer.quorum.kraft_version();
        let (outcome, upgrade) = writer.update_features(cx, request, ctx.version);
        if let Some(appended) = upgrade {
            let change = AdminChange::Feature {
                name: KRAFT_VERSION.into(),
                level: writer.quorum.kraft_version(),
                previous,
            };
            self.changes.on_control_appended(ctx, appended, change);
        }
        Decision::admin(outcome)
    }

    /// Handles BrokerRegistration. The broker epoch is known only after the controller has written the registration.
    pub fn register_broker(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        writer: &mut MetadataWriter,
        ctx: RequestContext,
        request: &BrokerRegistrationRequest,
    ) -> Vec<Uncommitted> {
        cx.wake(Trigger::Controller);
        if let Some(rejection) = writer.start_registration(cx, request) {
            if rejection.error_code == ErrorCode::UNSUPPORTED_VERSION
                && self.log_rejection_at <= cx.now.mono
            {
                self.log_rejection_at = cx.now.mono + REJECTION_LOG_INTERVAL;
                let message = explain_features(request, writer.controller.image());
                cx.out.event(Event::Note {
                    level: Level::Error,
                    message,
                });
            }
            conns.respond(cx, &ctx, &rejection);
            return Vec::new();
        }
        self.registrations.push((ctx, NodeId(request.broker_id)));
        self.finish_registrations(cx, writer)
    }

    /// Returns the responses to registrations once the controller has no records left to write.
    pub fn finish_registrations(
        &mut self,
        cx: &mut Cx,
        writer: &mut MetadataWriter,
    ) -> Vec<Uncommitted> {
        let mut responses = Vec::new();
        if writer.controller.is_settled() {
            for (ctx, broker) in std::mem::take(&mut self.registrations) {
                let decision = Decision::broker(writer.finish_registration(broker));
                responses.extend(self.submit(cx, writer, ctx, decision));
            }
        }
        responses
    }

    /// The last record of a large creation was appended at `last`.
    pub fn on_creation_appended(
        &mut self,
        epoch: LeaderEpoch,
        last: Option<Offset>,
    ) -> Option<Uncommitted> {
        let held = self.creation.take()?;
        if let Some(last) = last {
            self.changes.on_batch_appended(&held.ctx, epoch, last);
        }
        Some(Uncommitted { held, last })
    }

    /// This node is no longer the active controller. Its uncommitted decisions may or may not survive, so their connections are closed.
    pub fn on_resigned(&mut self, cx: &mut Cx, conns: &mut Connections) {
        let held = self.creation.take().into_iter();
        let registrations = self.registrations.drain(..).map(|(ctx, _)| ctx);
        for ctx in held.map(|held| held.ctx).chain(registrations) {
            conns.complete(cx, &ctx, Response::Close(CloseWhy::NewController));
        }
    }
}
