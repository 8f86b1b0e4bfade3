//! Lets a request that changes nothing wait for the memory of its response.
//!
//! A few bytes can request megabytes, and the size is known only once the response is built. If it
//! does not fit, it is discarded, and the request runs again when that size is reserved for it. No
//! handler has to count memory, and none runs more than twice.

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::work::Received;
use trialog_wire::ApiKey;
use trialog_wire::ids::ConnId;

use super::Connections;
use crate::api::context::RequestContext;
use crate::api::response_memory::Charge;
use crate::instrumentation::Mark;

/// A running request that can be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Query {
    frame: Bytes,
    received_at: Instant,
    /// Its response was discarded, so no handler has it any more.
    is_postponed: bool,
}

impl Query {
    pub fn of(ctx: &RequestContext, frame: &Bytes) -> Option<Query> {
        is_query(ctx.api).then(|| Query {
            frame: frame.clone(),
            received_at: ctx.received_at,
            is_postponed: false,
        })
    }
}

/// The APIs that only read. Those that brokers send to each other are left out, because a broker
/// must not wait for clients.
pub(super) fn is_query(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::ConsumerGroupDescribe
            | ApiKey::DescribeAcls
            | ApiKey::DescribeClientQuotas
            | ApiKey::DescribeConfigs
            | ApiKey::DescribeGroups
            | ApiKey::DescribeLogDirs
            | ApiKey::DescribeProducers
            | ApiKey::DescribeShareGroupOffsets
            | ApiKey::DescribeTopicPartitions
            | ApiKey::DescribeTransactions
            | ApiKey::DescribeUserScramCredentials
            | ApiKey::FindCoordinator
            | ApiKey::ListConfigResources
            | ApiKey::ListGroups
            | ApiKey::ListPartitionReassignments
            | ApiKey::ListTransactions
            | ApiKey::Metadata
            | ApiKey::OffsetFetch
            | ApiKey::ShareGroupDescribe
            | ApiKey::StreamsGroupDescribe
    )
}

impl Connections {
    /// Queues a query for the memory of the response that it has just built.
    pub(super) fn postpone(&mut self, cx: &mut Cx, ctx: &RequestContext, charge: &Charge) {
        let running = self.running(ctx.conn, ctx.id);
        let query = running.and_then(|running| running.query.as_mut());
        query.expect("the query is running").is_postponed = true;
        cx.out.mark(Mark::QueryPostponed);
        self.memory.wait(cx, ctx, charge.budget, charge.bytes());
    }

    /// Makes the postponed query of a connection its next request again, if it has one.
    pub fn requeue_postponed(&mut self, conn: ConnId) {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return;
        };
        let postponed = (connection.running)
            .pop_front_if(|first| first.query.as_ref().is_some_and(|query| query.is_postponed));
        if let Some(running) = postponed
            && let Some(query) = running.query
        {
            self.requests
                .release(running.bytes - query.frame.len() as u64);
            self.waiting += 1;
            let request = (Received::Frame(query.frame), query.received_at);
            connection.queued.push_front(request);
            self.ready.insert(conn);
            if connection.closing {
                self.drop_queued(conn);
            }
        }
    }
}
