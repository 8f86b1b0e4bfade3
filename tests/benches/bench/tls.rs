//! The cost of TLS: broker CPU per GB beside Apache Kafka, and a client's latency while the same broker has idle sockets and failing logins.

use std::mem::MaybeUninit;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::records::Compression;
use rustix::event::{Timespec, epoll};
use trialog_tests::broker::{Broker, Kind, Setup, free_address};
use trialog_tests::client::{Client, PLAIN, batch, text};
use trialog_tests::tls;
use trialog_tests::wait::{Wait, until};
use trialog_tls::Context;

use crate::Line;
use crate::generator::{self, GIB, Load, Route, Workload, quantile};
use crate::meter::Meter;

const LOGIN_ROUNDS: usize = 7;
const TRAFFIC_ROUNDS: usize = 11;
const IDLE_SOCKETS: usize = 5_000;
const LOGINS_PER_SECOND: u32 = 200;
/// A broker delays the response to a failed login by 100 ms.
const LOGIN_THREADS: u32 = 40;
/// Longer than the handshake deadline, so a round includes the closing and reopening of all idle sockets.
const LOADED_TIME: Duration = Duration::from_secs(13);
const QUIET_TIME: Duration = Duration::from_secs(4);

/// Takes about two minutes. Both brokers use TLS 1.3 with AES-256-GCM. Their rounds alternate, because the machine's speed drifts.
pub fn measure_traffic() -> Vec<Line> {
    let brokers = [Kind::Trialog, Kind::Kafka].map(start_for_traffic);
    let mut lines = Vec::new();
    for (what, workload, bytes) in [
        ("produce over TLS", Workload::PRODUCE, GIB / 2),
        ("fetch over TLS", Workload::FETCH, GIB),
    ] {
        let round = |_| {
            brokers
                .each_ref()
                .map(|(_, broker, routes)| traffic_round(broker, routes, workload, load(bytes, 3)))
        };
        // The first round warms up.
        let rounds = Vec::from_iter((0..=TRAFFIC_ROUNDS).map(round)).split_off(1);
        for (index, unit) in ["broker CPU s/GB", "MB/s"].into_iter().enumerate() {
            let pairs = Vec::from_iter(
                rounds
                    .iter()
                    .map(|round| round.map(|figures| figures[index])),
            );
            eprintln!("        {what}, {unit}: {pairs:.2?}");
            let median =
                |of: fn(&[f64; 2]) -> f64| quantile(&Vec::from_iter(pairs.iter().map(of)), 0.5);
            lines.push(Line::beside(
                what,
                unit,
                median(|pair| pair[0]),
                median(|pair| pair[1]),
            ));
            lines.push(Line::new(
                format!("{what}, ratio to Kafka"),
                unit,
                median(|pair| pair[0] / pair[1]),
            ));
        }
    }
    lines
}

/// The broker's CPU s/GB, and MB/s.
fn traffic_round(broker: &Broker, routes: &[Route], workload: Workload, load: Load) -> [f64; 2] {
    // The writeback of earlier rounds must not compete with this one.
    rustix::fs::sync();
    // Socket buffers and the broker take some of the warm pages.
    generator::warm_memory(workload.acks.map_or(0, |_| load.bytes * 3 / 2));
    let (meter, started) = (Meter::start(&[broker], &[]), Instant::now());
    let (bytes, _) = generator::run(routes, workload, "t", load);
    let mb_per_second = bytes as f64 / 1e6 / started.elapsed().as_secs_f64();
    [meter.finish(bytes).broker_cpu, mb_per_second]
}

