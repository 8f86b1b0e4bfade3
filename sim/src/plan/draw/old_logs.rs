//! Draws what the logs of a real cluster have after years: offsets beyond 32 bits, and segments that
//! each replica has rolled elsewhere.

use trialog_sim_base::names::topic_name;
use trialog_sim_base::old_offsets::draw_first_offset;
use trialog_sim_client::admin::NewTopic;
use trialog_sim_client::gap_importer::OldTopic;
use trialog_sim_env::plan::OldMetadata;

use super::themes::Theme;
use super::topics::{LOOSE, TRIMMED};
use super::{Context, Scale};
use crate::plan::{ADMIN, OldLogs, Plan, PlanError};

/// The features that depend most on how a log is divided into segments.
const SEGMENT_THEMES: [Theme; 4] = [
    Theme::Segments,
    Theme::Compaction,
    Theme::Tiering,
    Theme::Damage,
];

/// The old logs that the plan states, or those of the seed.
pub(in crate::plan) fn old_logs(cx: &Context<'_>, plan: &Plan) -> Result<OldLogs, PlanError> {
    let field = cx.root.get("old_logs");
    let old_logs = field.read()?.unwrap_or_else(|| draw(cx, plan));
    old_logs.validate(&field, plan)?;
    Ok(old_logs)
}

fn draw(cx: &Context<'_>, plan: &Plan) -> OldLogs {
    let mut old_logs = OldLogs::default();
    if cx.is_custom() {
        return old_logs;
    }
    // Only a new cluster gets the default minimum ISR of 2.
    let needs_new_cluster = cx.has_default_replication(&plan.cluster);
    if plan.cluster.dynamic_quorum.is_none()
        && !needs_new_cluster
        && cx.has_variation("has old metadata", 3)
    {
        old_logs.metadata = Some(OldMetadata::draw(&mut cx.draws("old metadata", 0)));
    }
    if !cx.has_variation("has old topics", cx.by_emphasis(&SEGMENT_THEMES, 2, 5, 4)) {
        return old_logs;
    }
    for (index, (name, creator)) in (0..).zip(plan.lasting_topics()) {
        let mut draws = cx.draws("old topic", index);
        let lead_max = draws.pick(&[5, cx.scale.choose(20, 200)]);
        // A deletion waits for the followers' next fetch, and a tiny seed has no time for several.
        let is_slow = cx.nodes > 1 && cx.scale == Scale::Tiny && name != topic_name(TRIMMED[0]);
        // A power loss would take the gap, and leave no offset to check.
        if name != topic_name(LOOSE) {
            old_logs.topics.push(OldTopic {
                name,
                first_offset: draw_first_offset(&mut draws, lead_max),
                deletes_gap: creator == ADMIN && !is_slow && !draws.one_in(3),
            });
        }
    }
    old_logs
}

/// Has the replicas of a topic roll at different offsets. Sizes and timestamps are the same on all of
/// them, but each draws its own jitter for each segment.
pub(super) fn stagger_rolls(cx: &Context<'_>, topic: &mut NewTopic) {
    let is_tiered = topic.configs.contains_key("remote.storage.enable");
    let one_in = if is_tiered {
        2
    } else {
        cx.by_emphasis(&SEGMENT_THEMES, 3, 12, 6)
    };
    let mut draws = cx.draws("staggered rolls", topic.id.into());
    if cx.nodes > 1 && cx.may_vary() && !cx.fixes_any("log.roll.") && draws.one_in(one_in) {
        let drawn = draws.pick(cx.scale.choose(&["1000", "1500"], &["1500", "3000"]));
        let segment_ms = topic.configs.entry("segment.ms".to_owned());
        let jitter_ms = segment_ms.or_insert_with(|| drawn.to_owned()).clone();
        (topic.configs).insert("segment.jitter.ms".to_owned(), jitter_ms);
    }
}
