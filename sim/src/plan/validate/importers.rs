//! Checks the importers of a plan.

use trialog_base::config::Config;
use trialog_base::config::log::check_topic;
use trialog_sim_client::importer::Settings;

use super::{Checked, Field, Plan, millis};
use crate::plan::CLIENT_IDS;
use crate::plan::draw::is_set_in;

pub(super) fn importer(
    field: &Field<'_>,
    importer: &Settings,
    plan: &Plan,
    config: &Config,
) -> Checked {
    field.within("id", importer.id, 1..=CLIENT_IDS - 1)?;
    field.within("interval", importer.interval, millis(1, 5000))?;
    let (replicas, brokers) = (importer.replication_factor, plan.cluster.brokers as i16);
    field.within("replication_factor", replicas, 1..=brokers)?;
    let is_valid = check_topic(config, &importer.configs).is_ok();
    field.require("configs", is_valid, "expected valid topic properties")?;
    let is_relaxed =
        |properties| is_set_in(properties, "flush.ms") || is_set_in(properties, "flush.messages");
    let is_durable = !config.unclean_leader_election_enable()
        && !importer
            .configs
            .contains_key("unclean.leader.election.enable")
        && !is_relaxed(&plan.properties)
        && !is_relaxed(&importer.configs);
    field.require(
        "configs",
        is_durable,
        "expected a topic and brokers without relaxed flushing and unclean elections",
    )
}
