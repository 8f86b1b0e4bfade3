//! Reads from `/proc` which processes exist, and which of them has the client end of a connection.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;

use rustix::process::Pid;
use trialog_platform as platform;

/// One process.
pub struct Entry {
    pub id: Pid,
    pub parent: Pid,
    pub group: Pid,
    /// Its main thread has ended, and it has yet to be reaped.
    pub has_exited: bool,
    directory: PathBuf,
}

/// A socket, as the target of a descriptor's link.
pub struct Socket(PathBuf);

/// `None` on a system without `/proc`.
pub fn processes() -> Option<Vec<Entry>> {
    let entries = fs::read_dir(platform::current().procfs()?).ok()?.flatten();
    Some(
        entries
            .filter_map(|entry| Entry::read(entry.path()))
            .collect(),
    )
}

/// The client end of the accepted `stream`.
pub fn peer(stream: &TcpStream) -> Option<Socket> {
    Some(Socket(
        format!("socket:[{}]", inode_of_peer(stream)?).into(),
    ))
}

impl Entry {
    pub fn has_socket(&self, socket: &Socket) -> bool {
        let mut descriptors = fs::read_dir(self.directory.join("fd"))
            .into_iter()
            .flatten()
            .flatten();
        descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target == socket.0))
    }

    fn read(directory: PathBuf) -> Option<Entry> {
        let pid = |text: &str| Pid::from_raw(text.parse().ok().filter(|id| *id > 0)?);
        let id = pid(directory.file_name()?.to_str()?)?;
        let stat = fs::read(directory.join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The state, the parent and the group follow the name, which may contain anything.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        Some(Entry {
            id,
            has_exited: fields.next()? == "Z",
            parent: pid(fields.next()?)?,
            group: pid(fields.next()?)?,
            directory,
        })
    }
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
