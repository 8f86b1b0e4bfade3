//! Holds the active controller's responses until the records behind them are committed and in the image.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::event::{Event, Level};
use trialog_base::io::{CloseWhy, Cx};
use trialog_base::situation::Situation;
use trialog_base::time::Instant;
use trialog_controller::{Outcome, VersionedRecord};
use trialog_wire::ids::{NodeId, Offset, RequestId};
use trialog_wire::{
    BrokerHeartbeatResponse, BrokerRegistrationRequest, CreatePartitionsResponse,
    CreateTopicsResponse, ErrorCode, Message, Str,
};

use super::new_logs::{HeldResponse, NewLogs};
use super::rejection::explain_features;
use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;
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

/// The responses that wait for the metadata log.
#[derive(Clone, Debug, Default)]
pub struct Commits {
    /// By the offset that the image must reach.
    uncommitted: BTreeMap<(Offset, RequestId), HeldResponse>,
    /// The large creation whose records the controller is still writing.
    creation: Option<HeldResponse>,
    /// Broker registrations whose records the controller is still writing.
    registrations: Vec<(RequestContext, NodeId)>,
    /// No rejected registration is logged before this time.
    log_rejection_at: Instant,
    /// Committed creations that wait for their logs.
    pub new_logs: NewLogs,
}

impl Commits {
    /// Appends the records of a decision, and responds once they are committed.
    pub fn submit<M: Message + 'static>(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        writer: &mut MetadataWriter,
        ctx: RequestContext,
        decision: Decision<M>,
    ) {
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
        self.append(cx, conns, writer, held, barrier, &outcome.records);
    }

    fn append(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        writer: &mut MetadataWriter,
        held: HeldResponse,
        barrier: Barrier,
        records: &[VersionedRecord],
    ) {
        let last = match barrier {
            Barrier::None => None,
            Barrier::Leadership if writer.controller.is_creating() => {
                self.creation = Some(held);
                return;
            }
            Barrier::Leadership if records.is_empty() => writer.confirm_leadership(cx),
            Barrier::Leadership | Barrier::Commit => writer.append(cx, records),
        };
        self.hold(cx, conns, held, last);
    }

    fn hold(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        held: HeldResponse,
        last: Option<Offset>,
    ) {
        match last.filter(|_| !cx.mutants.has(Mutant::AnswerUncommittedMetadata)) {
            Some(last) => {
                self.uncommitted.insert((last, held.ctx.id), held);
            }
            None => held.send(cx, conns),
        }
    }

    /// Handles BrokerRegistration. The broker epoch is known only after the controller has written the registration.
    pub fn register_broker(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        writer: &mut MetadataWriter,
        ctx: RequestContext,
        request: &BrokerRegistrationRequest,
    ) {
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
            return conns.respond(cx, &ctx, &rejection);
        }
        self.registrations.push((ctx, NodeId(request.broker_id)));
        self.finish_registrations(cx, conns, writer);
    }

    /// Submits the responses to registrations once the controller has no records left to write.
    pub fn finish_registrations(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        writer: &mut MetadataWriter,
    ) {
        if writer.controller.is_settled() {
            for (ctx, broker) in std::mem::take(&mut self.registrations) {
                let decision = Decision::broker(writer.finish_registration(broker));
                self.submit(cx, conns, writer, ctx, decision);
            }
        }
    }

    /// The last record of a large creation was appended at `last`.
    pub fn on_creation_appended(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        last: Option<Offset>,
    ) {
        if let Some(held) = self.creation.take() {
            self.hold(cx, conns, held, last);
        }
    }

    /// The image includes the metadata log up to `offset`.
    pub fn on_committed(&mut self, cx: &mut Cx, conns: &mut Connections, offset: Offset) {
        while let Some(entry) = self
            .uncommitted
            .first_entry()
            .filter(|entry| entry.key().0 <= offset)
        {
            let held = entry.remove();
            match held.topics.is_empty() {
                true => held.send(cx, conns),
                false => self.new_logs.wait(cx.now.mono, held),
            }
        }
    }

    /// This node is no longer the active controller. Its uncommitted decisions may or may not survive, so their connections are closed.
    pub fn on_resigned(&mut self, cx: &mut Cx, conns: &mut Connections) {
        let held = std::mem::take(&mut self.uncommitted)
            .into_values()
            .chain(self.creation.take());
        let registrations = self.registrations.drain(..).map(|(ctx, _)| ctx);
        for ctx in held.map(|held| held.ctx).chain(registrations) {
            conns.complete(cx, &ctx, Response::Close(CloseWhy::NewController));
        }
    }

    pub fn describe(&self, out: &mut Situation) {
        for (offset, id) in self.uncommitted.keys() {
            out.number(offset.0);
            out.request(*id);
        }
    }
}
