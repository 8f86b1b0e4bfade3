//! The API table: for each of Kafka's APIs, the listeners that serve it, where it is decided, the permission that it needs, and its handler.
//!
//! Dispatch, forwarding, ApiVersions and the API reference all derive from this table. An API gets a row once all its versions work.

use trialog_base::acl::Operation::{Alter, AlterConfigs, ClusterAction, Describe, DescribeConfigs};
use trialog_base::io::Cx;
use trialog_controller::{describe_scram_credentials, list_partition_reassignments};
use trialog_group::share::Request as ShareRequest;
use trialog_wire::{ApiKey, ErrorCode};

use super::{Node, reports};
use crate::api::authorization::{
    Cluster, InHandler, Open, admin, groups, records, share, streams, transactions,
};
use crate::api::cluster::{
    api_versions, describe_acls, describe_cluster, describe_topic_partitions,
};
use crate::api::configs::{alter, describe_quotas, list_resources};
use crate::api::context::Incoming;
use crate::api::controller::commits::Decision;
use crate::api::controller::{heartbeat, read_only_election};
use crate::api::delegation_tokens;
use crate::api::groups::share as share_group;
use crate::api::groups::{find_coordinator, split, streams as streams_groups};
use crate::api::quorum;
use crate::api::records::{
    alter_replica_log_dirs, delete_records, describe_log_dirs, list_offsets,
    offset_for_leader_epoch,
};
use crate::api::share::{describe_offsets, fetch as share_fetch, state as share_state};
use crate::api::transactions::{
    add_offsets, describe_producers, split as txn, txn_offset_commit, write_txn_markers,
};

pub use crate::api::cluster::api_versions::served_versions;

#[derive(Clone, Copy)]
pub(super) struct Row {
    listeners: Listeners,
    pub route: Route,
    /// Describes the permission.
    permission: fn() -> String,
    /// Decodes the body, passes the request to [`Node::admit`] and [`Node::authorize`], and runs the handler.
    pub serve: fn(&mut Node, &mut Cx, Incoming),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Listeners {
    Broker,
    Controller,
    Both,
}

/// Where and when the handler runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// On this node, at once.
    Local,
    /// As `Local`. Kafka's brokers forward the request, so it may also arrive in an Envelope.
    LocalOrEnveloped,
    /// On this node, once its controller is free to change the metadata.
    Write,
    /// On the active controller, at once.
    ForwardRead,
    /// On the active controller, once it is free to change the metadata.
    ForwardWrite,
    /// On the leader of the quorum, at once. Only a broker listener forwards the request.
    ForwardToLeader,
}

/// Builds [`row`] from lines of the form `Api(listeners, route, permission[, check]): handler [=> finish];`.
///
/// `permission` is one of `api/authorization`. `check` may reject the decoded request, or parts of it. `finish` is the method in `pipeline.rs` that takes the handler's
/// result; a handler without one completes the request itself.
macro_rules! api_table {
    (
        |$node:ident, $cx:ident, $ctx:ident, $request:ident|
        served { $($api:ident($listeners:ident, $route:ident, $permission:expr $(, $check:expr)?): $handler:expr $(=> $finish:ident)?;)* }
        unsupported { $($unsupported:ident)* }
    ) => {
        /// The match is exhaustive, so a new API in the schemas does not compile until it is listed.
        pub(super) fn row(api: ApiKey) -> Option<Row> {
            match api {
                $(ApiKey::$api => Some(Row {
                    listeners: Listeners::$listeners,
                    route: Route::$route,
                    permission: || $permission.to_string(),
                    serve: |$node, $cx, mut incoming| {
                        let Some(mut $request) = $node.decode($cx, &mut incoming) else { return };
                        let screened = None$(.or({ let $ctx = &incoming.ctx; $check }))?;
                        let Some($ctx) = $node.admit($cx, Route::$route, incoming, screened) else { return };
                        let Some($ctx) = $node.authorize($cx, Route::$route, $ctx, &$permission, &mut $request) else { return };
                        let _result = $handler;
                        $($node.$finish($cx, $ctx, _result);)?
                    },
                }),)*
                $(ApiKey::$unsupported)|* => None,
            }
        }
    };
}

