//! Draws Kafka Streams applications.

use trialog_base::config::Config;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::streams::{Application, Settings};
use trialog_sim_env::plan::MetadataVersion;
use trialog_sim_env::plan::document::Field;

use super::themes::Theme;
use super::{Context, Ids, connection};
use crate::plan::{Cluster, PlanError};

/// The applications that the plan lists. Otherwise the seed may draw one.
pub(super) fn items<'a>(cx: &Context<'a>, cluster: &Cluster) -> Result<Vec<Field<'a>>, PlanError> {
    let is_drawn = cx.workloads.streams
        && cluster.metadata_version == MetadataVersion::Latest
        && cx.has_feature(&[Theme::Streams], "streams", 4);
    cx.root
        .get("clients")
        .get("streams")
        .items(usize::from(is_drawn))
}

pub(super) fn application(
    cx: &Context<'_>,
    item: &Field<'_>,
    id: u64,
    client_ids: &mut Ids,
    topics: &[TopicNo],
    config: &Config,
) -> Result<Application, PlanError> {
    let mut draws = cx.draws("streams application", id);
    let mut topics = Vec::from_iter((0..2).filter_map(|_| draws.choose(topics).copied()));
    topics.dedup();
    let drawn = Application {
        id: id as u32,
        topics,
        replication_factor: config.offsets_topic_replication_factor() as i16,
        members: Vec::new(),
    };
    let mut application = item.over(drawn, &["members"])?;
    for item in item.get("members").items(draws.pick(&[2, 2, 3]))? {
        let id = client_ids.of(&item, 54);
        let mut draws = cx.draws("client", id);
        let drawn = Settings {
            id: id as usize,
            threads: draws.pick(&[1, 2, 2]),
            is_static: draws.one_in(3),
            interval: Nanos(draws.pick(&[400, 800]) * MILLISECOND),
            rarity: draws.pick(&[15, 40]),
            connection: connection(cx, &mut draws, 1),
        };
        application.members.push(item.over(drawn, &[])?);
    }
    Ok(application)
}
