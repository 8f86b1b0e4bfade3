//! The proxy in front of the application's dependencies: its options, its addresses, and its side of
//! the event loop. The run decides what becomes of each call.

mod sockets;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use regex::bytes::Regex;
use tokio::sync::{mpsc, watch};
use trialog_chaos::calls::{self, CallConn, CallOutput, CallSettings, ReplyMode};
use trialog_chaos::{Process, Run};

use super::args::{self, Args};
use super::capture::LineObserver;
use super::instances::Owners;
use super::shell::Environment;
use super::sockets::{Change, SocketEvent};
use sockets::{Port, Service};
use trialog_terminal::exit::{self, Failure};

const HEADING: &str = "Dependencies";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// These stand for something else in the application's arguments.
const RESERVED_NAMES: [&str; 2] = ["bootstrap", "ca"];

// The options for what the application uses besides Kafka.
#[derive(Clone, clap::Args)]
pub struct DependencyArgs {
    /// Put a proxy with faults before this TCP service, such as db=127.0.0.1:5432. Each instance gets its address in TRIALOG_DEPENDENCY_DB, which also replaces {db} in its arguments. Repeatable.
    #[arg(long, value_name = "NAME=HOST:PORT", value_parser = dependency, help_heading = HEADING)]
    pub dependency: Vec<Dependency>,
    /// The address on which those proxies listen. Every client that reaches them looks local to the service.
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", requires = "dependency", help_heading = HEADING)]
    dependency_bind: IpAddr,
    /// Aim the random faults mostly at the calls that have this text, such as 'POST /charge'. It ignores case. Repeatable.
    #[arg(long, value_name = "TEXT", value_parser = call_pattern, requires = "dependency", help_heading = HEADING)]
    call_pattern: Vec<String>,
    /// A line of the application's output that matches counts as a call that cannot be held. The first group that has matched is a record's id. Repeatable.
    #[arg(long, value_name = "REGEX", value_parser = mark, requires = "application", help_heading = HEADING)]
    pub mark: Vec<Regex>,
}

/// A name, and an address at which the application or a command reaches that service.
#[derive(Clone)]
pub struct Dependency {
    pub name: String,
    variable: &'static str,
    pub address: String,
}

/// What the proxy reports about one connection.
pub enum CallEvent {
    /// Dropping `decisions` resets the connection.
    Opened {
        dependency: usize,
        process: Option<Process>,
        decisions: Decisions,
    },
    /// The bytes wait for a decision.
    Sent(Vec<u8>),
    Replied(ReplyMode),
    Closed,
    /// The proxy cannot reach the service, or cannot listen.
    Failed(String),
    /// A process has printed a line that is a mark. It belongs to no connection.
    Printed(Option<Process>, Vec<u8>),
}

/// Lets the waiting bytes of one connection pass.
pub struct Decisions {
    calls: mpsc::UnboundedSender<ReplyMode>,
    replies: mpsc::UnboundedSender<()>,
    _is_open: watch::Sender<()>,
}

/// The ports of all dependencies, before they are served.
pub struct Ports {
    services: Vec<(Service, Vec<Port>)>,
    /// The dependencies of each instance.
    pub addresses: Vec<Vec<Dependency>>,
}

/// Carries out the run's decisions.
#[derive(Default)]
pub struct Proxy {
    connections: BTreeMap<CallConn, Decisions>,
    /// Whether each dependency accepts connections.
    listening: Vec<watch::Sender<bool>>,
    /// The services that must still be reachable. None is left once the application is being stopped.
    required: Vec<Service>,
}

impl DependencyArgs {
    pub fn settings(&self) -> Result<CallSettings, Failure> {
        for (index, Dependency { name, variable, .. }) in self.dependency.iter().enumerate() {
            let mut earlier = self.dependency[..index].iter();
            if earlier.any(|other| other.variable == *variable) {
                return Err(Failure::usage(format!("--dependency names {name} twice")));
            }
        }
        let names = self.dependency.iter().map(|service| service.name.clone());
        Ok(CallSettings {
            dependencies: names.collect(),
            patterns: self.call_pattern.clone(),
            marks: self.mark.clone(),
        })
    }
}

/// The variables that have these addresses.
pub fn environment(dependencies: &[Dependency]) -> Environment {
    let dependencies = dependencies.iter();
    Vec::from_iter(dependencies.map(|service| (service.variable, service.address.clone())))
}

/// The argument with these addresses in place of their names.
pub fn expand(argument: &str, dependencies: &[Dependency]) -> String {
    let replace = |text: String, service: &Dependency| {
        text.replace(&format!("{{{}}}", service.name), &service.address)
    };
    dependencies.iter().fold(argument.to_owned(), replace)
}

/// Reports each line of an instance that is a mark. `None` if the run has no marks.
pub fn mark_reporter<E: From<SocketEvent> + Send + 'static>(
    args: &Args,
    events: &SyncSender<E>,
    owners: &Owners,
) -> Option<LineObserver> {
    let marks = Some(args.dependencies.mark.clone()).filter(|marks| !marks.is_empty())?;
    let (events, owners) = (events.clone(), owners.clone());
    Some(Arc::new(move |instance, line| {
        if marks.iter().any(|mark| mark.is_match(line)) {
            let event = CallEvent::Printed(owners.latest(instance), line.to_vec());
            // The run may have ended.
            let _ = events.send(SocketEvent(0, Change::Call(event)).into());
        }
    }))
}

