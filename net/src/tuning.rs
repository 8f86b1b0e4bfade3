//! Thread counts and socket options: from the properties that the operator set, or else from the machine.

use trialog_base::config::memory::Budget;
use trialog_base::config::{BrokerKey, Config, broker_key};

use crate::disk::{Backend, DiskOptions};
use crate::socket::SocketOptions;
use crate::work::JobThreads;

/// The sizes of a node's runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// With 0, the stepping thread serves the sockets.
    pub network_threads: usize,
    /// Threads for checksums and decompression.
    pub job_threads: JobThreads,
    /// Whether cores remain beside the stepping thread and the disk's threads.
    pub has_spare_cores: bool,
    /// The disk's threads.
    pub disk: DiskOptions,
    /// Buffer sizes and the listen backlog.
    pub sockets: SocketOptions,
}

impl Tuning {
    /// For a process that may use `cores` cores.
    #[must_use]
    pub fn new(config: &Config, cores: usize, backend: Backend) -> Tuning {
        // As in Kafka, a buffer size of -1 means the kernel's default.
        let explicit = |key: BrokerKey<i64>| {
            usize::try_from(config.get(key))
                .ok()
                .filter(|_| config.set().contains_key(key.name))
        };
        let has_spare_cores = cores > 2;
        let network_threads = if has_spare_cores {
            (cores / 2).min(8)
        } else {
            0
        };
        let io_threads = explicit(broker_key::NUM_IO_THREADS).unwrap_or(cores.clamp(8, 32));
        Tuning {
            network_threads: explicit(broker_key::NUM_NETWORK_THREADS).unwrap_or(network_threads),
            job_threads: JobThreads {
                count: io_threads.min(cores),
                memory_bytes: config.budget(Budget::Decompression),
            },
            has_spare_cores,
            disk: DiskOptions {
                backend,
                io_threads,
                write_threads: (cores / 2).clamp(1, 4).min(io_threads),
            },
            sockets: SocketOptions {
                send_buffer: explicit(broker_key::SOCKET_SEND_BUFFER_BYTES),
                receive_buffer: explicit(broker_key::SOCKET_RECEIVE_BUFFER_BYTES),
                all_receive_buffers: usize::try_from(config.memory_bytes() / 16)
                    .ok()
                    .filter(|_| explicit(broker_key::SOCKET_RECEIVE_BUFFER_BYTES).is_none()),
                outgoing_receive_buffer: explicit(broker_key::REPLICA_SOCKET_RECEIVE_BUFFER_BYTES),
                backlog: explicit(broker_key::SOCKET_LISTEN_BACKLOG_SIZE),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_override_the_defaults_from_the_machine() {
        let threads = |cores, properties: &[(&str, &str)]| {
            let config = Config::single(1, &["/data"], properties).unwrap();
            let tuning = Tuning::new(&config, cores, Backend::Threads);
            let sockets = SocketOptions {
                all_receive_buffers: Some(1 << 30),
                ..SocketOptions::default()
            };
            assert_eq!(tuning.sockets, sockets);
            [
                tuning.network_threads,
                tuning.job_threads.count,
                tuning.disk.io_threads,
                tuning.disk.write_threads,
            ]
        };
        assert_eq!(threads(1, &[]), [0, 1, 8, 1]);
        assert_eq!(
            threads(64, &[("socket.send.buffer.bytes", "-1")]),
            [8, 32, 32, 4]
        );
        assert_eq!(
            threads(64, &[("num.network.threads", "3"), ("num.io.threads", "2")]),
            [3, 2, 2, 2]
        );
    }
}
