//! What one incident did to consumer groups, transactions and share groups.

use serde::Serialize;
use trialog_base::config::replication::{FACTOR, MIN_ISR};
use trialog_base::config::{Config, broker_key};
use trialog_cluster::state_topics::{self, Replication, StateTopic, Weakness};
use trialog_sim::clock::MILLISECOND;
use trialog_sim::committer::Kind;
use trialog_sim::faults::Fault;
use trialog_sim::plan::PlannedFault;
use trialog_sim::{Cause, Plan, Report};

use super::outcome::setting;

/// The figures of all committers of one kind. Scripts rely on the field names.
#[derive(Serialize)]
pub struct Commits {
    pub kind: Kind,
    /// `None` unless they had committed before the incident.
    longest_outage_ms: Option<u64>,
    /// A coordinator has lost what it had acknowledged.
    pub lost_state: bool,
    /// The setting that makes them depend on one broker, or else permits that loss.
    setting: Option<String>,
    /// What that setting means in every incident.
    #[serde(skip)]
    pub warning: Option<String>,
}

pub fn state_topic(kind: Kind) -> StateTopic {
    match kind {
        Kind::Group => state_topics::OFFSETS,
        Kind::Transaction => state_topics::TRANSACTIONS,
        Kind::ShareGroup => state_topics::SHARE_STATE,
    }
}

impl Commits {
    /// The figures of one seed.
    pub fn new(kind: Kind, plan: &Plan, report: &Report) -> Commits {
        let start = plan.faults.iter().filter_map(PlannedFault::time).min();
        let all = report.commits.iter().filter(|(of, _)| *of == kind);
        let mut all = all.map(|(_, commits)| commits);
        let is_tested = (all.clone()).all(|each| each.first_at.is_some_and(|at| Some(at) <= start));
        let longest = all.clone().map(|each| each.longest_wait).max();
        let lost_state = all.any(|each| each.has_lost_state);

        let topic = state_topic(kind);
        let config = plan.cluster.config(&plan.properties);
        let replication = replication(&topic, &config.expect("the plan has run"));
        let weakness = replication.weakness();
        let stopping = weakness.filter(|weakness| *weakness != Weakness::MinIsrOfOne);
        let named = |weakness| topic.setting(weakness, replication);
        let loses_disks = (plan.faults.iter()).any(|fault| fault.kind == Fault::DisksReplaced);
        let setting = match (lost_state, loses_disks) {
            (false, _) => stopping.map(named),
            (true, true) => weakness.map(named),
            (true, false) => permits_loss_on_intact_disks(plan),
        };
        Commits {
            kind,
            longest_outage_ms: longest.filter(|_| is_tested).map(|wait| wait / MILLISECOND),
            lost_state,
            setting,
            warning: stopping.map(|weakness| {
                format!("with {}, {}", named(weakness), topic.consequence(weakness))
            }),
        }
    }

    /// Keeps the worst of each figure.
    pub fn merge(&mut self, other: Commits) {
        let outages = self.longest_outage_ms.zip(other.longest_outage_ms);
        self.longest_outage_ms = outages.map(|(own, other)| own.max(other));
        if other.lost_state && !self.lost_state {
            self.lost_state = true;
            self.setting = other.setting;
        }
    }

    /// Its text in the table.
    pub fn cell(&self) -> String {
        let outage = self
            .longest_outage_ms
            .map_or("not tested".to_owned(), |ms| {
                format!("{:>4.1} s", ms as f64 / 1000.0)
            });
        outage + if self.lost_state { ", state LOST" } else { "" }
    }

    /// Its part of the paragraph about a loss.
    pub fn loss(&self) -> Option<String> {
        let lost = format!("{} lost", state_topic(self.kind).state);
        self.lost_state.then(|| match &self.setting {
            Some(setting) => format!("{lost}, as {setting} permits"),
            None => lost,
        })
    }
}

fn replication(topic: &StateTopic, config: &Config) -> Replication {
    let replicas = config.get(topic.factor) as usize;
    let adapts = topic.min_isr.name == broker_key::MIN_INSYNC_REPLICAS.name
        && config.explicit(topic.min_isr).is_none();
    let min_isr = match adapts {
        false => config.get(topic.min_isr),
        true if replicas < FACTOR => 1,
        true => MIN_ISR,
    };
    Replication {
        replicas,
        min_isr: min_isr as usize,
    }
}

fn permits_loss_on_intact_disks(plan: &Plan) -> Option<String> {
    let config = plan.cluster.config(&plan.properties).ok()?;
    let flush = Some(setting(Cause::Flush, plan)).filter(|setting| !setting.is_empty());
    let unclean = config.unclean_leader_election_enable();
    let unclean = unclean.then(|| setting(Cause::UncleanElection, plan));
    flush
        .into_iter()
        .chain(unclean)
        .reduce(|flush, unclean| format!("{flush} or {unclean}"))
}
