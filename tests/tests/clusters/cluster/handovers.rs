//! What clients see just after an election, and while all nodes stop.

use kafka_protocol::messages::DescribeClusterRequest;
use kafka_protocol::records::Compression;
use trialog_tests::client::{PLAIN, batch};

use super::*;

#[test]
fn every_response_lists_a_broker_while_all_nodes_stop_and_start() {
    let mut cluster = Cluster::start(&[]);
    let connect = |node: &String| Client::connect(node).expect("it serves");
    let clients = Vec::from_iter(cluster.bootstraps().iter().map(connect));
    thread::scope(|scope| {
        for mut client in clients {
            scope.spawn(move || while lists_a_broker(&mut client).is_ok() {});
        }
        for node in cluster.all_running() {
            node.begin_stop();
        }
    });
    until("all have ended", || {
        (0..NODES).all(|at| cluster.running(at).exit_status().is_some())
    });
    thread::scope(|scope| {
        for node in cluster.bootstraps() {
            scope.spawn(move || {
                until_ok("the node responds", || {
                    lists_a_broker(&mut Client::connect(&node)?)
                });
            });
        }
        cluster.start_all();
    });
}

/// KIP-207. A fetch may report the earlier high watermark of the former follower, as in Kafka.
#[test]
fn a_new_leader_never_lists_an_end_below_an_acknowledged_record() {
    let cluster = Cluster::start(&[]);
    let (cli, nodes) = (cluster.cli(), cluster.bootstraps());
    cli.text("topic create t -p 1 -r 3");
    for end in 1..=3 {
        let leader = until_ok("a record is acknowledged", || {
            let leader = cluster.topics(0).get("t").map_or(0, |leaders| leaders[0]);
            let node = nodes.get((leader - 1) as usize).ok_or(-1_i16)?;
            let record = batch(&[b"record".to_vec()], PLAIN, Compression::None);
            let mut client = Client::connect(node).expect("it serves");
            match client.produce("t", 0, -1, record).expect("a response") {
                (0, _) => Ok(leader),
                (error, _) => Err(error),
            }
        });
        let [first, second, third] = [0, 1, 2].map(|nth| (leader + nth) % 3 + 1);
        let mut election = cli.spawn(&format!(
            "cluster reassign t -p 0 --replicas {first},{second},{third} --yes"
        ));
        let mut client = Client::connect(&nodes[first as usize - 1]).expect("it serves");
        let listed = until_ok("the new leader knows the end", || {
            match client.offset_of("t", 0, -1).expect("a response") {
                (0, offset) => Ok(offset),
                (error, _) => Err(error),
            }
        });
        assert!(listed >= end, "{listed} after {end} records");
        assert_eq!(election.wait(), 0);
    }
}

/// Fails only if the connection does.
fn lists_a_broker(client: &mut Client) -> io::Result<()> {
    assert_ne!(client.metadata()?.brokers, [], "Metadata");
    let cluster = client.call(1, &DescribeClusterRequest::default())?;
    assert_ne!(cluster.brokers, [], "DescribeCluster");
    thread::sleep(std::time::Duration::from_millis(5));
    Ok(())
}
