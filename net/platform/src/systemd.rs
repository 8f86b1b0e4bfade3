//! What a node learns from systemd and reports to it, in a unit with `Type=notify`.

use std::env;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

fn is_service() -> bool {
    notify_socket().is_some()
}

/// Whether `path` is in the service's `StateDirectory=`, which systemd mounts before the start.
pub fn is_in_state_directory(path: &Path) -> bool {
    let directories = env::var_os("STATE_DIRECTORY").filter(|list| !list.is_empty());
    directories.is_some_and(|list| env::split_paths(&list).any(|state| path.starts_with(state)))
}

/// The `User=` of a system service, unless that is root. Only a user's own manager sets `MANAGERPID` to another process than the first.
pub fn service_user() -> Option<String> {
    let is_system = env::var_os("MANAGERPID").is_none_or(|pid| pid == "1");
    env::var("USER")
        .ok()
        .filter(|user| is_service() && is_system && user != "root")
}

/// Sends a message of sd_notify(3), if `NOTIFY_SOCKET` is set. A leading `@` names an abstract socket.
pub fn notify(message: &str) {
    let Some(socket) = notify_socket() else {
        return;
    };
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => crate::current().abstract_address(name),
        None => SocketAddr::from_pathname(&socket),
    };
    let sent = address
        .and_then(|address| UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address));
    if let Err(error) = sent {
        tracing::warn!("Cannot notify systemd through NOTIFY_SOCKET: {error}.");
    }
}

fn notify_socket() -> Option<OsString> {
    env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty())
}
