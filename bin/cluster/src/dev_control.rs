//! How commands such as `trialog dev kill 2` reach the `trialog dev` that was started in the same directory.
//!
//! That process listens on a Unix socket named after the directory. It accepts only its own user
//! and root. A connection carries one request and one response, each a line of JSON.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;
use std::{io, thread};

use clap::Subcommand;
use rustix::process::{Pid, geteuid};
use serde::{Deserialize, Serialize};
use trialog_platform as platform;
use trialog_terminal::exit::Failure;

/// The maximum length of a request or response.
const LINE_BYTES_MAX: u64 = 64 << 10;
/// A directory has one socket for a cluster, and this many for single nodes.
const SINGLE_NODES_MAX: u16 = 64;

/// A command for the `trialog dev -n` of this directory.
#[derive(Subcommand, Clone, Copy, Serialize, Deserialize)]
pub enum Order {
    /// Stop the node or cluster that runs in this directory, as Ctrl-C does. Waits until it has exited.
    Stop {
        /// Stop only this node of the cluster. It stays down until it is restarted.
        node: Option<u16>,
        /// If `trialog dev` runs several times in this directory, stop them all.
        #[arg(long, conflicts_with = "node")]
        all: bool,
    },
    /// Add a broker to the cluster that runs in this directory. It is part of the cluster in later runs with the same --data, too.
    Add,
    /// Kill a node of the cluster that runs in this directory, as `kill -9` does. It stays down until it is restarted.
    Kill {
        /// The node id.
        node: u16,
    },
    /// Start a node that is down, or stop it and start it again. Waits until it serves clients, unless most nodes are down.
    Restart {
        /// The node id.
        node: u16,
    },
    /// Pause a node, as if its machine hung. Its connections stay open, but it does not respond.
    Pause {
        /// The node id.
        node: u16,
    },
    /// Resume a paused node.
    Resume {
        /// The node id.
        node: u16,
    },
    /// Where clients reach the nodes: for `trialog status`.
    #[command(skip)]
    Addresses,
}

/// The result of an order, as a message for the user.
pub type Outcome = Result<String, String>;

/// The connection of a command that waits for the outcome of its order.
pub struct Responder(UnixStream);

impl Responder {
    /// Sends the outcome.
    pub fn respond(mut self, outcome: &Outcome) {
        // The command may have exited meanwhile.
        let _ = send(&mut self.0, outcome);
    }
}

/// A connection to a running `trialog dev`.
pub struct Peer {
    stream: UnixStream,
    /// The process of `trialog dev`.
    pub pid: Pid,
}

impl Peer {
    fn connect(slot: Option<u16>) -> Option<Peer> {
        let (stream, pid) = platform::current().connect_local(&socket_name(slot).ok()?)?;
        Some(Peer { stream, pid })
    }

    /// Sends the connection's one request, and waits for the response.
    pub fn request(&mut self, order: Order) -> io::Result<Outcome> {
        send(&mut self.stream, &order)?;
        receive(&mut self.stream)
    }
}

/// Connects to the cluster and to each single node of this directory.
pub fn connect_all() -> Vec<Peer> {
    let slots = std::iter::once(None).chain((0..SINGLE_NODES_MAX).map(Some));
    slots.filter_map(Peer::connect).collect()
}

/// Listens for orders, and passes each to `handler`.
pub fn listen(handler: impl Fn(Order, Responder) + Send + 'static) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        Failure::failed(match error.kind() {
            io::ErrorKind::AddrInUse => "a `trialog dev` cluster is already running in this directory. Stop it first, or start this one in another directory.".to_owned(),
            _ => format!("cannot open the control socket of `trialog dev`: {error}."),
        })
    };
    serve(bind(None).map_err(failed)?, handler);
    Ok(())
}

/// Listens on the first free socket for a single node, and passes each request to `handler`.
pub fn listen_as_single_node(
    handler: impl Fn(Order, Responder) + Send + 'static,
) -> io::Result<()> {
    for slot in 0..SINGLE_NODES_MAX {
        match bind(Some(slot)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            result => return result.map(|listener| serve(listener, handler)),
        }
    }
    Err(io::Error::other("too many nodes run in this directory"))
}

fn bind(slot: Option<u16>) -> io::Result<UnixListener> {
    platform::current().bind_local(&socket_name(slot)?)
}

fn serve(listener: UnixListener, handler: impl Fn(Order, Responder) + Send + 'static) {
    thread::spawn(move || {
        let streams = listener.incoming().flatten();
        for mut stream in streams.filter(|stream| platform::current().is_trusted(stream)) {
            // A silent client must not block the others.
            let in_time = stream.set_read_timeout(Some(Duration::from_secs(1)));
            if let Ok(order) = in_time.and_then(|()| receive(&mut stream)) {
                handler(order, Responder(stream));
            }
        }
    });
}

/// Gives an order to the cluster of this directory, and waits for the outcome; `None` if there is no cluster.
pub fn order(order: Order) -> Option<io::Result<Outcome>> {
    Some(Peer::connect(None)?.request(order))
}

/// Where clients reach the cluster that `trialog dev` runs in this directory, if it does.
pub(crate) fn addresses() -> Option<Vec<String>> {
    let list = order(Order::Addresses)?.ok()?.ok()?;
    Some(list.split(',').map(str::to_owned).collect())
}

/// The socket of the cluster, or of the single node in `slot`. All paths to a directory give the same name.
fn socket_name(slot: Option<u16>) -> io::Result<String> {
    let here = std::fs::metadata(".")?;
    let (user, device, file) = (geteuid().as_raw(), here.dev(), here.ino());
    let suffix = slot.map(|slot| format!("-{slot}")).unwrap_or_default();
    Ok(format!("trialog-dev-{user}-{device}-{file}{suffix}"))
}

fn send(stream: &mut UnixStream, what: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(what)?;
    line.push(b'\n');
    stream.write_all(&line)
}

fn receive<T: for<'a> Deserialize<'a>>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}