/// Takes about two minutes. The figures are medians of alternating rounds.
pub fn measure_logins() -> Vec<Line> {
    let jaas =
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"right\";";
    let (_home, broker, address) = start(
        Kind::Trialog,
        "SASL_SSL",
        &[
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.secure.plain.sasl.jaas.config", jaas),
        ],
    );
    broker.client().create_topic("t", 1, &[]).expect("a topic");
    let context = tls::context(None);
    let mut client = log_in(&address, &context, "right").expect("a login");
    let rounds = Vec::from_iter((0..LOGIN_ROUNDS).map(|_| {
        let quiet = latencies(&mut client, QUIET_TIME);
        let (loaded, rate, sockets) = under_load(&broker, &address, &context, &mut client);
        let [quiet_p50, quiet_p99, p50, p99] = [
            (&quiet, 0.5),
            (&quiet, 0.99),
            (&loaded, 0.5),
            (&loaded, 0.99),
        ]
        .map(|(all, share)| quantile(all, share));
        let round = [
            quiet_p50,
            quiet_p99,
            p50,
            p99,
            p99 / quiet_p99,
            rate,
            sockets,
        ];
        eprintln!("        {round:.3?}");
        round
    }));
    let names = [
        ("produce over SASL_SSL", "p50 ms"),
        ("produce over SASL_SSL", "p99 ms"),
        ("the same beside idle sockets and failed logins", "p50 ms"),
        ("the same beside idle sockets and failed logins", "p99 ms"),
        ("ratio of the two", "p99"),
        ("failed logins", "per s"),
        ("the broker's open files", "count"),
    ];
    let median = |index: usize| {
        quantile(
            &Vec::from_iter(rounds.iter().map(|round| round[index])),
            0.5,
        )
    };
    names
        .into_iter()
        .enumerate()
        .map(|(index, (what, unit))| Line::new(what, unit, median(index)))
        .collect()
}

/// Starts a node with a second listener, and returns that listener's address, too.
fn start(
    kind: Kind,
    protocol: &str,
    properties: &[(&str, &str)],
) -> (tempfile::TempDir, Broker, String) {
    let (home, address) = (tempfile::tempdir().expect("a home"), free_address());
    let setup = Setup::new(kind, home.path(), &home.path().join("data")).measured();
    let setup = tls::with_stores(setup).with_listener("SECURE", protocol, &address);
    let setup = properties
        .iter()
        .fold(setup, |setup, (name, value)| setup.with(name, value));
    setup.format();
    (home, setup.start(), address)
}

/// Starts a node with the topic `t`, and returns the routes to its partitions, too.
fn start_for_traffic(kind: Kind) -> (tempfile::TempDir, Broker, Vec<Route>) {
    let (home, broker, address) = start(
        kind,
        "SSL",
        &[("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384")],
    );
    let routes = |topic| {
        broker
            .client()
            .create_topic(topic, 4, &[])
            .expect("a topic");
        let routes = Route::deal(&vec![address.clone(); 4], 4).into_iter();
        Vec::from_iter(routes.map(|route| Route {
            has_tls: true,
            ..route
        }))
    };
    if kind == Kind::Kafka {
        // Small requests reach the JIT compiler's thresholds soonest.
        let routes = routes("warm-up");
        for acks in [Some(1), None] {
            let small = Workload {
                acks,
                records: 10,
                record_bytes: 100,
                ..Workload::PRODUCE
            };
            generator::run(&routes, small, "warm-up", load(GIB, 12));
        }
    }
    let routes = routes("t");
    (home, broker, routes)
}

fn load(bytes: u64, seconds: u64) -> Load {
    Load {
        bytes,
        time_max: Duration::from_secs(seconds),
        core: None,
    }
}

/// `None` if the broker rejects the password.
fn log_in(address: &str, context: &Context, password: &str) -> Option<Client> {
    let mut client = Client::connect_tls(address, context).expect("a handshake");
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    assert_eq!(
        client.call(1, &handshake).expect("a response").error_code,
        0
    );
    let token =
        SaslAuthenticateRequest::default().with_auth_bytes(format!("\0alice\0{password}").into());
    (client.call(2, &token).expect("a response").error_code == 0).then_some(client)
}

