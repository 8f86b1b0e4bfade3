//! `tiering-toggled`: turns off a topic's tiering, or only its uploads, and turns it on again. KIP-950.
//!
//! The first deletes records, so it needs a topic that the plan lets the admin trim. A topic stays
//! as the end of the first phase leaves it.

use trialog_base::config::tiering;
use trialog_metadata::Resource;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::names::topic_name;
use trialog_sim_client::admin::NewTopic;
use trialog_sim_env::{Actor, Stage};
use trialog_sim_trace::Injection;

use super::operator::{Configs, RETRY, configure, is_configured};
use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

const DISABLE: &[(&str, &str)] = &[
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];
const STOP_UPLOADS: &[(&str, &str)] = &[
    ("remote.log.copy.disable", "true"),
    ("local.retention.ms", "-2"),
    ("local.retention.bytes", "-2"),
];

#[derive(Clone, Debug, Default)]
pub struct Toggles(Vec<Toggle>);

#[derive(Clone, Debug)]
struct Toggle {
    topic: Resource,
    off: Configs,
    on: Configs,
    /// `None` until it is first turned off.
    off_until: Option<u64>,
}

impl Actor<Simulation> for Toggles {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        let admin = &plan.clients.admin;
        let topics = plan.topics.iter().filter(|topic| {
            tiering::is_enabled(env.machines[0].config(), &topic.configs)
                && !admin.deleted_topics.contains(&topic.id)
        });
        for topic in topics {
            let may_trim = admin.trimmed_topics.contains(&topic.id);
            self.0.push(Toggle::new(
                topic,
                if may_trim { DISABLE } else { STOP_UPLOADS },
            ));
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        if env.stage != Stage::Safety {
            return;
        }
        let mut has_sent = false;
        for toggle in &self.0 {
            let configs = match toggle.off_until {
                None => continue,
                Some(until) if env.now < until => &toggle.off,
                Some(_) => &toggle.on,
            };
            if !is_configured(env, &toggle.topic, configs) {
                env.host
                    .checker
                    .tiering_toggled(&toggle.topic.name, configs.clone());
                env.host.checker.ledger.store_disturbed(env.now + RETRY);
                configure(env, toggle.topic.clone(), configs);
                has_sent = true;
            }
        }
        if has_sent {
            env.set_timer::<Self>(env.now + RETRY);
        }
    }
}

impl Toggles {
    pub fn disable(&mut self, env: &mut Env, duration: u64, draws: &mut Draws) {
        if let Some(toggle) = draws.choose(&mut self.0) {
            let fault = Fault::TieringToggled.name();
            env.emit_store_fault(|| Injection::Begin { fault });
            env.count(fault);
            toggle.off_until = Some(env.now + duration);
            env.set_timer::<Self>(env.now);
            env.set_timer::<Self>(env.now + duration);
        }
    }
}

impl Toggle {
    fn new(topic: &NewTopic, off: &[(&str, &str)]) -> Toggle {
        let (off, on) = off
            .iter()
            .map(|&(name, value)| {
                let original = topic.configs.get(name).cloned();
                (
                    (name.to_owned(), Some(value.to_owned())),
                    (name.to_owned(), original),
                )
            })
            .unzip();
        Toggle {
            topic: Resource::topic(topic_name(topic.id).into()),
            off,
            on,
            off_until: None,
        }
    }
}
