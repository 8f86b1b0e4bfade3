//! The simulated hosts: the server, which runs the scripted machine, and those of its clients.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use madsim::runtime::{NodeHandle, Runtime};
use tokio::sync::mpsc;
use trialog_base::config::binding::Listen;
use trialog_base::io::Halt;
use trialog_net::admission::ConnectionLimits;
use trialog_net::driver::{self, Ended, Stop, World};
use trialog_net::frame_memory;
use trialog_net::listen;
use trialog_tests::memory_disk::{MemoryDisk, Volume};

use crate::ledger::{Shared, lock};
use crate::script::{ROOT, Script};

pub const SERVER: &str = "10.0.0.1";
pub const PORT: u16 = 9092;
/// The budget for incomplete frames: three of the largest fill it.
const FRAME_MEMORY: u64 = 1 << 20;
/// The deadline of a frame while others wait. Only a clog delays a client's frame this long.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_millis(200);

/// The way to the running server's operator.
pub type Operator = Arc<Mutex<Option<mpsc::Sender<Stop>>>>;

/// A machine that serves from now on, killed or not.
pub fn server(runtime: &Runtime, shared: &Shared, operator: &Operator, seed: u64) -> NodeHandle {
    frame_memory::observed::take_held_most();
    let volume = Volume::new(ROOT);
    volume.put("journal", &[]);
    let (shared, operator) = (Arc::clone(shared), Arc::clone(operator));
    let init = move || {
        serve(
            Arc::clone(&shared),
            Arc::clone(&operator),
            volume.clone(),
            seed,
        )
    };
    let ip = SERVER.parse().expect("an address");
    let node = runtime.create_node().name("server").ip(ip).init(init);
    node.build()
}

pub fn machine(runtime: &Runtime, name: &str, ip: &str) -> NodeHandle {
    let ip = ip.parse().expect("an address");
    runtime.create_node().name(name).ip(ip).build()
}

/// Checks that incomplete frames never exceeded their memory budget.
pub fn check_memory() -> Result<usize, String> {
    let most = frame_memory::observed::take_held_most();
    if most > FRAME_MEMORY as usize {
        return Err(format!(
            "unfinished frames held {most} bytes together, and may hold {FRAME_MEMORY}"
        ));
    }
    Ok(most)
}

async fn serve(shared: Shared, operator: Operator, volume: Volume, seed: u64) {
    let listen = Listen {
        name: "PLAINTEXT".into(),
        host: "0.0.0.0".into(),
        port: PORT,
        is_unprotected: true,
    };
    let (listeners, _) = listen::bind(&[listen]).await.expect("the port is free");
    let (stop, stopped) = mpsc::channel(1);
    *operator.lock().expect("no panic") = Some(stop);
    let disk = MemoryDisk::new(volume, seed, Duration::from_millis(8));
    let world = World {
        listeners,
        disk: Box::new(disk),
        stop: stopped,
        connection_limits: ConnectionLimits {
            shared: 100,
            ..ConnectionLimits::default()
        },
        frame_limits: frame_memory::FrameLimits {
            client_bytes: FRAME_MEMORY,
            peer_bytes: FRAME_MEMORY,
            timeout: SLOW_CLIENT_TIMEOUT,
        },
        sockets: Default::default(),
        threads: Default::default(),
        hooks: Default::default(),
    };
    let (ended, _disk) = driver::run(Script::new(Arc::clone(&shared)), world).await;
    assert_eq!(ended, Ended::Halted(Halt::Clean));
    let mut ledger = lock(&shared);
    ledger.incarnation += 1;
    ledger.stops += 1;
    ledger.stopping = false;
}
