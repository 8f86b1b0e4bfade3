//! Makes the producers and coordinators of a seed look years old: sequences wrap, epochs run out, idle
//! producers expire, and a coordinator needs many reads to load its partition.
//!
//! The epochs of transactional ids belong to the cluster's sizes, in `producer_epochs`.

use trialog_base::config::Config;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::admin::TaskKind;
use trialog_sim_client::pipeline::{Member, Pipeline, Role};
use trialog_sim_client::producer;

use super::themes::Theme;
use super::{Context, connection};
use crate::plan::{CLIENT_IDS, Plan};

/// Each property, with its values if the internal topics are compacted during the run. A slowed load
/// then outlasts a cleaning pass.
const LOAD_BUFFER_SIZES: [(&str, [&str; 2]); 3] = [
    ("offsets.load.buffer.size", ["200", "400"]),
    ("transaction.state.log.load.buffer.size", ["400", "1000"]),
    ("share.coordinator.load.buffer.size", LONG_LOG_BUFFER_SIZES),
];
/// The values for a log that grows throughout the run.
const LONG_LOG_BUFFER_SIZES: [&str; 2] = ["1000", "2000"];

/// Call it once the plan has its clients and its final clocks.
pub(in crate::plan) fn start_old_ids(cx: &Context<'_>, plan: &mut Plan, config: &Config) {
    if !cx.may_vary() || cx.is_custom() {
        return;
    }
    for producer in &mut plan.clients.producers {
        age_producer(cx, producer);
    }
    age_pipeline(cx, plan, config);
    lengthen_loads(cx, plan);
}

fn age_producer(cx: &Context<'_>, producer: &mut producer::Settings) {
    let mut draws = cx.draws("old producer", producer.id as u64);
    if producer.idempotent && draws.one_in(2) {
        producer.first_sequence = Some(late_sequence(&mut draws, producer.records_max));
    }
    if producer.bumps_epoch && draws.one_in(3) {
        producer.first_epoch = Some(i16::MAX - draws.pick(&[0, 1, 1, 2]));
    }
}

/// A sequence that wraps within a few batches of up to `records_max` records.
fn late_sequence(draws: &mut Draws, records_max: u64) -> i32 {
    let batches = draws.pick(&[1, 3, 10]);
    i32::MAX - draws.below(batches * records_max) as i32
}

fn age_pipeline(cx: &Context<'_>, plan: &mut Plan, config: &Config) {
    let (used_ids, expiry_age_ms) = (plan.clients.ids(), expiry_age_ms(plan, config));
    let Some(pipeline) = plan.clients.pipelines.first_mut() else {
        return;
    };
    for member in &mut pipeline.members {
        let mut draws = cx.draws("old writer", member.id as u64);
        if member.may_begin_late() && !draws.one_in(4) {
            member.first_sequence = Some(late_sequence(&mut draws, 3));
        }
        if matches!(member.role, Role::Source | Role::Copier) && draws.one_in(3) {
            member.backdate_ms = Some(expiry_age_ms);
        }
    }
    let free_id = (0..CLIENT_IDS).rfind(|id| !used_ids.contains(id));
    if let Some(id) = free_id.filter(|_| cx.has_variation("fleet", 2)) {
        add_fleet(cx, pipeline, id, expiry_age_ms);
    }
    if cx.has_variation("frequent producer expiry", 2) {
        let name = "producer.id.expiration.check.interval.ms";
        plan.properties.insert(name.to_owned(), "300".to_owned());
    }
}

/// The age of a timestamp, by a correct clock, at which most nodes expire its producer.
fn expiry_age_ms(plan: &Plan, config: &Config) -> i64 {
    let mut skews_ms = Vec::from_iter(plan.cluster.machines.iter().map(|machine| machine.skew_ms));
    skews_ms.sort_unstable();
    (config.producer_id_expiration_ms() - skews_ms[(skews_ms.len() - 1) / 2]).max(0)
}

fn add_fleet(cx: &Context<'_>, pipeline: &mut Pipeline, id: usize, backdate_ms: i64) {
    let mut draws = cx.draws("fleet settings", 0);
    pipeline.members.push(Member {
        id,
        role: Role::Fleet,
        transaction_version: 1,
        transaction_timeout_ms: 1000,
        interval: Nanos(draws.pick(&[150, 400]) * MILLISECOND),
        rarity: 0,
        first_sequence: None,
        backdate_ms: Some(backdate_ms),
        connection: connection(cx, &mut draws, 0),
    });
}

/// Internal topics with small segments are compacted during the run, and a swap can only fall
/// between two reads of a load if it has several.
fn lengthen_loads(cx: &Context<'_>, plan: &mut Plan) {
    let tasks = &mut plan.clients.admin.tasks;
    let has_coordinators = [Theme::Groups, Theme::Transactions, Theme::Streams];
    if has_coordinators
        .iter()
        .any(|theme| cx.themes.includes(*theme))
        && cx.has_variation("compacted coordinators", 2)
    {
        tasks.insert(TaskKind::RollOffsets);
    }
    let is_compacted = tasks.contains(&TaskKind::RollOffsets);
    if !is_compacted && !cx.has_variation("small load buffers", 4) {
        return;
    }
    for (name, sizes) in LOAD_BUFFER_SIZES {
        let sizes = if is_compacted {
            sizes
        } else {
            LONG_LOG_BUFFER_SIZES
        };
        let bytes = cx.draws(name, 0).pick(&sizes);
        plan.properties.insert(name.to_owned(), bytes.to_owned());
    }
    // A small chunk takes little time, so a load as a whole still fits the deadlines.
    for machine in &mut plan.cluster.machines {
        machine.pace.chunk = machine.pace.chunk.min(MILLISECOND / 2);
    }
}
