//! Runs a broker's requests on the controller in the same node, with the waits that a remote broker would see.

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::peer::{PeerRequest, PeerResponse};
use trialog_controller::Outcome;
use trialog_quota::MutationBudget;
use trialog_wire::ids::{NodeId, Offset};
use trialog_wire::{ApiKey, Message, response_frame};

use super::writer::MetadataWriter;
use crate::instrumentation::Mutant;

/// The unfinished requests, oldest first.
#[derive(Clone, Debug)]
pub(super) struct LocalCalls<T>(Vec<(T, Call)>);

#[derive(Clone, Debug)]
enum Call {
    /// The controller has not seen the request yet.
    Queued(Box<PeerRequest>),
    /// The controller is writing the registration of this broker.
    Registering(NodeId),
    /// The response is released once the image reaches the offset, or at once without one.
    Decided(Option<PeerResponse>, Option<Offset>),
}

impl<T> LocalCalls<T> {
    pub fn new() -> LocalCalls<T> {
        LocalCalls(Vec::new())
    }

    pub fn push(&mut self, tag: T, request: PeerRequest) {
        self.0.push((tag, Call::Queued(Box::new(request))));
    }

    /// Advances each call, and passes the finished ones to `reply`. True if any advanced.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        writer: &mut MetadataWriter,
        committed: Offset,
        mut reply: impl FnMut(T, Option<PeerResponse>),
    ) -> bool {
        let mut has_advanced = false;
        let finished = self.0.extract_if(.., |(_, call)| {
            if let Some(next) = call.advance(cx, writer) {
                (*call, has_advanced) = (next, true);
            }
            matches!(call, Call::Decided(_, last) if last.is_none_or(|last| last <= committed))
        });
        for (tag, call) in finished {
            if let Call::Decided(response, _) = call {
                reply(tag, response);
            }
        }
        has_advanced
    }

    /// Drops all calls and returns their tags.
    pub fn abort(&mut self) -> impl Iterator<Item = T> {
        self.0.drain(..).map(|(tag, _)| tag)
    }
}

impl Call {
    const FAILED: Call = Call::Decided(None, None);

    /// The next state; `None` if the call has to wait.
    fn advance(&self, cx: &mut Cx, writer: &mut MetadataWriter) -> Option<Call> {
        match self {
            Call::Decided(..) => None,
            _ if !writer.controller.is_active() => Some(Call::FAILED),
            Call::Queued(request) => run(cx, writer, request),
            Call::Registering(broker) => writer.controller.is_settled().then(|| {
                let outcome = writer.finish_registration(*broker);
                commit(cx, writer, ApiKey::BrokerRegistration, &outcome)
            }),
        }
    }
}

fn run(cx: &mut Cx, writer: &mut MetadataWriter, request: &PeerRequest) -> Option<Call> {
    let (api, is_busy) = (request.api(), writer.controller.is_busy());
    Some(match request {
        PeerRequest::BrokerRegistration(request) => match writer.start_registration(cx, request) {
            Some(rejection) => Call::Decided(encode(api, &rejection), None),
            None => Call::Registering(NodeId(request.broker_id)),
        },
        PeerRequest::BrokerHeartbeat(request) => {
            let response = writer.controller.heartbeat(request, cx.now.mono);
            let last = writer.controller.image().offset;
            Call::Decided(
                encode(api, &response),
                response.should_shut_down.then_some(last),
            )
        }
        // A delayed automatic creation could undo a deletion that was requested after it.
        PeerRequest::CreateTopics(_) if is_busy => Call::FAILED,
        _ if is_busy => return None,
        PeerRequest::CreateTopics(request) => {
            let outcome = writer.controller.create_topics(
                request,
                api.latest_stable_version(),
                cx.rng,
                &mut MutationBudget::unlimited(),
            );
            commit(cx, writer, api, &outcome)
        }
        PeerRequest::AlterPartition(request) => {
            let outcome = writer.controller.alter_partition(request, cx.mutants);
            commit(cx, writer, api, &outcome)
        }
        PeerRequest::AssignReplicasToDirs(request) => {
            let outcome = writer.controller.assign_directories(request);
            commit(cx, writer, api, &outcome)
        }
        PeerRequest::AllocateProducerIds(request) => {
            let outcome = writer.allocate_producer_ids(request);
            let call = commit(cx, writer, api, &outcome);
            mutate!(cx.mutants, Mutant::AnswerUncommittedMetadata
                if matches!(call, Call::Decided(..)) => {
                if let Call::Decided(response, _) = call {
                    return Some(Call::Decided(response, None));
                }
            });
            call
        }
        // This is an Envelope from before this node became the controller. Its retry is handled locally.
        _ => Call::FAILED,
    })
}

fn commit<M: Message>(
    cx: &mut Cx,
    writer: &mut MetadataWriter,
    api: ApiKey,
    outcome: &Outcome<M>,
) -> Call {
    writer.append(cx, &outcome.records);
    Call::Decided(
        encode(api, &outcome.response),
        Some(writer.controller.image().offset),
    )
}

/// The response as a remote controller would have sent it.
fn encode<M: Message>(api: ApiKey, response: &M) -> Option<PeerResponse> {
    let version = api.latest_stable_version();
    let frame = response_frame(api, version, 0, response)
        .ok()?
        .to_bytes()
        .slice(4..);
    Some(PeerResponse { version, frame })
}
