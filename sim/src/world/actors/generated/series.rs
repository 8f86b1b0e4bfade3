//! The requests that one fork receives.

use bytes::Bytes;
use trialog_coordinator::TraceEvent;
use trialog_core::node::api_table;
use trialog_metadata::Image;
use trialog_sim_base::Invariant;
use trialog_sim_base::Rule;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::users::NODE_USER;
use trialog_sim_check::authorization::{self, Case, Rights, User};
use trialog_sim_check::message::{Schema, Value};
use trialog_sim_client::generator::{Entities, generate};
use trialog_sim_client::guest::{ID, USERS};
use trialog_wire::wire::{ApiKey, ConsumerGroupRegularExpressionValue, Message, Reader, Str};

use super::fork::{End, Fork, SUPER_USER};

const REQUESTS: usize = 80;
/// Users that no ACL names. Each resembles one with rights.
const STRANGERS: [&str; 4] = ["ali", "Alice", "bob2", "node2"];

pub(super) struct Series<'a, 'f> {
    pub fork: &'a mut Fork<'f>,
    pub draws: Draws,
    pub entities: &'a mut Entities,
    pub allow_everyone: bool,
    pub has_broker_listener: bool,
    /// It has one that needs no login.
    pub has_controller_listener: bool,
}

/// Ends a series. It has a violation, whose text completes "the node …", unless the fork is merely unusable.
pub(super) type Stop = Option<(Rule, String)>;

/// A request and its sender.
pub(super) struct Call {
    pub schema: Schema,
    pub request: Value,
    pub user: User,
    pub path: Path,
}

/// How a request reaches the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    BrokerListener,
    ControllerListener,
    /// Forwarded by a broker.
    Envelope,
}

impl Series<'_, '_> {
    pub fn send_generated(&mut self) -> Result<(), Stop> {
        self.fork
            .settle()
            .map_err(|end| stop(end, "its due work"))?;
        if self.has_broker_listener {
            self.list_entities()?;
        }
        let mut apis = self.apis();
        // The metadata as it was before the next request: the committed one, and the controller's.
        let mut images = [Image::default(), Image::default()];
        for _ in 0..REQUESTS {
            let node = &self.fork.node;
            if !node.controller().is_active() {
                apis.retain(|(api, _)| !is_forwarded(*api));
            }
            for (image, current) in images
                .iter_mut()
                .zip([node.image(), node.controller().image()])
            {
                if image.offset != current.offset {
                    *image = current.clone();
                }
            }
            // A busy controller would queue the request, and decide it under later ACLs.
            if apis.is_empty() || node.controller().is_busy() {
                return Err(None);
            }
            let (api, path) = self.draws.pick(&apis);
            let call = self.draw_call(api, path, &images[0]);
            self.check_call(&call, &images)?;
        }
        Ok(())
    }

    /// Runs the node's own checks.
    pub fn finish(self) -> Result<(), Stop> {
        self.fork
            .check()
            .map_err(|end| stop(end, "a series of generated requests"))
    }

    /// The APIs of the node's listeners, each as often as its weight.
    fn apis(&self) -> Vec<(ApiKey, Path)> {
        let paths = [
            (Path::BrokerListener, self.has_broker_listener),
            (Path::ControllerListener, self.has_controller_listener),
            (Path::Envelope, self.has_controller_listener),
        ];
        let mut apis = Vec::new();
        for (path, _) in paths.into_iter().filter(|(_, exists)| *exists) {
            let served = api_table::apis(path != Path::BrokerListener).into_iter();
            for api in served.filter(|api| path != Path::Envelope || is_forwarded(*api)) {
                apis.extend(vec![(api, path); weight(api, path)]);
            }
        }
        apis
    }

