//! TCP ports that belong to one test process until it ends, also while no node listens on them.
//!
//! The lock of a port is the UDP socket with the same number. It needs no file, holds among users,
//! has the scope of a network namespace as the port does, and the kernel releases it at the exit.
//! `trialog dev -n 3 --port 0` takes the same locks.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Resource, getrlimit, setrlimit};

/// The kernel gives clients the ports from 32768 on. The first gap is for the clusters of the manual,
/// whose ports differ only in their last digit. The metadata of the clusters in `tests/golden` names
/// ports in the second, to which their nodes may connect until all have registered again.
const RANGES: [Range<u16>; 3] = [20_000..22_000, 23_000..25_300, 25_320..32_000];

/// A process with more locks runs many tests, and would soon exceed the usual 1,024 open files.
const FEW_LOCKS: usize = 100;

/// Reserves a port on which nothing listens.
pub fn free_port() -> u16 {
    static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);
    let ports = RANGES.into_iter().flatten();
    let count = ports.clone().count();
    // Processes begin at different ports, so a port is seldom used again soon.
    let first = std::process::id() as usize * 97;
    let mut candidates = (0..count).filter_map(|_| {
        let index = first + ATTEMPTS.fetch_add(1, Ordering::Relaxed);
        ports.clone().nth(index % count)
    });
    let port = candidates.find(|port| reserve_port(*port));
    port.expect("a port that no test has reserved")
}

/// A loopback address with a [`free_port`].
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Reserves this port. Returns false if a test has reserved it, or a server listens on it.
pub fn reserve_port(port: u16) -> bool {
    static LOCKS: AtomicUsize = AtomicUsize::new(0);
    let address = (Ipv4Addr::LOCALHOST, port);
    let lock = match UdpSocket::bind(address) {
        Ok(lock) => lock,
        Err(error) if error.kind() == ErrorKind::AddrInUse => return false,
        Err(error) => panic!("cannot reserve port {port}: {error}"),
    };
    if TcpListener::bind(address).is_err() {
        return false;
    }
    std::mem::forget(lock);
    if LOCKS.fetch_add(1, Ordering::Relaxed) == FEW_LOCKS {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).expect("a soft limit may equal the hard one");
    }
    true
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::process::Process;
    use crate::wait::until;

    /// Runs itself again as the process that holds a port until its stdin ends.
    #[test]
    fn a_port_stays_reserved_until_its_process_ends() {
        const IS_HOLDER: &str = "TRIALOG_TEST_PORT_HOLDER";
        if std::env::var_os(IS_HOLDER).is_some() {
            println!("port={} reserved", free_port());
            std::io::read_to_string(std::io::stdin()).expect("stdin");
            return;
        }
        let mut command = Command::new(std::env::current_exe().expect("the test executable"));
        command.args(["--nocapture", "a_port_stays_reserved_until"]);
        let holder = Process::spawn(command.env(IS_HOLDER, "1"));
        let stdout = holder.await_stdout(" reserved\n");
        let (_, rest) = stdout.split_once("port=").expect("a port");
        let port = rest[..5].parse().expect("five digits");

        assert!(!reserve_port(port));
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a node can listen on it");
        drop(holder);
        until("the kill has released the port", || reserve_port(port));
        assert!(!reserve_port(port), "one process gets it only once");
    }

    #[test]
    fn the_port_of_a_server_is_not_free() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        assert!(!reserve_port(server.local_addr().expect("bound").port()));
    }
}