impl Ports {
    /// Checks that each service accepts a connection, and binds a port for each instance.
    pub fn bind(args: &Args) -> Result<Ports, Failure> {
        let ip = args.dependencies.dependency_bind;
        if !ip.is_loopback() {
            exit::say(format_args!(
                "every client that reaches {ip} can call the dependencies as if it ran on this machine"
            ));
        }
        let mut ports = Ports {
            services: Vec::new(),
            addresses: vec![Vec::new(); args.instances.into()],
        };
        for (index, dependency) in args.dependencies.dependency.iter().enumerate() {
            let Dependency { name, address, .. } = dependency;
            let service = Service {
                index,
                name: name.clone(),
                address: reach(address).map_err(|error| {
                    Failure::config(format_args!(
                        "cannot reach the dependency {name} at {address}: {error}. Start the service before the run"
                    ))
                })?,
            };
            let mut bound = Vec::new();
            for addresses in &mut ports.addresses {
                let port = Port::bind(ip).map_err(|error| {
                    Failure::config(format_args!(
                        "cannot listen on {ip}: {error}. See --dependency-bind"
                    ))
                })?;
                addresses.push(Dependency {
                    address: advertised(port.address, args),
                    ..dependency.clone()
                });
                bound.push(port);
            }
            ports.services.push((service, bound));
        }
        Ok(ports)
    }

    pub fn serve<E: From<SocketEvent> + Send + 'static>(
        self,
        events: &SyncSender<E>,
        owners: &Owners,
    ) -> Result<Proxy, Failure> {
        let required = Vec::from_iter(self.services.iter().map(|(service, _)| service.clone()));
        let listening = sockets::serve(self.services, events, owners)
            .map_err(|error| Failure::failed(format_args!("cannot start the proxy: {error}")))?;
        Ok(Proxy {
            connections: BTreeMap::new(),
            listening,
            required,
        })
    }
}

impl Proxy {
    pub fn on_event(&mut self, run: &mut Run, conn: CallConn, event: CallEvent) {
        match event {
            CallEvent::Opened {
                dependency,
                process,
                decisions,
            } => {
                self.connections.insert(conn, decisions);
                run.on_call_open(conn, dependency, process);
            }
            CallEvent::Sent(bytes) => run.on_call_bytes(conn, &bytes),
            CallEvent::Replied(mode) => run.on_reply(conn, mode),
            CallEvent::Closed => {
                self.connections.remove(&conn);
                run.on_call_close(conn);
            }
            CallEvent::Failed(_) if self.required.is_empty() => {}
            CallEvent::Failed(why) => run.on_proxy_failure(why),
            CallEvent::Printed(process, line) => run.on_output(process, &line),
        }
    }

    /// Connects to each service once more. An application that has failed with its service may not
    /// have tried that. Call it before the instances are stopped, which may stop a service too.
    pub fn check_services(&mut self, run: &mut Run) {
        for service in self.required.drain(..) {
            if let Err(error) = TcpStream::connect_timeout(&service.address, CONNECT_TIMEOUT) {
                run.on_proxy_failure(service.describe_loss(&error));
            }
        }
    }

    /// A connection that has ended meanwhile needs no decision.
    pub fn carry_out(&mut self, output: CallOutput) {
        match output {
            CallOutput::Forward(conn, mode) => {
                _ = self.connections.get(&conn).map(|to| to.calls.send(mode));
            }
            CallOutput::ForwardReply(conn) => {
                _ = self.connections.get(&conn).map(|to| to.replies.send(()));
            }
            CallOutput::Reset(conn) => _ = self.connections.remove(&conn),
            CallOutput::StopListening(index) => _ = self.listening[index].send_replace(false),
            CallOutput::Listen(index) => _ = self.listening[index].send_replace(true),
        }
    }
}

/// The first address of the host that accepts a connection. The run keeps to it.
fn reach(address: &str) -> std::io::Result<SocketAddr> {
    let mut result = Err(std::io::Error::other("the host has no address"));
    for address in address.to_socket_addrs()? {
        result = result
            .or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).map(|_| address));
    }
    result
}

/// A port on all addresses has the host of the brokers.
fn advertised(address: SocketAddr, args: &Args) -> String {
    let host = args.advertised_host();
    match host.parse() {
        _ if !address.ip().is_unspecified() => address.to_string(),
        Ok(ip) => SocketAddr::new(ip, address.port()).to_string(),
        Err(_) => format!("{host}:{}", address.port()),
    }
}

fn dependency(text: &str) -> Result<Dependency, String> {
    let expected = "expected NAME=HOST:PORT, such as db=127.0.0.1:5432";
    let (name, address) = text.split_once('=').ok_or(expected)?;
    let (host, port) = address.rsplit_once(':').ok_or(expected)?;
    if host.is_empty() || host.contains(['/', '@']) || !matches!(port.parse::<u16>(), Ok(1..)) {
        return Err(expected.to_owned());
    }
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && (name.chars()).all(|char| char.is_ascii_alphanumeric() || "-_".contains(char));
    if !is_valid || RESERVED_NAMES.contains(&name) {
        return Err(format!(
            "a name has a letter, and then letters, digits, - or _, and is not {}",
            RESERVED_NAMES.join(" or ")
        ));
    }
    Ok(Dependency {
        name: name.to_owned(),
        variable: calls::variable_of(name).leak(),
        address: address.to_owned(),
    })
}

fn call_pattern(text: &str) -> Result<String, String> {
    calls::validate_pattern(text).map(|()| text.to_owned())
}

/// A plan names a mark by its expression, which is therefore a pattern too.
fn mark(text: &str) -> Result<Regex, String> {
    calls::validate_pattern(text)?;
    args::pattern(text).map_err(|error| error.to_string())
}