    fn list_entities(&mut self) -> Result<(), Stop> {
        let mut list = |api, path: [&str; 2]| {
            let call = Call {
                schema: Schema::request(api, 0),
                request: Value::Struct(
                    ["state_filters", "producer_id_filters"]
                        .map(|name| (name, Value::List(Vec::new())))
                        .into(),
                ),
                user: SUPER_USER,
                path: Path::BrokerListener,
            };
            let response = self.send(&call, SUPER_USER)?.0.unwrap_or(Value::Null);
            let names = response.select(&path).into_iter().filter_map(Value::text);
            Ok::<_, Stop>(Vec::from_iter(names.map(|name| Str::from(name.to_owned()))))
        };
        let groups = list(ApiKey::ListGroups, ["groups", "group_id"])?;
        let ids = list(
            ApiKey::ListTransactions,
            ["transaction_states", "transactional_id"],
        )?;
        for (known, listed) in [
            (&mut self.entities.groups, groups),
            (&mut self.entities.transactional_ids, ids),
        ] {
            known.extend(listed);
            known.sort();
            known.dedup();
        }
        Ok(())
    }

    fn draw_call(&mut self, api: ApiKey, path: Path, image: &Image) -> Call {
        let draws = &mut self.draws;
        let version = draws
            .choose(api_table::served_versions(api))
            .expect("an API has a version");
        let name = match draws.below(10) {
            0 => NODE_USER,
            1 => draws.pick(&STRANGERS),
            _ => draws.pick(&USERS[..2]).name,
        };
        let schema = Schema::request(api, version);
        Call {
            schema,
            user: User {
                name,
                ..draws.pick(&USERS)
            },
            request: generate(draws, schema, image, self.entities),
            path,
        }
    }

    fn check_call(
        &mut self,
        call: &Call,
        [committed, uncommitted]: &[Image; 2],
    ) -> Result<(), Stop> {
        let Schema { api, version, .. } = call.schema;
        let config = self.fork.node.config();
        let (creates_topics, deletes_topics) = (
            config.auto_create_topics_enable(),
            config.delete_topic_enable(),
        );
        self.fork.node.group_trace().take();
        let (response, has_written) = self.send(call, call.user)?;
        let unfiltered = match authorization::is_filtered(api, version, &call.request) {
            true => self.send(call, SUPER_USER)?.0,
            false => None,
        };
        let case = Case {
            api,
            version,
            request: &call.request,
            is_on_controller: call.path == Path::ControllerListener,
            rights: Rights {
                acls: &committed.acls,
                user: call.user,
                allow_everyone: self.allow_everyone,
            },
            image: if is_forwarded(api) {
                uncommitted
            } else {
                committed
            },
            creates_topics,
            deletes_topics,
            unfiltered: unfiltered.as_ref(),
        };
        // The controller confirms its leadership with a no-op record.
        let has_effect = || {
            let mut image = self.fork.node.controller().image().clone();
            (image.offset, image.epoch) = (uncommitted.offset, uncommitted.epoch);
            !is_forwarded(api) || image != *uncommitted
        };
        let checked = match &response {
            _ if has_written && case.is_denied() && has_effect() => {
                Err("wrote for a request that its ACLs forbid".to_owned())
            }
            Some(response) => case.check(response),
            None => Ok(()),
        };
        let checked =
            checked.and_then(|()| case.rights.check_subscription(&self.resolved_topics(call)));
        checked.map_err(|why| {
            let response = shortened(response.as_ref().unwrap_or(&Value::Null));
            Some((
                Invariant::Authorization.into(),
                format!("{why}: {call}; response {response}"),
            ))
        })
    }

    /// The topics that the coordinator has just found for the regular expressions of the guests' group.
    fn resolved_topics(&mut self, call: &Call) -> Vec<Str> {
        /// The type of the records, at the start of their keys.
        const EXPRESSION: [u8; 2] = 16_i16.to_be_bytes();
        if call.schema.api != ApiKey::ConsumerGroupHeartbeat
            || call.request.get("group_id").text() != Some(ID)
        {
            return Vec::new();
        }
        let records =
            self.fork
                .node
                .group_trace()
                .take()
                .into_iter()
                .flat_map(|event| match event {
                    TraceEvent::Decided { records, .. } => records,
                    _ => Vec::new(),
                });
        let values = records
            .filter(|record| record.key.starts_with(&EXPRESSION))
            .filter_map(|record| record.value);
        let decode = |value: Bytes| {
            ConsumerGroupRegularExpressionValue::decode(&mut Reader::new(value.slice(2..)), 0).ok()
        };
        values
            .filter_map(decode)
            .flat_map(|value| value.topics)
            .collect()
    }

