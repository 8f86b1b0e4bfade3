//! Converts the `server.properties` of a ZooKeeper-mode broker, which Kafka 4 removed (KIP-500), by suggesting the lines for KRaft.

use crate::collect::set_of;

use std::collections::{BTreeMap, BTreeSet};

/// The property that marks ZooKeeper mode.
pub const CONNECT: &str = "zookeeper.connect";

/// The port that Kafka's own example gives to the controller.
const CONTROLLER_PORT: u16 = 9093;

/// Do these properties configure ZooKeeper and no KRaft roles?
#[must_use]
pub fn is_configured(set: &BTreeMap<String, String>) -> bool {
    set.contains_key(CONNECT) && !set.contains_key("process.roles")
}

/// The lines to append so that the same broker becomes a single-node cluster.
#[must_use]
pub fn lines_instead(set: &BTreeMap<String, String>) -> Vec<String> {
    let value = |name: &str| set.get(name).map(|value| value.trim());
    let id = value("node.id").or(value("broker.id"));
    let number = id.and_then(|id| id.parse::<i32>().ok());
    // -1 let ZooKeeper choose one.
    let id = number.filter(|id| *id >= 0).unwrap_or(1);
    let listeners = value("listeners").filter(|listeners| !listeners.is_empty());
    let listeners = listeners.unwrap_or("PLAINTEXT://:9092");
    let taken = listeners.split(',').filter_map(|listener| {
        let (_, port) = listener.rsplit_once(':')?;
        port.trim().parse::<u16>().ok()
    });
    let taken: BTreeSet<u16> = set_of(taken);
    let mut ports = CONTROLLER_PORT..;
    let port = ports.find(|port| !taken.contains(port));
    let controller = format!("127.0.0.1:{}", port.unwrap_or(CONTROLLER_PORT));
    let mut lines = vec![
        "process.roles=broker,controller".to_owned(),
        format!("node.id={id}"),
        format!("listeners={listeners},CONTROLLER://{controller}"),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("controller.quorum.voters={id}@{controller}"),
    ];
    if number.is_some_and(|id| id < 0) {
        lines.push(format!("broker.id={id}"));
    }
    if let Some(map) = value("listener.security.protocol.map") {
        lines.push(format!(
            "listener.security.protocol.map={map},CONTROLLER:PLAINTEXT"
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::super::{Config, properties};
    use super::*;

    #[test]
    fn the_lines_make_a_node_of_a_file_for_zookeeper() {
        for (file, id, port) in [
            ("broker.id=0\nlog.dirs=/tmp/kafka-logs", 0, 9093),
            ("broker.id=-1\nlisteners=PLAINTEXT://:9093", 1, 9094),
            (
                "broker.id=7\nlisteners=IN://127.0.0.1:1,OUT://127.0.0.1:9092\n\
                 listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT\ninter.broker.listener.name=IN",
                7,
                9093,
            ),
        ] {
            let file = format!("zookeeper.connect=localhost:2181\n{file}\n");
            let set = properties::read(&file).expect("well-formed");
            assert!(is_configured(&set));
            let converted = file + &lines_instead(&set).join("\n");
            let set = properties::read(&converted).expect("well-formed");
            assert!(!is_configured(&set), "{converted}");
            let config = Config::parse(&set).unwrap_or_else(|why| panic!("{converted}\n{why}"));
            assert_eq!(config.node_id(), id);
            assert_eq!(config.voters()[0].port, port);
        }
    }
}
