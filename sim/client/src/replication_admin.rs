//! Changes the replication throttle rates and cordons log directories while faults are injected, and removes both afterwards.
//!
//! The admin lists the throttled replicas, and moves them.

use serde::{Deserialize, Serialize};
use trialog_core::metadata::Resource;
use trialog_core::wire::incremental_alter_configs_request::AlterConfigsResource;
use trialog_core::wire::{ErrorCode, IncrementalAlterConfigsRequest};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_base::text::Nanos;
use trialog_sim_base::{Invariant, message};

use crate::session::{Session, SessionEvent};
use crate::{Client, Cx, Profile};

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

/// The state machine. The tag of a request is the broker whose cordon it removes.
#[derive(Clone, Debug)]
pub struct ReplicationAdmin {
    session: Session<Option<i32>>,
    settings: Settings,
    next_at: u64,
    /// The broker that it is connecting to for its next request.
    visiting: Option<i32>,
    /// A broker that may be cordoned. A cordon is brief, because it can block the creation of topics.
    cordoned: Option<i32>,
    /// Counts its changes. Added to each rate, so that no rate returns between two states that a checker sees.
    changes: u64,
    /// It only removes properties. It keeps doing so, because a change that timed out may take effect late.
    is_stopped: bool,
}

impl ReplicationAdmin {
    /// An admin that starts at once.
    #[must_use]
    pub fn new(settings: &Settings) -> ReplicationAdmin {
        ReplicationAdmin {
            session: Session::new(settings.connection),
            settings: settings.clone(),
            next_at: 0,
            visiting: None,
            cordoned: None,
            changes: 0,
            is_stopped: false,
        }
    }

    fn can_send(&self) -> bool {
        self.session.is_up() && self.session.in_flight() == 0
    }

    /// The changes of the cluster's defaults, and of one broker's own rates.
    fn draw_rates(&mut self, cx: &mut Cx<'_>) -> (Vec<Change>, Vec<Change>) {
        if self.is_stopped {
            let removals = || RATE_PROPERTIES.map(|name| (name, None)).to_vec();
            return (removals(), removals());
        }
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

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        uncordoned: Option<i32>,
        version: i16,
        frame: bytes::Bytes,
    ) -> Option<()> {
        type Request = IncrementalAlterConfigsRequest;
        let response = Session::<Option<i32>>::decode::<Request>(cx, version, frame)?;
        let mut results = response.responses.iter();
        let Some(failed) = results.find(|result| result.error_code != ErrorCode::NONE) else {
            self.cordoned.take_if(|broker| uncordoned == Some(*broker));
            return Some(());
        };
        if !failed.error_code.is_retriable() {
            let (error, reason) = (failed.error_code, &failed.error_message);
            let message =
                format!("a valid change of throttles or cordons returned {error}: {reason:?}");
            cx.checker.violate(Invariant::Protocol, message);
        }
        Some(())
    }
}

impl Client for ReplicationAdmin {
    fn name(&self) -> String {
        "the replication admin".to_owned()
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for session_event in self.session.on_event(cx, event) {
            if let SessionEvent::Response {
                tag,
                version,
                frame,
            } = session_event
            {
                self.on_response(cx, tag, version, frame);
            }
        }
        if !self.can_send() || cx.now < self.next_at {
            return;
        }
        // Only a broker itself accepts changes of its own properties.
        let Some(broker) = self.visiting.take() else {
            let any = 1 + cx.below(cx.nodes as u64, 1) as i32;
            let cordoned = self.cordoned.filter(|_| cx.below(4, 2) > 0);
            let broker = *self.visiting.insert(cordoned.unwrap_or(any));
            self.session.connect_to(cx, broker);
            return;
        };
        let is_there = self.session.node() == Some(broker);
        let interval = match self.is_stopped {
            true => CLEANUP_INTERVAL,
            false => self.settings.interval.0,
        };
        self.next_at = cx.now + interval / 2 + cx.below(interval + 1, 3);
        let (default, mut overrides) = self.draw_rates(cx);
        let mut uncordoned = None;
        if is_there && self.cordoned == Some(broker) || self.is_stopped && self.settings.cordons {
            overrides.push((CORDONED, None));
            uncordoned = Some(broker).filter(|_| is_there);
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
        self.session.request(cx, &request, uncordoned);
    }

    fn next_wake(&self) -> u64 {
        match self.can_send() {
            true => self.next_at,
            false => self.session.next_wake(),
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
    }

    fn wind_down(&mut self, now: u64) {
        if !std::mem::replace(&mut self.is_stopped, true) {
            self.next_at = now;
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
