//! The table of reports: each row names a report of `trialog-extension`, and collects its data.
//!
//! Dispatch, authorization and `docs/extensions.md` all derive from this table.

mod activity;
mod hidden;
mod replicas;
mod strays;

use std::time::Duration;

use trialog_base::acl::{Access, Operation, ResourceType};
use trialog_base::io::Cx;
use trialog_base::time::{Now, WallMs};
use trialog_controller::replicas_of_inactive_brokers;
use trialog_extension::report::activity::ActivityReport;
use trialog_extension::report::clock::ClockReport;
use trialog_extension::report::disk::{Disk, DiskReport};
use trialog_extension::report::founding::FoundingReport;
use trialog_extension::report::hidden::HiddenReport;
use trialog_extension::report::import_support::ImportSupport;
use trialog_extension::report::memory::MemoryReport;
use trialog_extension::report::omission::OmissionReport;
use trialog_extension::report::progress::{OffsetAge, ProgressReport};
use trialog_extension::report::replica::ReplicaReport;
use trialog_extension::report::software::SoftwareReport;
use trialog_extension::report::store::StoreReport;
use trialog_extension::report::stray::StrayReport;
use trialog_extension::report::unstarted::UnstartedReport;
use trialog_extension::report::{Report, Right, Spec, Subject};
use trialog_metadata::founding;
use trialog_wire::{DescribeConfigsRequest, Str};

use super::Node;
use crate::api::context::RequestContext;

struct Row {
    spec: Spec,
    delivery: Delivery,
    /// `None` if this broker has no such report.
    text: fn(&Node, Query) -> Option<String>,
}

#[derive(Clone, Copy)]
enum Delivery {
    /// The response waits for memory, like any other for a client.
    Budgeted,
    /// For a small report that brokers send to each other.
    AtOnce,
}

/// The request for a report.
#[derive(Clone, Copy)]
struct Query<'a> {
    now: Now,
    access: Access<'a>,
    /// The name of the requested resource.
    subject: &'a Str,
}

/// Builds [`TABLE`] from lines of the form `Report(delivery): data;`.
macro_rules! reports {
    (|$node:ident, $query:ident| $($report:ident($delivery:ident): $data:expr;)*) => {
        #[allow(unused_variables, reason = "not every report needs both")]
        const TABLE: &[Row] = &[$(Row {
            spec: $report::SPEC,
            delivery: Delivery::$delivery,
            text: |$node, $query| Some($report::encode(&$data)),
        },)*];
    };
}

reports! {
    |node, query|
    ActivityReport(Budgeted): activity::collect(node, query);
    ClockReport(AtOnce): node.clock.report(query.now.mono);
    DiskReport(Budgeted): disks(node, query);
    FoundingReport(Budgeted): FoundingReport(founding::id(&node.image).map(str::to_owned));
    HiddenReport(Budgeted): hidden::collect(node, query);
    ImportSupport(Budgeted): ImportSupport;
    MemoryReport(Budgeted): node.memory_report(query.now.mono);
    OmissionReport(Budgeted): OmissionReport(node.broker.peer_files.warnings(&node.config));
    ProgressReport(Budgeted): progress(node, query).unwrap_or_default();
    ReplicaReport(Budgeted): replicas::collect(node);
    SoftwareReport(Budgeted): SoftwareReport;
    StoreReport(Budgeted): node.remote.as_ref()?.report().clone();
    StrayReport(Budgeted): strays::collect(node);
    UnstartedReport(Budgeted): UnstartedReport(replicas_of_inactive_brokers(&node.image));
}

/// All reports that a broker serves.
pub fn specs() -> impl Iterator<Item = Spec> {
    TABLE.iter().map(|row| row.spec)
}

/// What a client needs for `request` at the broker `node_id`, whether it names a report or not.
pub(super) fn right(request: &DescribeConfigsRequest, node_id: i32) -> Right {
    let spec = specs().find(|spec| spec.requested(request, node_id).is_some());
    spec.map_or(Right::DescribeConfigs, |spec| spec.right)
}

impl Node {
    /// Responds with the report that `request` names, or else with properties.
    pub(super) fn describe_configs(
        &mut self,
        cx: &mut Cx,
        ctx: RequestContext,
        request: DescribeConfigsRequest,
    ) {
        let report = TABLE.iter().find_map(|row| {
            let resource = row.spec.requested(&request, self.config.node_id())?;
            let query = Query {
                now: cx.now,
                access: access!(self, ctx),
                subject: &resource.resource_name,
            };
            if !query.is_allowed(row.spec) {
                return None;
            }
            Some((
                row.delivery,
                row.spec.response(resource, &(row.text)(self, query)?),
            ))
        });
        match report {
            Some((Delivery::Budgeted, response)) => self.conns.respond(cx, &ctx, &response),
            Some((Delivery::AtOnce, response)) => self.conns.respond_at_once(cx, &ctx, &response),
            None => self
                .api
                .listings
                .describe_configs(cx, &mut self.conns, ctx, request),
        }
    }
}

impl Query<'_> {
    /// Whether the client has the right that the report needs. A request may name only a report
    /// once its denied resources are removed. Such a request was checked only for DescribeConfigs,
    /// which does not imply Describe.
    fn is_allowed(self, spec: Spec) -> bool {
        match (spec.right, spec.subject) {
            (Right::None | Right::DescribeConfigs, _) => true,
            (Right::Describe, Subject::Group) => {
                self.access
                    .allows(Operation::Describe, ResourceType::Group, self.subject)
            }
            (Right::Describe, Subject::Broker | Subject::Cluster) => {
                self.access.allows_on_cluster(Operation::Describe)
            }
        }
    }

    fn may_describe(self, topic: &Str) -> bool {
        self.access
            .allows(Operation::Describe, ResourceType::Topic, topic)
    }
}

fn disks(node: &Node, query: Query) -> DiskReport {
    let now = query.now.mono;
    let full = Vec::from_iter(node.store.full_journal_folders(now));
    let disks = node
        .store
        .disk_waits()
        .map(|([path, journal], waits)| Disk {
            path: path.to_owned(),
            journal_path: journal.to_owned(),
            saturated_percent: waits.saturated_percent(now),
            is_journal_full: full.contains(&journal),
        });
    DiskReport(disks.collect())
}

/// `None` unless this broker coordinates the group, and knows the time of its last rebalance.
fn progress(node: &Node, query: Query) -> Option<ProgressReport> {
    let age = |since: WallMs| {
        let age_ms = query.now.wall.0.saturating_sub(since.0);
        Duration::from_millis(age_ms.max(0).unsigned_abs())
    };
    let mut shards = node.groups().machines().map(|(.., groups)| groups);
    let (shard, assigned_at) =
        shards.find_map(|shard| Some((shard, shard.assigned_at(query.subject)?)))?;
    let offsets = shard.offsets_since(query.subject);
    let offsets = offsets.filter(|(topic, ..)| query.may_describe(topic));
    let offsets = offsets.map(|(topic, partition, offset, since)| OffsetAge {
        topic: topic.clone(),
        partition,
        offset,
        unchanged_for: age(since),
    });
    Some(ProgressReport {
        assigned_for: Some(age(assigned_at)),
        offsets: offsets.collect(),
    })
}
