//! Sends every served API to a node with an authorizer, as principals with different rights, and records the results.
//!
//! Principals with partial rights have them on names that start with `ok-`, and not on those with `no-`. The tests set up the node as
//! the super user ANONYMOUS on its plaintext listener, and the principals log in with PLAIN on two further listeners.

/// A message with these fields, and the defaults for all others.
macro_rules! message {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        trialog_wire::wire::$($path)::+ { $($field $(: $value)?,)* ..Default::default() }
    };
}

pub(crate) use message;

mod admin;
mod cluster;
mod fixture;
mod groups;
mod known;
mod principals;
mod records;
mod share;
mod summary;

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::RangeInclusive;

use trialog_core::node::api_table::{apis, is_served};
use trialog_wire::wire::{self, ApiKey, Request};

use crate::broker::{Kind, Setup, free_port};
use crate::client::Client;
use fixture::Fixture;
pub use principals::{FULL, NONE, login, names as principals, secure};

/// The result of a request whose connection closed or timed out.
const NO_RESPONSE: &str = "no response";

/// A kind of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Listener {
    /// For clients.
    Broker,
    /// For brokers, controllers and administrators.
    Controller,
}

/// The result of one request.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The API.
    pub api: ApiKey,
    /// Describes the contents of the request.
    pub case: String,
    /// Where it was sent.
    pub listener: Listener,
    /// Its version.
    pub version: i16,
    /// The sender.
    pub principal: &'static str,
    /// The response without the values that differ between any two nodes.
    pub response: String,
}

/// One request, for any version and principal.
struct Case {
    api: ApiKey,
    name: String,
    listener: Option<Listener>,
    versions: RangeInclusive<i16>,
    /// It tests validation, so only [`FULL`] sends it.
    needs_rights: bool,
    /// Runs before each request, and restores what the previous one may have changed.
    reset: fn(&mut Fixture),
    send: Box<dyn Fn(&Fixture, i16, &mut Client) -> Option<String>>,
}

#[derive(Default)]
struct Cases(Vec<Case>);

impl Cases {
    fn all() -> Vec<Case> {
        let mut cases = Cases::default();
        cluster::add(&mut cases);
        records::add(&mut cases);
        groups::add(&mut cases);
        share::add(&mut cases);
        admin::add(&mut cases);
        cluster::add_automatic_creation(&mut cases);
        cases.0
    }

    fn add<R: Request>(
        &mut self,
        name: &str,
        build: impl Fn(&Fixture, i16) -> R + 'static,
    ) -> &mut Case {
        let send = move |fixture: &Fixture, version, client: &mut Client| {
            let frame =
                wire::request_frame(version, 1, Some("tests".into()), &build(fixture, version));
            let frame = frame.unwrap_or_else(|error| panic!("{:?} {version}: {error}", R::API));
            client.stream().write_all(&frame.to_bytes()).ok()?;
            let response = wire::decode_response::<R>(client.frame().ok()?, version);
            Some(summary::of(R::API, &response.expect("a valid response").1))
        };
        self.0.push(Case {
            api: R::API,
            name: name.to_owned(),
            listener: None,
            versions: R::API.versions(),
            needs_rights: false,
            reset: |_| {},
            send: Box::new(send),
        });
        self.0.last_mut().expect("just added")
    }

    /// A request that is the same in all versions and on all nodes.
    fn fixed<R: Request + 'static>(&mut self, name: &str, request: R) -> &mut Case {
        self.add(name, move |_, _| request.clone())
    }
}

impl Case {
    fn on(&mut self, listener: Listener) -> &mut Case {
        self.listener = Some(listener);
        self
    }

    fn versions(&mut self, versions: RangeInclusive<i16>) -> &mut Case {
        self.versions = versions;
        self
    }

    fn since(&mut self, version: i16) -> &mut Case {
        self.versions(version..=i16::MAX)
    }

    fn with_full_rights(&mut self) -> &mut Case {
        self.needs_rights = true;
        self
    }

    fn after(&mut self, reset: fn(&mut Fixture)) -> &mut Case {
        self.reset = reset;
        self
    }

