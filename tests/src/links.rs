//! The links between the nodes of a cluster on this machine, with which a test can isolate a node.
//!
//! Each listener that other nodes connect to is behind a relay on 127.0.0.1. A relay identifies the source node from the first request of a
//! connection: brokers and controllers, Apache Kafka's too, write their id into the client id. While a node is isolated, traffic from and to it
//! waits, as with TCP retransmission. Nothing is lost, reordered or changed.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// A request's client id stands behind its length, API key, version and correlation id.
const CLIENT_ID_AT: usize = 12;

/// The relays of a cluster; they end when this is dropped.
#[derive(Default)]
pub struct Links {
    state: Arc<State>,
    /// Where the relays listen.
    ports: Vec<u16>,
}

#[derive(Default)]
struct State {
    now: Mutex<Now>,
    changed: Condvar,
}

#[derive(Default)]
struct Now {
    isolated: Option<usize>,
    delayed: Option<(usize, Duration)>,
    over: bool,
}

impl Links {
    /// The port of a relay in front of the port of `node`.
    ///
    /// # Errors
    /// No port is free.
    pub fn add(&mut self, node: usize, port: u16) -> io::Result<u16> {
        let listener = TcpListener::bind(("127.0.0.1", super::broker::free_port()))?;
        let relay_port = listener.local_addr()?.port();
        let state = self.state.clone();
        thread::spawn(move || {
            for from in listener.incoming().flatten() {
                if state.now().over {
                    return;
                }
                let state = state.clone();
                // If the node does not listen, the client sees the connection close.
                thread::spawn(move || relay(&state, from, node, port));
            }
        });
        self.ports.push(relay_port);
        Ok(relay_port)
    }

    /// Nothing passes any more between `node` and the others.
    pub fn isolate(&self, node: usize) {
        self.state.now().isolated = Some(node);
    }

    /// From now on, bytes to and from `node` take `delay` longer.
    pub fn delay(&self, node: usize, delay: Duration) {
        self.state.now().delayed = Some((node, delay));
    }

    /// Everything passes again, what has waited first.
    pub fn heal(&self) {
        self.state.now().isolated = None;
        self.state.changed.notify_all();
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.state.now().over = true;
        self.state.changed.notify_all();
        for port in &self.ports {
            // Wakes the relay's thread.
            drop(TcpStream::connect(("127.0.0.1", *port)));
        }
    }
}

impl State {
    fn now(&self) -> MutexGuard<'_, Now> {
        self.now.lock().expect("no thread panics with the lock")
    }

    /// Waits until the two nodes reach each other; false if all is over.
    fn passes(&self, ends: [usize; 2]) -> bool {
        let [from, to] = ends;
        let is_blocked = |now: &mut Now| {
            let is_end = now.isolated.is_some_and(|node| ends.contains(&node));
            is_end && from != to && !now.over
        };
        let waited = self.changed.wait_while(self.now(), is_blocked);
        !waited.expect("no thread panics with the lock").over
    }
}

/// Carries a connection to `port` of node `to` until either end closes it.
fn relay(state: &Arc<State>, mut from: TcpStream, to: usize, port: u16) -> io::Result<()> {
    let mut first = vec![0; CLIENT_ID_AT + 2];
    from.read_exact(&mut first)?;
    let length = u16::from_be_bytes([first[CLIENT_ID_AT], first[CLIENT_ID_AT + 1]]);
    let mut client_id = vec![0; usize::from(length)];
    from.read_exact(&mut client_id)?;
    let ends = [node_of(&client_id), to];
    first.append(&mut client_id);
    if !state.passes(ends) {
        return Ok(());
    }
    let mut into = TcpStream::connect(("127.0.0.1", port))?;
    from.set_nodelay(true)?;
    into.set_nodelay(true)?;
    into.write_all(&first)?;
    let (back_from, back_into) = (into.try_clone()?, from.try_clone()?);
    let back = state.clone();
    thread::spawn(move || carry(&back, ends, back_from, back_into));
    carry(state, ends, from, into);
    Ok(())
}

/// Carries one direction.
fn carry(state: &State, ends: [usize; 2], mut from: TcpStream, mut into: TcpStream) {
    let mut bytes = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut bytes) {
        let delayed = state.now().delayed;
        if let Some((_, delay)) = delayed.filter(|(node, _)| ends.contains(node)) {
            thread::sleep(delay);
        }
        if !state.passes(ends) || into.write_all(&bytes[..count]).is_err() {
            break;
        }
    }
    // The close of a connection is delayed too.
    state.passes(ends);
    for end in [from, into] {
        let _ = end.shutdown(Shutdown::Both);
    }
}

/// The id of the node that calls itself `1`, `broker-1-fetcher-0` or `controller-1`.
fn node_of(client_id: &[u8]) -> usize {
    let client_id = String::from_utf8_lossy(client_id);
    let mut words = client_id.split(|c: char| !c.is_ascii_digit());
    let number = words.find_map(|word| word.parse().ok());
    number.unwrap_or_else(|| panic!("{client_id:?} names no node"))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn traffic_to_an_isolated_node_waits() {
        let node = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = node.local_addr().expect("its port").port();
        let mut links = Links::default();
        let relay = links.add(2, port).expect("a relay");
        let mut client = TcpStream::connect(("127.0.0.1", relay)).expect("it listens");
        let request = b"\0\0\0\x18\0\x12\0\x03\0\0\0\x01\0\x08broker-1";
        client.write_all(request).expect("sent");
        let (mut served, _) = node.accept().expect("a connection");
        let mut came = [0; 22];
        served.read_exact(&mut came).expect("the request");
        assert_eq!(&came, request);

        links.isolate(1);
        client.write_all(b"more").expect("sent");
        let timeout = Some(Duration::from_millis(100));
        served.set_read_timeout(timeout).expect("a time");
        assert!(served.read(&mut came).is_err(), "nothing passes");
        links.isolate(3);
        links.heal();
        served.set_read_timeout(None).expect("no time");
        served.read_exact(&mut came[..4]).expect("what has waited");
        assert_eq!(&came[..4], b"more");
    }
}
