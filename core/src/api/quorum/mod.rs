//! The APIs of the metadata quorum (KIP-595, KIP-853). The rules are in [`trialog_quorum`].

/// The `node_endpoints` of a response, of type `$endpoint` and defined from version `$since`: the leader's address on the request's listener.
macro_rules! leader_endpoints {
    ($($endpoint:ident)::+, $since:expr, $quorum:expr, $ctx:expr) => {
        $quorum
            .leader_endpoint($ctx.listener)
            .filter(|_| $ctx.version >= $since)
            .map(|(leader, (host, port))| $($endpoint)::+ {
                node_id: leader.0,
                host: host.into(),
                port: port.into(),
                ..Default::default()
            })
            .into_iter()
            .collect()
    };
}

mod cluster_id;
pub mod describe;
pub mod elections;
pub mod fetch;
pub mod voters;

const TOPIC: &str = "__cluster_metadata";