    /// The versions of the case that the listener serves.
    fn served(&self, listener: Listener) -> Vec<i16> {
        let applies = |version: &i16| {
            self.listener.is_none_or(|required| required == listener)
                && self.versions.contains(version)
                && is_served(listener == Listener::Controller, self.api, *version)
        };
        self.api.versions().filter(applies).collect()
    }
}

/// The served versions of APIs that no case sends without rights.
pub fn uncovered() -> Vec<(Listener, ApiKey, i16)> {
    let (cases, mut missing) = (Cases::all(), Vec::new());
    for (listener, is_controller) in [(Listener::Broker, false), (Listener::Controller, true)] {
        for api in apis(is_controller) {
            let matching = cases
                .iter()
                .filter(|case| case.api == api && !case.needs_rights);
            let sent: Vec<i16> = matching.flat_map(|case| case.served(listener)).collect();
            let versions = api.versions().filter(|version| {
                is_served(is_controller, api, *version) && !sent.contains(version)
            });
            missing.extend(versions.map(|version| (listener, api, version)));
        }
    }
    missing
}

/// Starts a node and runs all cases. Each of `principals` sends the oldest and the newest version, and those in `in_all_versions` the
/// others too.
pub fn run(kind: Kind, principals: &[&'static str], in_all_versions: &[&str]) -> Vec<Outcome> {
    let home = tempfile::tempdir().expect("a home");
    let addresses = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let setup = secure(
        Setup::new(kind, home.path(), &home.path().join("data")),
        &addresses,
    );
    let setup = fixture::PROPERTIES
        .iter()
        .fold(setup, |setup, (name, value)| setup.with(name, value));
    setup.format();
    let broker = setup.start();
    let mut fixture = Fixture::create(broker.client());
    let (mut clients, mut outcomes) = (BTreeMap::new(), Vec::new());
    for case in Cases::all() {
        for (listener, address) in [Listener::Broker, Listener::Controller]
            .into_iter()
            .zip(&addresses)
        {
            let versions = case.served(listener);
            for &principal in principals
                .iter()
                .filter(|name| !case.needs_rights || **name == FULL)
            {
                let is_sent = |version: &&i16| {
                    in_all_versions.contains(&principal)
                        || [versions.first(), versions.last()].contains(&Some(*version))
                };
                for &version in versions.iter().filter(is_sent) {
                    (case.reset)(&mut fixture);
                    let client = clients
                        .entry((listener, principal))
                        .or_insert_with(|| login(address, principal));
                    let response = (case.send)(&fixture, version, client);
                    if response.is_none() || case.api == ApiKey::SaslHandshake {
                        clients.remove(&(listener, principal));
                    }
                    outcomes.push(Outcome {
                        api: case.api,
                        case: case.name.clone(),
                        listener,
                        version,
                        principal,
                        response: response.unwrap_or_else(|| NO_RESPONSE.to_owned()),
                    });
                }
            }
        }
    }
    outcomes
}

/// Describes where two runs differ. Requests with the same difference share one entry.
pub fn differences(kafka: &[Outcome], ours: &[Outcome]) -> Vec<String> {
    assert_eq!(kafka.len(), ours.len());
    let mut found: BTreeMap<_, BTreeMap<&str, Vec<i16>>> = BTreeMap::new();
    for (kafka, ours) in kafka.iter().zip(ours) {
        if kafka.response != ours.response && !known::is_known_difference(kafka, ours) {
            let excerpts = summary::excerpts(&kafka.response, &ours.response);
            let senders = found
                .entry((ours.api, &ours.case, ours.listener, excerpts))
                .or_default();
            senders
                .entry(ours.principal)
                .or_default()
                .push(ours.version);
        }
    }
    let describe = |((api, case, listener, [kafka, ours]), senders): (
        (_, _, _, [String; 2]),
        _,
    )| {
        format!(
            "{api:?} ({case}) on {listener:?} from {senders:?}\n    Kafka {kafka}\n    ours  {ours}"
        )
    };
    found.into_iter().map(describe).collect()
}
