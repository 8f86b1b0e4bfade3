//! Reads from `/proc` which processes a process group has, and which of them has the client end of a connection.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, test_kill_process_group};
use trialog_net::platform;

/// The directory and the group of each process that has not exited.
fn processes(procfs: &Path) -> impl Iterator<Item = (PathBuf, Pid)> {
    fs::read_dir(procfs)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
            // The state, the parent and the group follow the name, which may contain anything.
            let mut fields = stat.rsplit_once(") ")?.1.split(' ');
            fields.next().filter(|state| *state != "Z")?;
            Some((
                entry.path(),
                Pid::from_raw(fields.nth(1)?.parse().ok().filter(|id| *id > 0)?)?,
            ))
        })
}

pub fn has_processes(group: Pid) -> bool {
    match platform::current().procfs() {
        Some(procfs) => processes(procfs).any(|(_, other)| other == group),
        // This may also count a process that has exited, until it is reaped.
        None => test_kill_process_group(group).is_ok(),
    }
}

/// The one of `groups` that has opened the accepted `stream`.
pub fn group_of_peer(stream: &TcpStream, groups: &[Pid]) -> Option<Pid> {
    let socket = PathBuf::from(format!("socket:[{}]", inode_of_peer(stream)?));
    let has_socket = |process: &Path| {
        let mut descriptors = fs::read_dir(process.join("fd"))
            .into_iter()
            .flatten()
            .flatten();
        descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target == socket))
    };
    processes(platform::current().procfs()?)
        .find(|(process, group)| groups.contains(group) && has_socket(process))
        .map(|(_, group)| group)
}

fn inode_of_peer(stream: &TcpStream) -> Option<String> {
    let [from, to] = [stream.peer_addr().ok()?, stream.local_addr().ok()?]
        .map(|address| format!(":{:04X}", address.port()));
    // A table that changes while it is read can omit a line, so each is read twice.
    ["net/tcp", "net/tcp6"]
        .repeat(2)
        .into_iter()
        .find_map(|table| {
            platform::read_proc(table)?.lines().find_map(|line| {
                match Vec::from_iter(line.split_whitespace())[..] {
                    [_, local, remote, _, _, _, _, _, _, inode, ..]
                        if local.ends_with(&from) && remote.ends_with(&to) && inode != "0" =>
                    {
                        Some(inode.to_owned())
                    }
                    _ => None,
                }
            })
        })
}
