//! Chooses a node's I/O driver and starts its threads.

pub mod memory;

use std::io;

use tokio::runtime::{Builder, Handle};
use trialog_base::config::Config;
use trialog_net::disk::Backend;
use trialog_net::driver::Threads;
use trialog_net::machine;
use trialog_net::sasl::SaslThreads;
use trialog_net::spill::Spill;
use trialog_net::tls::Tls;
use trialog_net::tuning::Tuning;
use trialog_net::work::Work;
use trialog_objects::Objects;
use trialog_terminal::exit::Failure;

/// The value of `--io`.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
pub enum IoDriver {
    /// io_uring where the kernel allows it, otherwise tokio.
    Auto,
    /// io_uring, or fail to start.
    Uring,
    /// Plain system calls on thread pools.
    Tokio,
}

impl IoDriver {
    /// The flag that selects this driver.
    pub fn flag(self) -> &'static str {
        match self {
            IoDriver::Auto => "--io=auto",
            IoDriver::Uring => "--io=uring",
            IoDriver::Tokio => "--io=tokio",
        }
    }
}

/// Sizes the runtime, and logs the result in one line.
pub fn tune(config: &Config, driver: IoDriver) -> Result<Tuning, Failure> {
    let (backend, name) = match (driver != IoDriver::Tokio).then(Backend::uring) {
        None => (Backend::Threads, "tokio".to_owned()),
        Some(Ok(backend)) => (backend, "uring".to_owned()),
        Some(Err(error)) if driver == IoDriver::Auto => (
            Backend::Threads,
            format!("tokio, because io_uring is unavailable: {error}"),
        ),
        Some(Err(error)) => {
            return Err(Failure::failed(format_args!(
                "io_uring is unavailable: {error}. It needs Linux 5.15, and permission from kernel.io_uring_disabled and the container's seccomp profile. Use --io auto or --io tokio."
            )));
        }
    };
    let cores = machine::cores();
    let tuning = Tuning::new(config, cores, backend);
    tracing::info!(
        cores,
        cache_bytes = config.cache_bytes(),
        network_threads = tuning.network_threads,
        io_threads = tuning.disk.io_threads,
        "I/O driver: {name}."
    );
    Ok(tuning)
}

/// Starts the network and job threads.
pub fn start_threads(
    config: &Config,
    tuning: &Tuning,
    sasl: SaslThreads,
    tls: Tls,
    objects: Objects,
) -> Result<Threads, Failure> {
    let failed = |error| {
        Failure::failed(format_args!(
            "cannot start the network and worker threads: {error}. Check `ulimit -u` and `ulimit -n`."
        ))
    };
    let network = (tuning.network_threads > 0).then(|| network_runtime(tuning.network_threads));
    // The stepping thread may serve plaintext sockets, but it never encrypts.
    let tls_network = (network.is_none() && tls.is_used()).then(|| network_runtime(1));
    let spill_dir = config.log_dirs()[config.metadata_log_dir()].clone();
    let spill_bytes = config.trialog_response_spill_bytes().unsigned_abs();
    Ok(Threads {
        spill: Some(Spill::start(spill_dir.into(), spill_bytes).map_err(failed)?),
        objects,
        sasl,
        tls,
        network: network.transpose().map_err(failed)?,
        tls_network: tls_network.transpose().map_err(failed)?,
        work: Work::start(tuning.job_threads, tuning.has_spare_cores).map_err(failed)?,
    })
}

/// The runtime is never dropped: that would wait for DNS lookups in flight.
fn network_runtime(threads: usize) -> io::Result<Handle> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("trialog-network")
        .enable_all()
        .build()?;
    Ok(Box::leak(Box::new(runtime)).handle().clone())
}