    /// Sends a call as `user`. Returns the response, if there is one, and whether the node has written anything.
    pub fn send(&mut self, call: &Call, user: User) -> Result<(Option<Value>, bool), Stop> {
        let frame = call.schema.encode(&call.request);
        let outcome = match call.path {
            Path::Envelope => self.fork.request(SUPER_USER, true, envelope(user, frame)),
            path => self
                .fork
                .request(user, path == Path::ControllerListener, frame),
        };
        let outcome = outcome.map_err(|end| stop(end, &call.to_string()))?;
        let decode = |api, version, frame| {
            let malformed = || {
                Some((
                    Invariant::Protocol.into(),
                    format!("sent a malformed response: {call}"),
                ))
            };
            Schema::response(api, version)
                .decode(frame)
                .ok_or_else(malformed)
        };
        let frame = match outcome.response {
            Some(frame) if call.path == Path::Envelope => {
                match decode(ApiKey::Envelope, 0, frame)?.get("response_data") {
                    Value::Bytes(frame) => Some(frame.clone()),
                    _ => None,
                }
            }
            frame => frame,
        };
        let response = frame.map(|frame| decode(call.schema.api, call.schema.version, frame));
        Ok((response.transpose()?, outcome.has_written))
    }
}

impl std::fmt::Display for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Schema { api, version, .. }, User { name, address, .. }) = (self.schema, self.user);
        let path = match self.path {
            Path::BrokerListener => "on the broker listener",
            Path::ControllerListener => "on the controller listener",
            Path::Envelope => "in an Envelope",
        };
        write!(
            f,
            "{api:?} v{version} from {name} at {address} {path} {}",
            shortened(&self.request)
        )
    }
}

fn shortened(value: &Value) -> String {
    format!("{:.500}", value.to_string())
}

/// An API has more cases if its rights depend on the request, if it has many versions, and if its response is filtered.
fn weight(api: ApiKey, path: Path) -> usize {
    let version = api.latest_stable_version();
    match authorization::row(api) {
        _ if matches!(api, ApiKey::ListGroups | ApiKey::ListTransactions) => 2,
        Some(row) if row.is_constant() => 1,
        _ if path != Path::BrokerListener || is_forwarded(api) => 2,
        _ if authorization::is_filtered(api, version, &Value::Null) => 7 + version as usize / 2,
        _ => 2 + version as usize / 4,
    }
}

fn is_forwarded(api: ApiKey) -> bool {
    authorization::row(api).is_some_and(|row| row.is_forwarded)
}

fn stop(end: End, cause: &str) -> Stop {
    match end {
        End::Unusable => None,
        End::Failed(why) => Some((
            Invariant::NodeInvariant.into(),
            format!("failed with {why}, after {cause}"),
        )),
    }
}

/// Wraps a request as a broker does (KIP-590).
fn envelope(user: User, frame: Bytes) -> Bytes {
    let principal = [
        b"\0\0\x05User",
        &[user.name.len() as u8 + 1][..],
        user.name.as_bytes(),
        b"\0\0",
    ]
    .concat();
    let address = match user.address.parse().expect("an IP address") {
        core::net::IpAddr::V4(address) => address.octets().to_vec(),
        core::net::IpAddr::V6(address) => address.octets().to_vec(),
    };
    Schema::request(ApiKey::Envelope, 0).encode(&Value::Struct(vec![
        ("request_data", Value::Bytes(frame)),
        ("request_principal", Value::Bytes(principal.into())),
        ("client_host_address", Value::Bytes(address.into())),
    ]))
}
