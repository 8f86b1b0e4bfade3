//! Draws queues: share groups and their clients.

use trialog_base::config::Config;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::queue::{Member, Queue, Role};
use trialog_sim_env::plan::document::Field;
use trialog_sim_env::plan::{Cluster, MetadataVersion};

use super::themes::Theme;
use super::{Context, Ids, connection};
use crate::plan::PlanError;

/// The roles of the members that a plan does not list. Any further ones are workers.
const ROLES: [Role; 5] = [
    Role::Owner,
    Role::Worker,
    Role::Worker,
    Role::StateFuzzer,
    Role::Resetter,
];

/// The queues that the plan lists. Otherwise the seed may draw one.
pub(super) fn items<'a>(cx: &Context<'a>, cluster: &Cluster) -> Result<Vec<Field<'a>>, PlanError> {
    let is_supported = cluster.metadata_version == MetadataVersion::Latest;
    let is_drawn = cx.workloads.queues && cx.has_feature(&[Theme::Queues], "queues", 4);
    let count = usize::from(is_supported && is_drawn);
    cx.root.get("clients").get("queues").items(count)
}

pub(super) fn queue(
    cx: &Context<'_>,
    item: &Field<'_>,
    id: u64,
    client_ids: &mut Ids,
    config: &Config,
) -> Result<Queue, PlanError> {
    let mut draws = cx.draws("queue", id);
    let drawn = Queue {
        id: id as u32,
        partitions: draws.pick(&[1, 1, 2]),
        replication_factor: config.share_coordinator_state_topic_replication_factor() as i16,
        // Without that pipeline, the group subscribes to a topic that never exists.
        pipeline: Some(0),
        tiered: config.remote_log_storage_system_enable() && !item.is_written(),
        from_earliest: !draws.one_in(3),
        read_committed: !draws.one_in(3),
        dead_letters: !draws.one_in(4),
        copies_records: draws.one_in(2),
        members: Vec::new(),
    };
    let mut queue = item.over(drawn, &["members"])?;
    for (index, item) in item
        .get("members")
        .items(draws.pick(&[5, 6, 7]))?
        .iter()
        .enumerate()
    {
        let id = client_ids.of(item, 90);
        let mut draws = cx.draws("client", id);
        let drawn = Member {
            id: id as usize,
            role: ROLES.get(index).copied().unwrap_or(Role::Worker),
            interval: Nanos(draws.pick(&[100, 200, 500]) * MILLISECOND),
            rarity: draws.pick(&[5, 12]),
            connection: connection(cx, &mut draws, 0),
        };
        queue.members.push(item.over(drawn, &[])?);
    }
    Ok(queue)
}
