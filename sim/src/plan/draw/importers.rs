//! Draws the clients that import a topic.

use trialog_base::config::Config;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::importer::Settings;
use trialog_sim_env::plan::document::Field;

use super::themes::Theme;
use super::{Context, Ids};
use crate::plan::{PlanError, Properties};

const FIRST_IMPORTER: u64 = 73;

/// The importers that the plan lists, or those of the seed.
pub(super) fn items<'a>(cx: &Context<'a>) -> Result<Vec<Field<'a>>, PlanError> {
    let is_drawn = cx.workloads.probing
        && !cx.root.is_written()
        && cx.has_feature(&[Theme::Imports], "importers", 6);
    let field = cx.root.get("clients").get("importers");
    field.items(usize::from(is_drawn))
}

pub(super) fn importer(
    cx: &Context<'_>,
    item: &Field<'_>,
    ids: &mut Ids,
    config: &Config,
) -> Result<Settings, PlanError> {
    let id = ids.of(item, FIRST_IMPORTER);
    let mut draws = cx.draws("client", id);
    // The importer reads everything again at the end, whatever the brokers' retention is.
    let mut configs = vec![
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("internal.segment.bytes", draws.pick(&["6000", "50000"])),
    ];
    if config.remote_log_storage_system_enable() {
        configs.push(("remote.storage.enable", "true"));
    }
    let configs = configs.into_iter();
    let drawn = Settings {
        id: id as usize,
        replication_factor: config.offsets_topic_replication_factor() as i16,
        configs: Properties::from_iter(configs.map(|(name, value)| (name.into(), value.into()))),
        interval: Nanos(draws.pick(&[50, 150, 400]) * MILLISECOND),
    };
    item.over(drawn, &[])
}