/// Produces a record of 100 bytes with `acks=1` about every millisecond. Returns the latencies in ms.
fn latencies(client: &mut Client, duration: Duration) -> Vec<f64> {
    let records = batch(&[vec![b'x'; 100]], PLAIN, Compression::None);
    let (end, mut latencies) = (Instant::now() + duration, Vec::new());
    while Instant::now() < end {
        let started = Instant::now();
        assert_eq!(
            client
                .produce("t", 0, 1, records.clone())
                .expect("a response")
                .0,
            0
        );
        latencies.push(started.elapsed().as_secs_f64() * 1e3);
        thread::sleep(Duration::from_millis(1));
    }
    latencies
}

/// Returns the client's latencies, the failed logins per second, and the broker's open files.
fn under_load(
    broker: &Broker,
    address: &str,
    context: &Context,
    client: &mut Client,
) -> (Vec<f64>, f64, f64) {
    let (done, failures) = (&AtomicBool::new(false), &AtomicU32::new(0));
    let open_files = || {
        std::fs::read_dir(format!("/proc/{}/fd", broker.pid()))
            .expect("a process")
            .count()
    };
    let idle = IdleSockets::open(address);
    until("the broker has accepted the sockets", || {
        open_files() >= IDLE_SOCKETS
    });
    let started = Instant::now();
    let result = thread::scope(|scope| {
        scope.spawn(move || idle.keep_open(done));
        for index in 0..LOGIN_THREADS {
            scope.spawn(move || {
                yield_to_others();
                let attempts = (index..).step_by(LOGIN_THREADS as usize);
                for attempt in attempts.take_while(|_| !done.load(Ordering::Relaxed)) {
                    let due = started + Duration::from_secs(1) * attempt / LOGINS_PER_SECOND;
                    thread::sleep(due.saturating_duration_since(Instant::now()));
                    assert!(log_in(address, context, "wrong").is_none());
                    failures.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let latencies = latencies(client, LOADED_TIME);
        let rate = f64::from(failures.load(Ordering::Relaxed)) / started.elapsed().as_secs_f64();
        let files = open_files();
        done.store(true, Ordering::Relaxed);
        (latencies, rate, files as f64)
    });
    Wait::SLOW.until("the broker has closed the sockets", || {
        open_files() <= IDLE_SOCKETS / 10
    });
    result
}

/// Connections that never send anything.
struct IdleSockets<'a> {
    address: &'a str,
    sockets: Vec<TcpStream>,
    /// Reports the index of a socket that the broker has closed.
    closed: OwnedFd,
}

impl IdleSockets<'_> {
    fn open(address: &str) -> IdleSockets<'_> {
        let mut idle = IdleSockets {
            address,
            sockets: Vec::new(),
            closed: epoll::create(epoll::CreateFlags::CLOEXEC).expect("an epoll instance"),
        };
        idle.sockets = (0..IDLE_SOCKETS).map(|index| idle.connect(index)).collect();
        idle
    }

    fn connect(&self, index: usize) -> TcpStream {
        let socket = TcpStream::connect(self.address).expect("a connection; raise `ulimit -n`");
        let data = epoll::EventData::new_u64(index as u64);
        epoll::add(&self.closed, &socket, data, epoll::EventFlags::IN).expect("a socket");
        socket
    }

    /// Replaces each socket as soon as the broker has closed it.
    fn keep_open(mut self, done: &AtomicBool) {
        yield_to_others();
        let timeout = Timespec::try_from(Duration::from_millis(10)).expect("a timeout");
        let mut events = [MaybeUninit::uninit(); 64];
        while !done.load(Ordering::Relaxed) {
            let (events, _) =
                epoll::wait(&self.closed, &mut events, Some(&timeout)).expect("events");
            for event in events {
                let index = event.data.u64() as usize;
                self.sockets[index] = self.connect(index);
            }
        }
    }
}

/// The load stands for other machines, so its thread takes only the CPU time that the broker and the measured client leave.
fn yield_to_others() {
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the kernel only reads `parameters`.
    let result = unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const parameters) };
    assert_eq!(result, 0, "a lower priority");
}
