//! How `trialog dev kill 2` and its like reach the `trialog dev -n` of the same directory.
//!
//! Its process listens on a Unix socket without a file, named after the directory: the name ends with the process. Only the user who
//! started it, and root, are heard. One question and one answer a connection, a line of JSON each.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::time::Duration;
use std::{io, thread};

use clap::Subcommand;
use rustix::net::sockopt::socket_peercred;
use rustix::process::{Uid, geteuid};
use serde::{Deserialize, Serialize};

use crate::exit::Failure;

/// No question and no answer is longer.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// What the `trialog dev -n` of this directory can be told.
#[derive(Subcommand, Clone, Copy, Serialize, Deserialize)]
pub enum Order {
    /// Add a broker to the cluster that runs in this directory. It is part of the cluster in later runs with the same --data, too.
    Add,
    /// Kill a node of the cluster that runs in this directory, as `kill -9` does. It stays down until it is restarted.
    Kill {
        /// The node id.
        node: u16,
    },
    /// Start a node that is down, or stop it and start it again. Waits until it serves clients.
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

/// What became of an order.
pub type Outcome = Result<String, String>;

/// Whoever waits for the outcome of an order.
pub struct Asker(UnixStream);

impl Asker {
    /// Tells it.
    pub fn tell(mut self, outcome: &Outcome) {
        // Who has gone meanwhile does not want to know.
        let _ = send(&mut self.0, outcome);
    }
}

/// Listens for orders, each of which goes to `hear`.
pub fn listen(hear: impl Fn(Order, Asker) + Send + 'static) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        Failure::failed(match error.kind() {
            io::ErrorKind::AddrInUse => "a `trialog dev` cluster is already running in this directory. Stop it first, or start this one in another directory.".to_owned(),
            _ => format!("cannot open the control socket of `trialog dev`: {error}."),
        })
    };
    let listener = address().and_then(|own| UnixListener::bind_addr(&own));
    let listener = listener.map_err(failed)?;
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten().filter(is_ours) {
            // Nobody keeps others waiting who says nothing.
            let in_time = stream.set_read_timeout(Some(Duration::from_secs(1)));
            if let Ok(order) = in_time.and_then(|()| receive(&mut stream)) {
                hear(order, Asker(stream));
            }
        }
    });
    Ok(())
}

/// Gives an order to the cluster of this directory, and waits for the outcome; `None` if there is no cluster.
pub fn order(order: Order) -> Option<io::Result<Outcome>> {
    let stream = address().and_then(|own| UnixStream::connect_addr(&own));
    let mut stream = stream.ok().filter(is_ours)?;
    let sent = send(&mut stream, &order);
    Some(sent.and_then(|()| receive(&mut stream)))
}

/// The name of the socket: a directory is one whatever path leads to it.
fn address() -> io::Result<SocketAddr> {
    let here = std::fs::metadata(".")?;
    let (user, device, file) = (geteuid().as_raw(), here.dev(), here.ino());
    SocketAddr::from_abstract_name(format!("trialog-dev-{user}-{device}-{file}"))
}

/// Such a socket has no permissions: whoever is at the other end says who they are.
fn is_ours(stream: &UnixStream) -> bool {
    socket_peercred(stream).is_ok_and(|peer| [geteuid(), Uid::ROOT].contains(&peer.uid))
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
