//! Draws small budgets for responses, and the readers that compete for them.

use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_client::consumer::Settings;
use trialog_sim_env::plan::document::Field;

use super::themes::Theme;
use super::{Context, Ids, connection};
use crate::plan::validate::AGE_MAX;

const FIRST_READER: u64 = 38;

/// The size of each budget, if the seed has small ones. The largest batches exceed the smaller sizes.
pub(super) fn response_bytes(cx: &Context<'_>) -> Option<u64> {
    let mut draws = cx.draws("response memory", 0);
    // Remote blocks are larger than most responses, so they have their own rules for memory.
    let is_for_tiering = cx.themes.includes(Theme::Tiering) && cx.has_variation("small budgets", 3);
    let is_small =
        is_for_tiering || (cx.may_vary() && cx.has_feature(&[Theme::Memory], "small budgets", 3));
    is_small.then(|| draws.pick(&[4000, 4000, 16_000, 64_000]))
}

/// Further consumers for a seed with small budgets. They request as much as real clients do, and
/// their seeks give them a backlog.
pub(super) fn readers(
    cx: &Context<'_>,
    ids: &mut Ids,
    partitions: &[TopicPartition],
) -> Vec<Settings> {
    let count = response_bytes(cx).map_or(0, |_| cx.draws("readers", 0).pick(&[3, 6, 14]));
    let ids = (0..count).map(|_| ids.of(&Field::default(), FIRST_READER));
    ids.map(|id| reader(cx, id, partitions)).collect()
}

fn reader(cx: &Context<'_>, id: u64, partitions: &[TopicPartition]) -> Settings {
    let mut draws = cx.draws("client", id);
    Settings {
        id: id as usize,
        max_wait_ms: draws.pick(&[200, 500, 500, 2000]),
        min_bytes: draws.pick(&[1, 1, 3000, 20_000]),
        max_bytes: 50 << 20,
        partition_max_bytes: 1 << 20,
        sessions: draws.one_in(2),
        lookup_interval: 0,
        seek_interval: draws.pick(&[0, 3000, 10_000]) * MILLISECOND,
        listing_interval: cx.draws("listing", 0).pick(&[0, 300, 1000]) * MILLISECOND,
        pause: 100 * MILLISECOND,
        bytes_per_second: draws.pick(&[0, 1000, 3000, 10_000]),
        stall_percent: draws.pick(&[0, 0, 5, 40]),
        fixed_order: !draws.one_in(4),
        partitions: partitions.to_vec(),
        verifies: false,
        connection: connection(cx, &mut draws, AGE_MAX),
    }
}
