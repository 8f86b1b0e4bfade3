//! `trialog format --discover`: decides whether an empty node starts a new cluster or joins one.
//!
//! Every node has the same command line, also after the loss of its disk, so the decision needs evidence from the others. While an empty
//! node waits, it reports that it is unformatted at the address where it will later serve `/readyz`. It joins as soon as any node is ready.
//! It starts a cluster only if all controllers and all other known nodes report that they are unformatted, and it is the controller with
//! the lowest id. A timeout or a failed lookup is never evidence: an unreachable node may hold the cluster's metadata.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use trialog_base::config::Config;
use trialog_client::Endpoint;
use trialog_format::InitialVoters;
use trialog_platform::wildcard::{Families, bind_address};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::signals;

const IO_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MESSAGE_BYTES_MAX: u64 = 4096;

/// The result of probing one address.
#[derive(Debug)]
enum Report {
    Ready,
    Unformatted {
        id: i32,
        is_controller: bool,
    },
    /// The node may have data. The text says why that is unknown.
    Unknown(String),
}

/// Waits until the other nodes show how to format this one.
pub fn run(
    config: &Config,
    cluster_id: &str,
    listen: &Endpoint,
    peers: &[Endpoint],
) -> Result<InitialVoters<'static>, Failure> {
    let controllers = BTreeSet::from_iter(config.bootstrap_servers()).len();
    if controllers == 0 || !config.voters().is_empty() {
        return Err(Failure::config(
            "--discover needs a dynamic quorum: list every controller in controller.quorum.bootstrap.servers, and remove controller.quorum.voters.",
        ));
    }
    // The first process of a container ignores signals for which it has no handler.
    signals::on_stop(|| std::process::exit(1))?;
    let prefix = format!("unformatted in cluster {cluster_id}: ");
    let role = match config.roles().controller {
        true => "controller",
        false => "broker",
    };
    serve(listen, &format!("{prefix}{role} {}\n", config.node_id()))?;
    let mut last_reason = String::new();
    loop {
        match decide(config.node_id(), controllers, &survey(peers, &prefix)) {
            Ok(voters) => {
                exit::say(match voters {
                    InitialVoters::Standalone => "No node has data: starting a new cluster.",
                    _ => "A node is ready: joining its cluster.",
                });
                return Ok(voters);
            }
            Err(reason) if reason != last_reason => {
                exit::say(format_args!("Waiting to format this node: {reason}."));
                last_reason = reason;
            }
            Err(_) => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// How to format the node `node_id`, or the reason to wait.
fn decide(
    node_id: i32,
    controllers: usize,
    reports: &[Report],
) -> Result<InitialVoters<'static>, String> {
    if reports.iter().any(|report| matches!(report, Report::Ready)) {
        return Ok(InitialVoters::None);
    }
    let mut unformatted = BTreeSet::new();
    for report in reports {
        match report {
            Report::Unknown(why) => return Err(why.clone()),
            Report::Unformatted { id, is_controller } if *is_controller => {
                unformatted.insert(*id);
            }
            Report::Unformatted { .. } | Report::Ready => {}
        }
    }
    match unformatted.first() {
        Some(first) if unformatted.len() >= controllers => match *first == node_id {
            true => Ok(InitialVoters::Standalone),
            false => Err(format!("node {first} will start the cluster")),
        },
        _ => Err(format!(
            "found {} of the {controllers} controllers in controller.quorum.bootstrap.servers",
            unformatted.len()
        )),
    }
}

/// Requests a report from every address of every peer.
fn survey(peers: &[Endpoint], prefix: &str) -> Vec<Report> {
    let mut reports = Vec::new();
    let mut addresses = BTreeSet::new();
    for peer in peers {
        match (peer.host.as_str(), peer.port).to_socket_addrs() {
            Ok(resolved) => addresses.extend(resolved),
            Err(error) => reports.push(Report::Unknown(format!("cannot resolve {peer}: {error}"))),
        }
    }
    for address in addresses {
        let report = match fetch(address) {
            Ok(response) => parse(&response, prefix).unwrap_or_else(|| {
                Report::Unknown(format!("{address} is not ready, and may have data"))
            }),
            Err(error) => Report::Unknown(format!("cannot reach {address}: {error}")),
        };
        if matches!(report, Report::Ready) {
            return vec![report];
        }
        reports.push(report);
    }
    reports
}

fn fetch(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, IO_TIMEOUT)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream
        .take(MESSAGE_BYTES_MAX)
        .read_to_string(&mut response)?;
    Ok(response)
}

fn parse(response: &str, prefix: &str) -> Option<Report> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    if head.split(' ').nth(1) == Some("200") {
        return Some(Report::Ready);
    }
    let (role, id) = body
        .strip_prefix(prefix)?
        .strip_suffix('\n')?
        .split_once(' ')?;
    Some(Report::Unformatted {
        id: id.parse().ok()?,
        is_controller: role == "controller",
    })
}

/// Responds to every request with 503 and `body`, until the process exits.
fn serve(listen: &Endpoint, body: &str) -> Result<(), Failure> {
    let listener = bind_address(&listen.host, listen.port, Families::Both).map_err(|error| {
        Failure::failed(format_args!(
            "cannot listen on {listen}: {error}. Pass another address to --discovery-listener."
        ))
    })?;
    let response = format!(
        "HTTP/1.0 503 Service Unavailable\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // Closing a socket with an unread request would reset the connection. After an error, the peer tries again.
            let _ = stream
                .set_read_timeout(Some(IO_TIMEOUT / 4))
                .and_then(|()| stream.read(&mut [0; 1024]))
                .and_then(|_| stream.write_all(response.as_bytes()));
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_of_all_empty_controllers_starts_a_cluster() {
        // A digit is an unformatted controller, `b` an unformatted broker, `r` a ready node and `?` an unreachable one.
        for (node_id, reports, expected) in [
            (0, "012", Some(InitialVoters::Standalone)),
            (0, "2b10", Some(InitialVoters::Standalone)),
            (1, "012", None),
            (0, "", None),
            (0, "011", None),
            (0, "01b", None),
            (0, "01?", None),
            (0, "012?", None),
            (0, "0?r", Some(InitialVoters::None)),
            (0, "012r", Some(InitialVoters::None)),
        ] {
            let parsed = Vec::from_iter(reports.bytes().map(|letter| match letter {
                b'r' => Report::Ready,
                b'?' => Report::Unknown(String::new()),
                _ => Report::Unformatted {
                    id: i32::from(letter - b'0'),
                    is_controller: letter != b'b',
                },
            }));
            assert_eq!(decide(node_id, 3, &parsed).ok(), expected, "{reports}");
        }
    }
}