macro_rules! receiver {
    ($node:ident, $ctx:ident) => {
        alter::Receiver {
            file: &$node.file,
            config: &$node.config,
            image: &$node.image,
            as_controller: $ctx.on_controller_listener,
            is_forwarded: $ctx.envelope.is_some(),
            forwards: !$node.controller.is_active(),
            may_alter_brokers: access!($node, $ctx).allows_on_cluster(AlterConfigs),
        }
    };
}

api_table! {
    |node, cx, ctx, request|
    served {
        // Records
        Produce(Broker, Local, records::PRODUCE): node.api.produce.handle(cx, &mut node.conns, &mut logs!(node), &mut node.delayed, ctx, request);
        Fetch(Both, Local, records::FETCH): match ctx.on_controller_listener {
            true => quorum::fetch::fetch(cx, &mut handler_env!(node), &mut node.delayed, ctx, request),
            false => node.fetch(cx, ctx, &request),
        };
        ListOffsets(Broker, Local, records::LIST_OFFSETS): list_offsets::handle(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        DeleteRecords(Broker, Local, records::DELETE_RECORDS): delete_records::handle(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        OffsetForLeaderEpoch(Broker, Local, records::OFFSET_FOR_LEADER_EPOCH): offset_for_leader_epoch::handle(cx, request, &logs!(node)) => respond;
        DescribeLogDirs(Broker, Local, Cluster(Describe)): describe_log_dirs::handle(&request, &node.store, &node.image, &node.config) => respond;
        AlterReplicaLogDirs(Broker, Local, Cluster(Alter)): alter_replica_log_dirs::handle(cx, &ctx.client, &request, &mut logs!(node), &mut node.replicas) => respond;

        // Producers and transactions
        InitProducerId(Broker, Local, transactions::INIT_PRODUCER_ID): node.init_producer_id(cx, ctx, request);
        AddPartitionsToTxn(Broker, Local, transactions::ADD_PARTITIONS): txn::add_partitions(request, ctx.version, &node.image) => coordinate;
        AddOffsetsToTxn(Broker, Local, transactions::ADD_OFFSETS): add_offsets::handle(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        TxnOffsetCommit(Broker, Local, transactions::OFFSET_COMMIT): txn_offset_commit::handle(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        EndTxn(Broker, Local, transactions::END): txn::end(request, ctx.version) => coordinate;
        WriteTxnMarkers(Broker, Local, transactions::WRITE_MARKERS):
            write_txn_markers::handle(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        DescribeProducers(Broker, Local, records::DESCRIBE_PRODUCERS): describe_producers::handle(&request, &logs!(node)) => respond;
        ListTransactions(Broker, Local, InHandler("Lists each TransactionalId with Describe")): txn::list(request) => coordinate;
        DescribeTransactions(Broker, Local, transactions::DESCRIBE): txn::describe(request) => coordinate;

        // Groups
        FindCoordinator(Broker, Local, groups::FIND_COORDINATOR):
            find_coordinator::handle(cx, &request, ctx.version, view!(node, ctx), &mut node.api.auto_creation) => respond;
        JoinGroup(Broker, Local, groups::JOIN): split::join(request) => coordinate;
        SyncGroup(Broker, Local, groups::SYNC): split::sync(request) => coordinate;
        Heartbeat(Broker, Local, groups::HEARTBEAT): split::heartbeat(request) => coordinate;
        LeaveGroup(Broker, Local, groups::LEAVE): split::leave(request) => coordinate;
        ConsumerGroupHeartbeat(Broker, Local, groups::CONSUMER_HEARTBEAT): split::consumer_heartbeat(request) => coordinate;
        OffsetCommit(Broker, Local, groups::OFFSET_COMMIT): split::offset_commit(request) => coordinate;
        OffsetFetch(Broker, Local, groups::OFFSET_FETCH): split::offset_fetch(request, ctx.version) => coordinate;
        OffsetDelete(Broker, Local, groups::OFFSET_DELETE): split::offset_delete(request) => coordinate;
        ListGroups(Broker, Local, InHandler("Lists each Group with Describe, or all with Describe on Cluster")): split::list(request) => coordinate;
        DescribeGroups(Broker, Local, groups::DESCRIBE): split::describe(request) => coordinate;
        ConsumerGroupDescribe(Broker, Local, groups::CONSUMER_DESCRIBE): split::consumer_describe(request) => coordinate;
        StreamsGroupHeartbeat(Broker, Local, streams::HEARTBEAT): streams_groups::heartbeat(cx, request) => coordinate;
        StreamsGroupDescribe(Broker, Local, streams::DESCRIBE): streams_groups::describe(request) => coordinate;
        StreamsGroupTopologyDescriptionUpdate(Broker, Local, streams::UPDATE_DESCRIPTION): streams_groups::update_description(&request) => respond;
        DeleteGroups(Broker, Local, groups::DELETE): split::delete(request) => coordinate;

        // Share groups
        ShareGroupHeartbeat(Broker, Local, share::HEARTBEAT): share_group::single(ShareRequest::Heartbeat(request)) => coordinate;
        ShareGroupDescribe(Broker, Local, share::DESCRIBE): share_group::describe(request) => coordinate;
        AlterShareGroupOffsets(Broker, Local, share::ALTER_OFFSETS): share_group::single(ShareRequest::AlterOffsets(request)) => coordinate;
        DeleteShareGroupOffsets(Broker, Local, share::DELETE_OFFSETS): share_group::single(ShareRequest::DeleteOffsets(request)) => coordinate;
        DescribeShareGroupOffsets(Broker, Local, InHandler("Describe on Group, and Describe on Topic")):
            describe_offsets::handle(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        ShareFetch(Broker, Local, share::FETCH): share_fetch::fetch(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        ShareAcknowledge(Broker, Local, share::ACKNOWLEDGE): share_fetch::acknowledge(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        InitializeShareGroupState(Broker, Local, share::INITIALIZE_STATE): share_state::split::<trialog_wire::InitializeShareGroupStateRequest>(request) => coordinate;
        ReadShareGroupState(Broker, Local, share::READ_STATE): share_state::split::<trialog_wire::ReadShareGroupStateRequest>(request) => coordinate;
        WriteShareGroupState(Broker, Local, share::WRITE_STATE): share_state::split::<trialog_wire::WriteShareGroupStateRequest>(request) => coordinate;
        DeleteShareGroupState(Broker, Local, share::DELETE_STATE): share_state::split::<trialog_wire::DeleteShareGroupStateRequest>(request) => coordinate;
        ReadShareGroupStateSummary(Broker, Local, share::SUMMARIZE_STATE): share_state::split::<trialog_wire::ReadShareGroupStateSummaryRequest>(request) => coordinate;

        // Connection setup and cluster metadata
        ApiVersions(Both, Local, Open): {
            let (controller, kraft_version) = (ctx.on_controller_listener, node.quorum.kraft_version());
            let mut response = api_versions::handle(&request, ctx.version, controller, view!(node, ctx), kraft_version, &apis(controller));
            if !controller && let Some(versions) = node.broker.controller_versions() {
                api_versions::limit_to_controller(&mut response, versions, is_forwarded);
            }
            response
        } => respond;
        SaslHandshake(Both, Local, Open): node.api.logins.handshake(cx, &mut node.conns, ctx, &request);
        SaslAuthenticate(Both, Local, Open): node.api.logins.authenticate(cx, &mut node.conns, ctx, request);
        Metadata(Broker, Local, InHandler("Describe on Topic; to create it, also Create on Topic or on Cluster")):
            node.api.listings.metadata(cx, &mut node.conns, view!(node, ctx), &mut node.api.auto_creation, &ctx, request);
        DescribeTopicPartitions(Broker, Local, InHandler("Describe on Topic")):
            describe_topic_partitions::handle(cx, &ctx, &request, view!(node, ctx)) => respond;
        DescribeCluster(Both, Local, admin::DESCRIBE_CLUSTER): match ctx.on_controller_listener {
            true => describe_cluster::handle_by_controller(&request, ctx.version, view!(node, ctx), &node.quorum),
            false => describe_cluster::handle(&request, ctx.version, view!(node, ctx)),
        } => respond;

        // Configuration
        DescribeConfigs(Both, Local, admin::ConfigsOrReport(reports::right)): node.describe_configs(cx, ctx, request);
        ListConfigResources(Broker, Local, Cluster(DescribeConfigs)): list_resources::handle(&request, ctx.version, &node.image) => respond;
        AlterConfigs(Both, ForwardWrite, admin::ALTER_CONFIGS, alter::check(cx, ctx, &request, receiver!(node, ctx))):
            Decision::admin(alter::handle(&request, receiver!(node, ctx), &mut node.controller, cx.mutants)) => commit;
        IncrementalAlterConfigs(Both, ForwardWrite, admin::INCREMENTAL_ALTER_CONFIGS, alter::check_incremental(cx, ctx, &request, receiver!(node, ctx))):
            Decision::admin(alter::handle_incremental(&request, receiver!(node, ctx), &mut node.controller, cx.mutants)) => commit;
        DescribeClientQuotas(Broker, Local, Cluster(DescribeConfigs)): describe_quotas::handle(&request, &node.image) => respond;
        AlterClientQuotas(Both, ForwardWrite, Cluster(AlterConfigs)): Decision::admin(node.controller.alter_client_quotas(&request)) => commit;

        // Administration
        CreateTopics(Both, ForwardWrite, admin::CREATE_TOPICS): {
            let outcome = node.create_topics(cx, &ctx, &request);
            Decision::new_topics(admin::filter_created(access!(node, ctx), ctx.version, outcome, cx.mutants))
        } => commit;
        CreatePartitions(Both, ForwardWrite, admin::CREATE_PARTITIONS):
            Decision::new_partitions(node.create_partitions(cx, &ctx, &request)) => commit;
        DeleteTopics(Both, ForwardWrite, admin::DELETE_TOPICS): Decision::admin(node.delete_topics(cx, &ctx, &request)) => commit;
        ElectLeaders(Both, ForwardWrite, Cluster(Alter), {
            let is_allowed = access!(node, ctx).allows_on_cluster(Alter);
            read_only_election::screen(cx, &mut logs!(node), ctx, &request, is_allowed)
        }): Decision::admin(node.controller.elect_leaders(&request)) => commit;
        AlterPartitionReassignments(Both, ForwardWrite, Cluster(Alter)):
            Decision::admin(node.controller.alter_partition_reassignments(&request, cx.mutants)) => commit;
        ListPartitionReassignments(Both, ForwardRead, Cluster(Describe)): list_partition_reassignments(&node.image, &request) => respond;
        DescribeUserScramCredentials(Both, Local, Cluster(Describe)): describe_scram_credentials(&node.image, &request) => respond;
        AlterUserScramCredentials(Both, ForwardWrite, Cluster(Alter)): Decision::admin(node.controller.alter_scram_credentials(&request)) => commit;
        UnregisterBroker(Both, ForwardWrite, Cluster(Alter)): Decision::admin(node.controller.unregister_broker(&request)) => commit;
        UnregisterController(Both, ForwardWrite, Cluster(Alter)): Decision::admin(node.controller.unregister_controller(&request)) => commit;
        UpdateFeatures(Both, ForwardWrite, Cluster(Alter)): node.api.commits.update_features(cx, &mut writer!(node), &ctx, &request) => commit;

        // ACLs
        CreateAcls(Both, ForwardWrite, Cluster(Alter)): Decision::admin(node.controller.create_acls(&request, cx.rng)) => commit;
        DeleteAcls(Both, ForwardWrite, Cluster(Alter)): Decision::admin(node.controller.delete_acls(&request)) => commit;
        DescribeAcls(Both, Local, Cluster(Describe)): describe_acls::handle(&request, &node.config, &node.image.acls) => respond;

        // Delegation tokens
        CreateDelegationToken(Both, LocalOrEnveloped, admin::CREATE_DELEGATION_TOKEN): delegation_tokens::create(&request, &ctx, &node.config) => respond;
        RenewDelegationToken(Both, LocalOrEnveloped, Open): delegation_tokens::renew(&request, &ctx, &node.config) => respond;
        ExpireDelegationToken(Both, LocalOrEnveloped, Open): delegation_tokens::expire(&request, &ctx, &node.config) => respond;
        DescribeDelegationToken(Both, Local, Open): delegation_tokens::describe(&request, &ctx, &node.config) => respond;

        // From brokers to the controller
        Envelope(Controller, Local, Cluster(ClusterAction)): node.open_envelope(cx, &ctx, request);
        BrokerRegistration(Controller, Local, Cluster(ClusterAction)): {
            let responses = node.api.commits.register_broker(cx, &mut node.conns, &mut writer!(node), ctx, &request);
            node.hold(cx, responses)
        };
        BrokerHeartbeat(Controller, Local, Cluster(ClusterAction)): {
            let response = heartbeat::handle(cx, &request, &mut node.controller, &node.image);
            if response.error_code == ErrorCode::NONE && node.conns.access(ctx.conn).is_some() {
                node.monitor.on_heartbeat(cx, ctx.conn, &request);
            }
            Decision::heartbeat(response)
        } => commit;
        AllocateProducerIds(Controller, Write, Cluster(ClusterAction)): Decision::broker(writer!(node).allocate_producer_ids(&request)) => commit;
        AlterPartition(Controller, Write, Cluster(ClusterAction)): Decision::broker(node.controller.alter_partition(&request, cx.mutants)) => commit;
        AssignReplicasToDirs(Controller, Write, Cluster(ClusterAction)):
            Decision::broker(node.api.report_order.handle(&ctx, &request, &mut node.controller)) => commit;

        // The metadata quorum
        Vote(Controller, Local, Cluster(ClusterAction)):
            quorum::elections::vote(cx, &mut handler_env!(node), &mut node.delayed, ctx, &request);
        BeginQuorumEpoch(Controller, Local, Cluster(ClusterAction)):
            quorum::elections::begin_epoch(cx, &mut handler_env!(node), &mut node.delayed, ctx, &request);
        EndQuorumEpoch(Controller, Local, Cluster(ClusterAction)):
            quorum::elections::end_epoch(cx, &mut handler_env!(node), &mut node.delayed, ctx, &request);
        FetchSnapshot(Controller, Local, Cluster(ClusterAction)):
            quorum::fetch::fetch_snapshot(cx, &mut handler_env!(node), &mut node.delayed, ctx, request);
        DescribeQuorum(Both, ForwardRead, Cluster(Describe)): quorum::describe::handle(&request, ctx.version, &node.quorum, cx.now) => respond;
        AddRaftVoter(Both, ForwardToLeader, Cluster(Alter)):
            quorum::voters::add(cx, &mut handler_env!(node), &mut node.delayed, ctx, &request);
        RemoveRaftVoter(Both, ForwardToLeader, Cluster(Alter)):
            quorum::voters::remove(cx, &mut handler_env!(node), &mut node.delayed, ctx, &request);
        UpdateRaftVoter(Controller, Local, Cluster(ClusterAction)):
            quorum::voters::update(cx, &mut node.quorum, &mut node.store, &ctx, &request) => respond;
        ControllerRegistration(Controller, Write, Cluster(ClusterAction)): Decision::broker(node.controller.register_controller(&request)) => commit;
    }
    unsupported {
        GetTelemetrySubscriptions PushTelemetry
    }
}

/// The APIs of a controller listener or of a broker listener, ordered by key.
#[must_use]
pub fn apis(controller: bool) -> Vec<ApiKey> {
    let all = ApiKey::ALL.iter().copied();
    all.filter(|api| is_served(controller, *api, api.latest_stable_version()))
        .collect()
}

/// The permission that `api` needs, for the API reference; `None` if it is not served.
#[must_use]
pub fn permission(api: ApiKey) -> Option<String> {
    row(api).map(|row| (row.permission)())
}

/// True if that kind of listener serves this version of `api`.
#[must_use]
pub fn is_served(controller: bool, api: ApiKey, version: i16) -> bool {
    let on_listener = row(api).is_some_and(|row| match row.listeners {
        Listeners::Broker => !controller,
        Listeners::Controller => controller,
        Listeners::Both => true,
    });
    on_listener && served_versions(api).contains(&version)
}

fn is_forwarded(key: i16) -> bool {
    let row = ApiKey::from_code(key).and_then(row);
    row.is_some_and(|row| row.route.forwards())
}

impl Route {
    pub fn forwards(self) -> bool {
        matches!(
            self,
            Route::ForwardRead | Route::ForwardWrite | Route::ForwardToLeader
        )
    }

    pub fn accepts_envelope(self) -> bool {
        self.forwards() || self == Route::LocalOrEnveloped
    }

    pub fn writes(self) -> bool {
        matches!(self, Route::Write | Route::ForwardWrite)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_are_a_subset_of_kafkas() {
        assert!(apis(false).iter().all(|api| api.on_broker()));
        assert!(apis(true).iter().all(|api| api.on_controller()));
    }

    #[test]
    fn the_controller_serves_what_brokers_forward() {
        for api in ApiKey::ALL {
            let forwarded = row(*api).filter(|row| row.route.forwards());
            assert!(
                forwarded.is_none_or(|row| row.listeners == Listeners::Both),
                "{api:?}"
            );
        }
    }
}
