//! Routes between the transaction coordinator, the marker sender, the verifier and the handlers that wait for them.

use trialog_base::config::Config;
use trialog_base::io::{Cx, Wake};
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_txn::channels::{Channels, Sent};
use trialog_txn::markers::MarkerSender;
use trialog_txn::verification::Verifier;
use trialog_wire::{AddPartitionsToTxnRequest, InitProducerIdRequest, WriteTxnMarkersRequest};

use super::{Node, Phase};
use crate::api::context::RequestContext;
use crate::api::coordinator_request;
use crate::api::delayed::Progress;
use crate::api::transactions::coordinator::submit_with_spare;
use crate::api::transactions::split::{self, Shape};
use crate::api::transactions::write_txn_markers::write_marker;

/// This broker's requests for transactions, to itself or to other brokers.
#[derive(Clone, Debug)]
pub(super) struct Outbound {
    pub channels: Channels,
    pub markers: MarkerSender,
    pub verifier: Verifier,
}

impl Outbound {
    pub fn new(config: &Config) -> Outbound {
        Outbound {
            channels: Channels::new(config),
            markers: MarkerSender::default(),
            verifier: Verifier::default(),
        }
    }

    pub fn on_wakeup(&mut self, cx: &mut Cx) {
        self.channels.peers.on_wakeup(cx);
        self.markers.on_wakeup(cx.now.mono);
        self.verifier.on_wakeup(cx.now.mono);
    }

    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let deadlines = [self.markers.next_deadline(), self.verifier.next_deadline()];
        let deadlines = deadlines.into_iter().flatten().map(|at| (at, Wake::Peers));
        deadlines.chain(self.channels.peers.next_wakeup()).min()
    }

    /// Passes on the responses of other brokers. True if there were any.
    fn take_replies(&mut self, cx: &mut Cx) -> bool {
        let mut progressed = false;
        while let Some((sent, reply)) = self.channels.next_reply() {
            progressed = true;
            match sent {
                Sent::Markers(sent) => {
                    let response = reply.and_then(|a| a.read::<WriteTxnMarkersRequest>());
                    self.markers.on_response(cx, sent, response);
                }
                Sent::Verifications(sent) => {
                    let response = reply.and_then(|a| a.read::<AddPartitionsToTxnRequest>());
                    self.verifier.on_response(sent, response);
                }
            }
        }
        progressed
    }
}

impl Node {
    pub(super) fn init_producer_id(
        &mut self,
        cx: &mut Cx,
        ctx: RequestContext,
        request: InitProducerIdRequest,
    ) {
        let ids = &mut self.api.producer_ids;
        if let Some(ctx) = ids.handle(cx, &mut self.conns, &self.config, ctx, &request) {
            self.coordinate(cx, ctx, split::init_producer_id(request));
        }
    }

    /// Advances the markers and verifications by a bounded amount. True if anything progressed.
    pub(super) fn advance_transactions(&mut self, cx: &mut Cx) -> bool {
        self.outbound.channels.abandon_dead_brokers(cx, &self.image);
        self.outbound.take_replies(cx) | self.poll_markers(cx) | self.poll_verifier(cx)
    }

    fn poll_verifier(&mut self, cx: &mut Cx) -> bool {
        let Outbound {
            channels, verifier, ..
        } = &mut self.outbound;
        while let Some((waiter, what)) = self.api.produce.next_verification() {
            verifier.start(cx, &self.config, waiter, what);
        }
        let coordinator = &mut self.coordinators.transactions;
        let progressed = verifier.poll(cx, &mut logs!(self), coordinator, channels);
        while let Some((waiter, rejections)) = self.outbound.verifier.next_result() {
            let progress = Progress::Verified(&rejections);
            self.delayed
                .notify(cx, &mut handler_env!(self), waiter.request, progress);
        }
        progressed
    }

    /// Passes the requests that have their producer id to the coordinator, and its responses to the requests and the verifier.
    pub(super) fn take_transaction_responses(&mut self, cx: &mut Cx) {
        while let Some((part, spare)) = self.api.producer_ids.next_reserved() {
            submit_with_spare(cx, &mut handler_env!(self), part, spare);
        }
        let (env, delayed) = (&mut handler_env!(self), &mut self.delayed);
        while let Some((waiter, response)) = env.coordinators.transactions.next_response() {
            if let Some(response) =
                coordinator_request::on_response::<Shape>(cx, env, delayed, waiter, response)
            {
                env.verifier.on_local_response(waiter, &response);
                cx.wake(Trigger::Transaction);
            }
        }
    }

    fn poll_markers(&mut self, cx: &mut Cx) -> bool {
        let (coordinators, outbound) = (&mut self.coordinators, &mut self.outbound);
        while let Some((decided_in, ending)) = coordinators.transactions.next_action() {
            outbound.markers.start(cx, decided_in, ending);
        }
        self.phase == Phase::Ready
            && outbound.markers.poll(
                cx,
                &mut logs!(self),
                &mut coordinators.transactions,
                &mut outbound.channels,
                |cx, logs, marker, partition| {
                    write_marker(cx, logs, &mut coordinators.groups, marker, partition)
                },
            )
    }
}
