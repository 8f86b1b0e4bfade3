//! Draws transactional pipelines.

use trialog_base::config::{Config, broker_key};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::pipeline::{Member, Pipeline, Role};
use trialog_sim_env::plan::document::Field;

use super::themes::Theme;
use super::{Context, Ids, Scale, connection};
use crate::plan::{Cluster, Plan, PlanError};

/// The roles of the members that a plan does not list.
const ROLES: [Role; 5] = [
    Role::Source,
    Role::Copier,
    Role::Reader,
    Role::Copier,
    Role::Source,
];

/// `has_epoch_bumps`: the cluster is at transaction version 2.
pub(super) fn pipeline(
    cx: &Context<'_>,
    item: &Field<'_>,
    id: u64,
    client_ids: &mut Ids,
    cluster: &Cluster,
    config: &Config,
    has_epoch_bumps: bool,
) -> Result<Pipeline, PlanError> {
    let mut draws = cx.draws("pipeline", id);
    // A partition with one replica has no leader while its broker is down, although the coordinator can still end transactions.
    let is_unreplicated = cx.draws("pipeline replicas", id).one_in(4)
        && !cx.is_protected(cluster)
        && (cx.has_clients() || !cx.is_custom());
    let replication_factor = match is_unreplicated {
        true => 1,
        false => config.transaction_state_log_replication_factor() as i16,
    };
    let tiered = config.remote_log_storage_system_enable() && !item.is_written();
    let partitions = draws.pick(&[1, 2, 3]);
    let is_about_compaction = cx.nodes > 1 && cx.themes.includes(Theme::Compaction);
    let compacted = (draws.one_in(2) || is_about_compaction) && !tiered;
    // A marker goes in the third pass after its transaction, and each pass needs a new segment. With
    // short periods, all three fit into a replica's absence.
    let is_eager = compacted
        && replication_factor > 1
        && !cx.is_custom()
        && cx.may_vary()
        && !cx.draws("eager compaction", id).one_in(4);
    let drawn = Pipeline {
        id: id as u32,
        partitions: if is_eager { 1 } else { partitions },
        replication_factor,
        compacted,
        segment_ms: is_eager.then_some(300),
        delete_retention_ms: is_eager.then(|| cx.draws("marker retention", id).pick(&[0, 500])),
        output_retention_bytes: (!is_eager && !cx.is_custom() && cx.may_vary())
            .then(|| {
                cx.draws("output retention", id)
                    .pick(&[None, Some(0), Some(5000)])
            })
            .flatten(),
        tiered,
        members: Vec::new(),
    };
    let mut pipeline = item.over(drawn, &["members"])?;
    // A default workload has a fuzzer, which is the only member in a third of the other pipelines.
    let has_fuzzer = cx.workloads.probing;
    let count = draws.pick(&[3, 4, 5]);
    let members = item
        .get("members")
        .items(if has_fuzzer && draws.one_in(3) && !is_eager {
            0
        } else {
            count
        })?;
    let (timeouts_ms, intervals_ms): (&[_], &[_]) = match cx.scale {
        // An open transaction holds the cleaner up, and only an aborted one frees its marker.
        _ if is_eager => (&[1000], &[80]),
        Scale::Tiny => (&[1000, 2000, 5000], &[80, 150, 400]),
        Scale::Full => (&[2000, 5000, 10_000], &[150, 400, 1000]),
    };
    let unwritten = Field::default();
    let fuzzer = has_fuzzer.then_some((&unwritten, Role::Fuzzer));
    for (item, role) in members.iter().zip(ROLES.into_iter().cycle()).chain(fuzzer) {
        let id = client_ids.of(item, 80);
        let mut draws = cx.draws("client", id);
        let drawn = Member {
            id: id as usize,
            role,
            transaction_version: match (has_epoch_bumps, role) {
                (false, _) => 1,
                (true, Role::Fuzzer) => 2,
                (true, _) => draws.pick(&[1, 2]),
            },
            transaction_timeout_ms: draws.pick(timeouts_ms),
            interval: Nanos(draws.pick(intervals_ms) * MILLISECOND),
            rarity: draws.pick(&[4, 10, 30]),
            first_sequence: None,
            backdate_ms: None,
            connection: connection(cx, &mut draws, 0),
        };
        pipeline.members.push(item.over(drawn, &[])?);
    }
    Ok(pipeline)
}

/// Lets the cleaner keep up with a drawn pipeline whose topics roll often.
pub(in crate::plan) fn hasten_cleaner(cx: &Context<'_>, plan: &mut Plan) {
    if cx.may_vary()
        && plan
            .clients
            .pipelines
            .iter()
            .any(Pipeline::is_cleaned_often)
    {
        let name = broker_key::LOG_CLEANER_BACKOFF_MS.name;
        plan.properties.insert(name.to_owned(), "200".to_owned());
    }
}
