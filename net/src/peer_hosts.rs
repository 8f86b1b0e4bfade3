//! Recognizes a dead process whose network has gone with it, as a container's does.
//!
//! Its kernel closes its connections, but is soon unable to refuse new ones. So an attempt to
//! connect counts as refused if all of this holds for the address at which the name was last reached:
//!
//! 1. That host has recently closed or reset a connection, and opened none since. An outage of the
//!    network closes none.
//! 2. No connection with it is open, in either direction. A saturated process may drop SYNs, but
//!    keeps its connections.
//! 3. It has accepted none of the probes of one second. They need no name lookup, so a failed
//!    lookup neither proves nor hides anything.
//!
//! The core treats this like any refusal, which a firewall can cause too, and applies its guards.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use trialog_base::io::{CloseReason, ConnectError};

use crate::conn::Socket;

/// A close is evidence for this long.
const CLOSE_WINDOW: Duration = Duration::from_secs(15);
/// How often a pending attempt checks rules 1 and 2.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const PROBES: u32 = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// For this long after a second of silence, one probe confirms it. The core needs several refusals.
const SILENCE_WINDOW: Duration = Duration::from_secs(2);

/// The host name and the port of a listener.
pub(crate) type Name = (String, u16);

/// Shared by the driver and the tasks that connect.
#[derive(Clone, Default)]
pub(crate) struct PeerHosts(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    reached: BTreeMap<Name, SocketAddr>,
    /// The number of open connections with each host, above zero.
    open: BTreeMap<IpAddr, usize>,
    /// Only for the hosts in `reached`, so clients leave nothing behind.
    evidence: BTreeMap<IpAddr, Evidence>,
}

#[derive(Clone, Copy, Default)]
struct Evidence {
    closed_at: Option<Instant>,
    /// The end of the last second of silence.
    silent_at: Option<Instant>,
}

impl PeerHosts {
    /// `peer` is the remote address of a connection in either direction.
    pub(crate) fn on_opened(&self, peer: &str) {
        if let Ok(host) = peer.parse().map(host_of) {
            *self.state().open.entry(host).or_default() += 1;
            self.update(host, |evidence| *evidence = Evidence::default());
        }
    }

    pub(crate) fn on_closed(&self, peer: &str, reason: CloseReason) {
        let Ok(host) = peer.parse().map(host_of) else {
            return;
        };
        if matches!(reason, CloseReason::PeerClosed | CloseReason::Failed) {
            self.update(host, |evidence| evidence.closed_at = Some(Instant::now()));
        }
        let open = &mut self.state().open;
        if let Some(count @ 2..) = open.remove(&host) {
            open.insert(host, count - 1);
        }
    }

    /// The result of `attempt`, which connects to `name` within `limit`, or a refusal if the host is gone.
    pub(crate) async fn watch(
        &self,
        name: &Name,
        limit: Duration,
        attempt: impl Future<Output = Result<Socket, ConnectError>>,
    ) -> Result<Socket, ConnectError> {
        let started = Instant::now();
        let gone = async {
            sleep(CHECK_INTERVAL).await;
            while !self.is_gone(name).await {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = attempt => result,
            () = gone => Err(ConnectError::ConnectionRefused),
        };
        match &result {
            Ok(socket) => {
                if let Ok(address) = socket.stream.peer_addr() {
                    self.on_reached(name, address);
                }
            }
            Err(ConnectError::Unresolved | ConnectError::Other) => {
                let remaining = limit.saturating_sub(started.elapsed());
                if matches!(timeout(remaining, self.is_gone(name)).await, Ok(true)) {
                    return Err(ConnectError::ConnectionRefused);
                }
            }
            Err(ConnectError::ConnectionRefused | ConnectError::TimedOut | ConnectError::Tls) => {}
        }
        result
    }

    fn on_reached(&self, name: &Name, address: SocketAddr) {
        let state = &mut *self.state();
        state.evidence.entry(host_of(address)).or_default();
        if let Some(previous) = state.reached.insert(name.clone(), address).map(host_of)
            && state
                .reached
                .values()
                .all(|other| host_of(*other) != previous)
        {
            state.evidence.remove(&previous);
        }
    }

    async fn is_gone(&self, name: &Name) -> bool {
        let Some((address, evidence)) = self.suspect(name) else {
            return false;
        };
        let was_silent = evidence
            .silent_at
            .is_some_and(|at| at.elapsed() < SILENCE_WINDOW);
        if !is_silent(address, if was_silent { 1 } else { PROBES }).await {
            self.update(host_of(address), |evidence| *evidence = Evidence::default());
            return false;
        }
        let is_gone = self.suspect(name).is_some();
        if is_gone && !was_silent {
            self.update(host_of(address), |evidence| {
                evidence.silent_at = Some(Instant::now())
            });
        }
        is_gone
    }

    /// The last address of `name`, if rules 1 and 2 hold for it.
    fn suspect(&self, name: &Name) -> Option<(SocketAddr, Evidence)> {
        let state = self.state();
        let address = *state.reached.get(name)?;
        let evidence = *state.evidence.get(&host_of(address))?;
        let is_connected = state.open.contains_key(&host_of(address));
        (evidence.closed_at?.elapsed() < CLOSE_WINDOW && !is_connected)
            .then_some((address, evidence))
    }

    fn update(&self, host: IpAddr, change: impl FnOnce(&mut Evidence)) {
        self.state().evidence.entry(host).and_modify(change);
    }

    /// Ignores poisoning, because a panic ends the process.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A listener on `[::]` sees an IPv4 peer at a mapped address.
fn host_of(address: SocketAddr) -> IpAddr {
    address.ip().to_canonical()
}

/// Rule 3. Each probe has its own timer, so a pause of this process uses up only one. An error of
/// this machine, such as a lack of descriptors or of a network, is no silence.
async fn is_silent(address: SocketAddr, probes: u32) -> bool {
    let mut pending = FuturesUnordered::new();
    for _ in 0..probes {
        pending.push(TcpStream::connect(address));
        let disproved = async {
            while let Some(result) = pending.next().await {
                let error = result.err().map(|error| error.kind());
                if !matches!(
                    error,
                    Some(ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable)
                ) {
                    return;
                }
            }
            std::future::pending().await
        };
        if timeout(PROBE_INTERVAL, disproved).await.is_ok() {
            return false;
        }
    }
    true
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_lookup_counts_only_with_closed_connections_and_silence() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let (peer, name) = (address.to_string(), ("node".to_owned(), 1));
        let hosts = PeerHosts::default();
        hosts.on_reached(&name, address);
        let is_gone_after = async |reason| {
            hosts.on_opened(&peer);
            hosts.on_closed(&peer, reason);
            let lookup = async { Err(ConnectError::Unresolved) };
            let result = hosts.watch(&name, Duration::from_secs(60), lookup).await;
            result.unwrap_err() == ConnectError::ConnectionRefused
        };

        // This probe fills the backlog, so the listener drops all later SYNs.
        assert!(!is_gone_after(CloseReason::PeerClosed).await, "it accepts");
        assert!(!is_gone_after(CloseReason::CoreClosed).await, "an outage");
        hosts.on_opened(&peer);
        assert!(!is_gone_after(CloseReason::Failed).await, "it is saturated");
        hosts.on_closed(&peer, CloseReason::PeerClosed);
        assert!(is_gone_after(CloseReason::PeerClosed).await);
    }
}
