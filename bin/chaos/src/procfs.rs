//! Reads from `/proc` which processes exist, and which of them has the client end of a connection.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Pid;
use trialog_chaos::ThreadTimes;
use trialog_platform as platform;

/// The unit of CPU times in `/proc`, which is the same on all architectures that Trialog supports.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// One process.
pub struct Entry {
    pub id: Pid,
    pub parent: Pid,
    pub group: Pid,
    /// Its main thread has ended, and it has yet to be reaped.
    pub has_exited: bool,
    /// Includes that of the children that it has reaped.
    pub cpu_time: Duration,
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

    /// The id of each thread, and its times since its start.
    pub fn threads(&self) -> impl Iterator<Item = (i32, ThreadTimes)> {
        let threads = fs::read_dir(self.directory.join("task")).into_iter();
        threads.flatten().flatten().filter_map(|thread| {
            let stat = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            let mut fields = stat
                .split_whitespace()
                .map_while(|field| field.parse().ok());
            let times = ThreadTimes {
                ran: fields.next()?,
                waited: fields.next()?,
                waits: fields.next()?,
            };
            Some((thread.file_name().to_str()?.parse().ok()?, times))
        })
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
            // These are utime, stime, cutime and cstime.
            cpu_time: (fields.skip(8).take(4))
                .map(|ticks| CLOCK_TICK * ticks.parse().unwrap_or(0))
                .sum(),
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
