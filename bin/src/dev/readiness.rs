//! Waits until a node of a development cluster serves clients.

use std::io::Read;
use std::process::ChildStdout;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use trialog_client::Connection;

/// After this time, the node lacks a quorum or is too slow to wait for.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The sign that a node serves clients.
pub enum Probe {
    /// Its metadata at this address lists these brokers as live.
    Metadata(String, Vec<i32>),
    /// It prints a line. This is for a listener with TLS or SASL, which rejects anonymous clients.
    Stdout(ChildStdout),
}

impl Probe {
    /// Returns false after the timeout.
    pub fn wait(self) -> bool {
        match self {
            Probe::Metadata(address, brokers) => await_brokers(&address, &brokers),
            Probe::Stdout(mut stdout) => {
                let (sender, line) = mpsc::channel();
                let reader = sender.clone();
                // `sender` keeps the channel open, so that an exit is reported as such first.
                thread::spawn(move || stdout.read_exact(&mut [0]).map(|()| reader.send(())));
                line.recv_timeout(TIMEOUT).is_ok()
            }
        }
    }
}

fn await_brokers(address: &str, brokers: &[i32]) -> bool {
    let has_all = |live: Vec<i32>| brokers.iter().all(|id| live.contains(id));
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        let client = Connection::open(address, &Default::default(), Duration::from_secs(1));
        if client.is_ok_and(|mut client| client.brokers().is_ok_and(has_all)) {
            return true;
        }
        thread::sleep(Duration::from_millis(20));
    }
    false
}
