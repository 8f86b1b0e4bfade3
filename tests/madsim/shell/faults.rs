//! The scenario with faults: clients and strangers use the server during kills, stops and clogs.

use std::sync::Arc;
use std::time::Duration;

use madsim::net::NetSim;
use madsim::rand::{Rng, thread_rng};
use madsim::runtime::{Handle, NodeHandle, Runtime};
use tokio::time::sleep;
use trialog_net::driver::Stop;

use crate::client::client;
use crate::hosts::{Operator, check_memory, machine, server};
use crate::ledger::{CLIENTS, Shared, lock};
use crate::strangers;

/// Strangers at a time, beside the clients.
const STRANGERS: u32 = 6;
/// A graceful stop takes at most so long.
const STOP_WITHIN: Duration = Duration::from_secs(2);

/// One run. Returns its summary, or the violation.
pub fn simulate(seed: u64) -> Result<String, String> {
    let runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
    let shared = Shared::default();
    let operator = Operator::default();
    let server = server(&runtime, &shared, &operator, seed);
    let clients: Vec<NodeHandle> = (0..CLIENTS)
        .map(|n| {
            machine(
                &runtime,
                &format!("client {n}"),
                &format!("10.0.1.{}", n + 1),
            )
        })
        .collect();
    let crowd = machine(&runtime, "strangers", "10.0.2.1");
    runtime.block_on(async {
        sleep(Duration::from_millis(100)).await;
        for _ in 0..STRANGERS {
            drop(crowd.spawn(strangers::stranger()));
        }
        let running: Vec<_> = clients
            .iter()
            .zip(0..)
            .map(|(node, n)| node.spawn(client(n, Arc::clone(&shared))))
            .collect();
        let torment = torment(server, clients, crowd, Arc::clone(&shared), operator);
        let tormented = madsim::task::spawn(torment);
        let (mut complete, mut interrupted) = (0, 0);
        for client in running {
            let (w, c) = client.await.map_err(|error| error.to_string())??;
            (complete, interrupted) = (complete + w, interrupted + c);
        }
        tormented.abort();
        let held = check_memory()?;
        let ledger = lock(&shared);
        Ok(format!(
            "seed {seed}: {complete} sessions whole, {interrupted} cut, {} answers, {} kills, {} stops, {} clogs, {} pauses, {held} bytes held",
            ledger.responded.values().sum::<u32>(),
            ledger.kills,
            ledger.stops,
            ledger.clogs,
            ledger.pauses
        ))
    })
}

/// Kills, stops, restarts and clogs until the clients are done.
async fn torment(
    server: NodeHandle,
    clients: Vec<NodeHandle>,
    strangers: NodeHandle,
    shared: Shared,
    operator: Operator,
) {
    let (handle, net) = (Handle::current(), NetSim::current());
    loop {
        sleep(Duration::from_millis(thread_rng().gen_range(50..800))).await;
        let n = thread_rng().gen_range(0..CLIENTS);
        let client = &clients[usize::from(n)];
        match thread_rng().gen_range(0..8) {
            0 | 6 => {
                // The ledger first: what ends from now on ends because of this.
                lock(&shared).incarnation += 1;
                lock(&shared).kills += 1;
                handle.kill(server.id());
                sleep(Duration::from_millis(thread_rng().gen_range(0..500))).await;
                handle.restart(server.id());
            }
            1 => {
                let stop = operator.lock().expect("no panic").take();
                let Some(stop) = stop else { continue };
                let incarnation = lock(&shared).incarnation;
                lock(&shared).incarnation += 1;
                lock(&shared).stopping = true;
                assert!(
                    stop.send(Stop::Gracefully).await.is_ok(),
                    "it listens to its operator"
                );
                sleep(STOP_WITHIN).await;
                assert_eq!(
                    lock(&shared).incarnation,
                    incarnation + 2,
                    "a graceful stop ends in time"
                );
                handle.kill(server.id());
                handle.restart(server.id());
            }
            2 => {
                // Every connection of the client is gone, as when its machine dies.
                *lock(&shared).resets.entry(n).or_default() += 1;
                net.reset_node(client.id());
            }
            7 => net.reset_node(strangers.id()),
            _ => {
                let (from, to) = if thread_rng().gen_bool(0.5) {
                    (server.id(), client.id())
                } else {
                    lock(&shared).uplink_clogs[usize::from(n)] += 1;
                    (client.id(), server.id())
                };
                lock(&shared).clogs += 1;
                net.clog_link(from, to);
                sleep(Duration::from_millis(thread_rng().gen_range(1..2_000))).await;
                net.unclog_link(from, to);
            }
        }
    }
}
