//! Completes a trace with the names of the clients and the violation.

use std::collections::BTreeMap;

use trialog_base::collect::map_of;
use trialog_sim_base::Subject;
use trialog_sim_base::names::client_id;
use trialog_sim_base::net::ClientId;
use trialog_sim_client::group::GroupConsumer;
use trialog_sim_client::group::fuzzer::GroupFuzzer;
use trialog_sim_trace::Trace;

use super::Env;

/// Removes the tracer, and returns its events.
pub fn take_trace(env: &mut Env) -> Trace {
    let mut events = env.end_trace();
    let labels: BTreeMap<String, String> = map_of(
        env.host
            .clients
            .iter()
            .map(|(client, _)| (client_id(client), label(env, client))),
    );
    for client in events.iter_mut().filter_map(|event| event.client.as_mut()) {
        if let Some(label) = labels.get(client) {
            client.clone_from(label);
        }
    }
    let violation = env.host.checker.violation();
    let client = violation.and_then(|violation| match violation.subject {
        Subject::Client(client) => Some(client),
        Subject::Conn(conn) => env.host.clients.owner_of(conn),
        _ => None,
    });
    Trace::new(events, violation, client.map(|client| label(env, client)))
}

/// A client's name in violation messages. A group member is named by its client id, which is the prefix of its member id.
fn label(env: &Env, id: ClientId) -> String {
    let client = &env.host.clients[id];
    if client.is::<GroupConsumer>() || client.is::<GroupFuzzer>() {
        client_id(id)
    } else {
        client.name()
    }
}
