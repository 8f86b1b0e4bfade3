//! Routes between the transaction coordinator, the marker sender, the verifier and the handlers that wait for them.

use trialog_base::config::Config;
use trialog_base::io::{Cx, Wake};
use trialog_base::time::Instant;
use trialog_txn::channels::{Channels, Sent};
use trialog_txn::markers::MarkerSender;
use trialog_txn::verification::Verifier;
use trialog_wire::{
    AddPartitionsToTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest,
    WriteTxnMarkersRequest,
};

use super::{Node, Phase};
use crate::api::context::RequestContext;
use crate::api::transactions::split::{self, Split};
use crate::api::transactions::write_txn_markers::write_marker;

/// This broker's requests for transactions, to itself or to other brokers.
#[derive(Clone, Debug)]
pub(super) struct Outbound {
    pub channels: Channels,
    pub markers: MarkerSender,
    verifier: Verifier,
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
            self.transact(cx, ctx, split::init_producer_id(request));
        }
    }

    pub(super) fn txn_offset_commit(
        &mut self,
        cx: &mut Cx,
        ctx: RequestContext,
        request: TxnOffsetCommitRequest,
    ) {
        let (commits, verifier) = (&mut self.api.txn_offsets, &mut self.outbound.verifier);
        let admitted = commits.handle(cx, &mut self.conns, &logs!(self), verifier, ctx, request);
        if let Some((ctx, split)) = admitted {
            self.coordinate(cx, ctx, split);
        }
    }

    /// Finishes a row whose handler returns requests for the transaction coordinator.
    pub(super) fn transact(&mut self, cx: &mut Cx, ctx: RequestContext, split: Split) {
        self.api.transactions.handle(
            cx,
            &mut self.conns,
            &mut logs!(self),
            &mut self.coordinators.transactions,
            &mut self.api.producer_ids,
            ctx,
            split,
        );
    }

    /// Moves every transaction on by a bounded amount. True if anything progressed.
    pub(super) fn poll_transactions(&mut self, cx: &mut Cx) -> bool {
        self.outbound.channels.abandon_dead_brokers(cx, &self.image);
        self.outbound.take_replies(cx)
            | self.poll_markers(cx)
            | self.poll_transaction_coordinator(cx)
            | self.resume_verified_writes(cx)
    }

    fn poll_markers(&mut self, cx: &mut Cx) -> bool {
        let (coordinators, outbound) = (&mut self.coordinators, &mut self.outbound);
        while let Some((decided_in, ending)) = coordinators.transactions.next_action() {
            outbound.markers.start(decided_in, ending);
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

    /// Passes new verifications and producer ids to the coordinator, and its responses back.
    fn poll_transaction_coordinator(&mut self, cx: &mut Cx) -> bool {
        let (api, logs) = (&mut self.api, &mut logs!(self));
        let (coordinator, outbound) = (&mut self.coordinators.transactions, &mut self.outbound);
        let verifier = &mut outbound.verifier;
        while let Some((waiter, what)) = api.produce.next_verification() {
            verifier.start(cx.now.mono, logs.config, waiter, what);
        }
        let mut progressed = verifier.poll(cx, logs, coordinator, &mut outbound.channels);
        while let Some((waiter, id)) = api.producer_ids.next_reserved() {
            progressed = true;
            api.transactions
                .on_producer_id(cx, logs, coordinator, waiter, id);
        }
        while let Some((waiter, response)) = coordinator.next_response() {
            progressed = true;
            verifier.on_local_response(waiter, &response);
            api.transactions
                .on_response(cx, &mut self.conns, logs, waiter, response);
        }
        progressed
    }

    fn resume_verified_writes(&mut self, cx: &mut Cx) -> bool {
        let mut progressed = false;
        while let Some((waiter, rejections)) = self.outbound.verifier.next_result() {
            progressed = true;
            let (api, conns, logs) = (&mut self.api, &mut self.conns, &mut logs!(self));
            let (id, verifier) = (waiter.request, &mut self.outbound.verifier);
            api.produce.on_verified(cx, conns, logs, id, &rejections);
            let commits = &mut api.txn_offsets;
            if let Some((ctx, split)) =
                commits.on_verified(cx, conns, logs, verifier, id, &rejections)
            {
                self.coordinate(cx, ctx, split);
            }
        }
        progressed
    }
}
