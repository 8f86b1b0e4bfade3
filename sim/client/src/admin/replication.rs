//! Changes the replication throttle rates and cordons log directories while faults are injected, and removes both afterwards.
//!
//! The topics workload lists the throttled replicas, and moves them.
//!
//! A liveness deadline does not run while a throttle has no credit to spare for a lagging replica.
//! After five such seconds, the throttles are removed.

use serde::{Deserialize, Serialize};
use trialog_metadata::Resource;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::ClientId;
use trialog_sim_base::text::Nanos;
use trialog_sim_base::text::plain;
use trialog_sim_base::{Invariant, message};
use trialog_wire::wire::incremental_alter_configs_request::AlterConfigsResource;
use trialog_wire::wire::{ErrorCode, IncrementalAlterConfigsRequest};

use super::{Sender, Workload};
use crate::session::Session;
use crate::{Cx, Profile};

const RATE_PROPERTIES: [&str; 2] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
];
const CORDONED: &str = "cordoned.log.dirs";
/// Bytes per second, from far below the load of a seed to above it.
const RATES: [u64; 6] = [0, 300, 1500, 6000, 30_000, 200_000];
/// The time between the requests that remove everything.
const CLEANUP_INTERVAL: u64 = 300 * MILLISECOND;

/// The client's part of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Its client id.
    pub id: ClientId,
    /// The mean time between requests.
    pub interval: Nanos,
    /// Whether it cordons log directories.
    pub cordons: bool,
    /// Its connection.
    pub connection: Profile,
}

/// A property and its new value; `None` removes it.
type Change = (&'static str, Option<String>);

/// The workload that manages throttle rates and cordons. After the faults it keeps removing them,
/// because a change that timed out may take effect late.
#[derive(Clone, Debug)]
pub struct Replication {
    settings: Settings,
    /// The broker that it is connecting to for its next request.
    visiting: Option<i32>,
    /// A broker that may be cordoned. A cordon is brief, because it can block the creation of topics.
    cordoned: Option<i32>,
    /// Counts its changes. Added to each rate, so that no rate returns between two states that a checker sees.
    changes: u64,
}

impl Replication {
    /// A workload that has changed nothing yet.
    #[must_use]
    pub fn new(settings: &Settings) -> Replication {
        Replication {
            settings: settings.clone(),
            visiting: None,
            cordoned: None,
            changes: 0,
        }
    }

    /// The changes of the cluster's defaults, and of one broker's own rates.
    fn draw_rates(&mut self, cx: &mut Cx<'_>) -> (Vec<Change>, Vec<Change>) {
        self.changes += 1;
        let name = RATE_PROPERTIES[cx.below(2, 6) as usize];
        let mut rate = |choices: u64, serial: u64| {
            let rate = RATES.get(cx.below(choices, 7) as usize);
            rate.map(|rate| (rate + serial.min(*rate)).to_string())
        };
        let default = rate(8, 2 * self.changes);
        let broker_rate = rate(18, 2 * self.changes + 1);
        (vec![(name, default)], vec![(name, broker_rate)])
    }
}

impl Workload for Replication {
    const NAME: &'static str = "the replication admin";
    /// The broker whose cordon the request removes.
    type Tag = Option<i32>;

    fn send_next(&mut self, cx: &mut Cx<'_>, sender: &mut Sender<Self::Tag>) {
        // Only a broker itself accepts changes of its own properties.
        let Some(broker) = self.visiting.take() else {
            let any = 1 + cx.below(cx.nodes as u64, 1) as i32;
            let cordoned = self.cordoned.filter(|_| cx.below(4, 2) > 0);
            let broker = *self.visiting.insert(cordoned.unwrap_or(any));
            sender.session.connect_to(cx, broker);
            return;
        };
        let is_there = sender.session.node() == Some(broker);
        let interval = match sender.is_winding_down {
            true => CLEANUP_INTERVAL,
            false => self.settings.interval.0,
        };
        sender.pause_around(cx, interval, 3);
        let (default, mut overrides) = if sender.is_winding_down {
            let removals = RATE_PROPERTIES.map(|name| (name, None));
            (removals.to_vec(), removals.to_vec())
        } else {
            self.draw_rates(cx)
        };
        let mut uncordoned = None;
        if is_there && self.cordoned == Some(broker)
            || sender.is_winding_down && self.settings.cordons
        {
            overrides.push((CORDONED, None));
            uncordoned = is_there.then_some(broker);
        } else if is_there
            && self.settings.cordons
            && self.cordoned.is_none()
            && cx.below(3, 4) == 0
        {
            let directories = ["*", "/data/0"][cx.below(2, 5) as usize];
            overrides.push((CORDONED, Some(directories.to_owned())));
            self.cordoned = Some(broker);
        }
        let overrides = Some(overrides).filter(|overrides| is_there && !overrides.is_empty());
        let overrides = overrides.map(|overrides| resource(broker.to_string(), overrides));
        let resources = overrides
            .into_iter()
            .chain([resource(String::new(), default)]);
        let request = message!(IncrementalAlterConfigsRequest {
            resources: resources.collect()
        });
        sender.session.request(cx, &request, uncordoned);
    }

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        _sender: &mut Sender<Self::Tag>,
        uncordoned: Option<i32>,
        version: i16,
        frame: bytes::Bytes,
    ) {
        type Request = IncrementalAlterConfigsRequest;
        let Some(response) = Session::<Option<i32>>::decode::<Request>(cx, version, frame) else {
            return;
        };
        let mut results = response.responses.iter();
        let Some(failed) = results.find(|result| result.error_code != ErrorCode::NONE) else {
            self.cordoned.take_if(|broker| uncordoned == Some(*broker));
            return;
        };
        if !failed.error_code.is_retriable() {
            let (error, reason) = (failed.error_code, plain(&failed.error_message));
            let message =
                format!("a valid change of throttles or cordons returned {error}: {reason}");
            cx.violate(Invariant::Protocol, message);
        }
    }
}

fn resource(broker: String, changes: Vec<Change>) -> AlterConfigsResource {
    let configs = changes.into_iter().map(|(name, value)| {
        message!(incremental_alter_configs_request::AlterableConfig {
            name: name.into(),
            config_operation: i8::from(value.is_none()),
            value: value.map(Into::into),
        })
    });
    message!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: Resource::BROKER,
        resource_name: broker.into(),
        configs: configs.collect(),
    })
}
