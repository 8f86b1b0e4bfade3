//! The latency of a controller's requests while self-healing plans for 100,000 partitions.
//!
//! The controller is a real process. Its brokers are only registrations, so moves start but never
//! end. A heartbeat waits for the same steps as a client's request to a combined node.

use std::io::Write;
use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

use trialog_base::config::{Listener, SecurityProtocol};
use trialog_controller::{Operation, Registration};
use trialog_extension::balance::{Reason, State};
use trialog_metadata::Resource;
use trialog_tests::broker::{Broker, CLUSTER_ID, Kind, Setup};
use trialog_tests::client::Client;
use trialog_tests::wait::until;
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::wire::create_topics_request::CreatableTopic;
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::{self, BrokerHeartbeatRequest, ErrorCode, Request};

use crate::Line;
use crate::metrics::quantile;

const BROKERS: u8 = 12;
const RACKS: u8 = 3;
const TOPICS: usize = 100;
const PARTITIONS_PER_TOPIC: i32 = 1_000;
const BASELINE_TIME: Duration = Duration::from_secs(5);
/// The measurement continues this long after the first move, while the others are queued.
const QUEUED_TIME: Duration = Duration::from_secs(2);
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(1);

/// Measures without self-healing, then with a new broker, and then with a dead one.
pub fn measure() -> Vec<Line> {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
        .only_controller()
        // A broker is fenced only at its own request.
        .with("broker.session.timeout.ms", "3600000")
        .with("trialog.fast.failover.enable", "false")
        .with("trialog.balance.delay.ms", "1000");
    setup.format();
    let controller = setup.start();
    let advertised = TcpListener::bind("127.0.0.1:0").expect("a port for the brokers");
    let port = advertised.local_addr().expect("an address").port();
    let mut admin = Connection::open(&controller);
    let heartbeats = Vec::from_iter((1..=BROKERS).map(|nth| admin.join(nth, port)));
    for index in 0..TOPICS {
        admin.create_topic(format!("topic-{index}"));
    }

    let mut probe = Probe {
        connection: Connection::open(&controller),
        heartbeat: heartbeats[0].clone(),
        lines: Vec::new(),
    };
    probe.during("without self-healing", || thread::sleep(BASELINE_TIME));
    admin.join(BROKERS + 1, port);
    probe.during_planning(&mut admin, Reason::NewBroker);
    probe.during("during a fencing, without self-healing", || {
        admin.heartbeat(&BrokerHeartbeatRequest {
            want_fence: true,
            want_shut_down: true,
            ..heartbeats[1].clone()
        });
        // A write waits until the broker has left all ISRs.
        admin.set_healing(None);
    });
    probe.during_planning(&mut admin, Reason::DeadBroker);
    probe.lines
}

/// Times the heartbeats of one broker.
struct Probe {
    connection: Connection,
    heartbeat: BrokerHeartbeatRequest,
    lines: Vec<Line>,
}

impl Probe {
    fn during_planning(&mut self, admin: &mut Connection, reason: Reason) {
        let name = reason.name();
        let (elapsed, state) = self.during(&format!("while planning for {name}"), || {
            let started = Instant::now();
            admin.set_healing(Some(reason));
            until("a planned move runs", || {
                let running = admin.state().running;
                running.iter().any(|each| each.step.reason == reason)
            });
            let elapsed = started.elapsed();
            thread::sleep(QUEUED_TIME);
            (elapsed, admin.state())
        });
        admin.set_healing(None);
        let waiting: usize = state.waiting.iter().map(|group| group.partitions).sum();
        self.lines.extend([
            Line::new(
                format!("{name}: until the first move"),
                "s",
                elapsed.as_secs_f64(),
            ),
            Line::new(format!("{name}: waiting"), "moves", waiting as f64),
        ]);
    }

    fn during<T: Send>(&mut self, phase: &str, work: impl FnOnce() -> T + Send) -> T {
        let mut latencies = Vec::new();
        let result = thread::scope(|scope| {
            let worker = scope.spawn(work);
            while latencies.is_empty() || !worker.is_finished() {
                let started = Instant::now();
                self.connection.heartbeat(&self.heartbeat);
                latencies.push(started.elapsed().as_secs_f64() * 1e3);
                thread::sleep(HEARTBEAT_PAUSE);
            }
            worker.join().expect("no panic")
        });
        for (unit, share) in [("p99 ms", 0.99), ("max ms", 1.0)] {
            let latency = quantile(latencies.clone(), share);
            self.lines
                .push(Line::new(format!("heartbeat {phase}"), unit, latency));
        }
        result
    }
}

/// A connection to the controller's listener.
struct Connection(Client);

impl Connection {
    fn open(controller: &Broker) -> Connection {
        Connection(Client::connect(&controller.controllers()).expect("a connection"))
    }

    /// Registers and unfences a broker. Returns its heartbeat.
    fn join(&mut self, nth: u8, port: u16) -> BrokerHeartbeatRequest {
        let broker_id = 100 + i32::from(nth);
        let registration = Registration {
            node_id: NodeId(broker_id),
            incarnation: Uuid([nth; 16]),
            broker_listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "127.0.0.1".into(),
                port,
                protocol: SecurityProtocol::Plaintext,
            }],
            controller_listeners: Vec::new(),
            rack: Some(format!("rack-{}", nth % RACKS)),
            log_dirs: vec![Uuid([nth; 16])],
            features: Registration::supported(),
        };
        let mut broker_epoch = -1;
        until("the controller registers the broker", || {
            let response = self.call(4, &registration.request(CLUSTER_ID));
            broker_epoch = response.broker_epoch;
            response.error_code == ErrorCode::NONE
        });
        let heartbeat = BrokerHeartbeatRequest {
            broker_id,
            broker_epoch,
            current_metadata_offset: broker_epoch,
            ..Default::default()
        };
        until("the broker is unfenced", || {
            !self.heartbeat(&heartbeat).is_fenced
        });
        heartbeat
    }

    fn heartbeat(&mut self, request: &BrokerHeartbeatRequest) -> wire::BrokerHeartbeatResponse {
        let response = self.call(1, request);
        assert_eq!(response.error_code, ErrorCode::NONE);
        response
    }

    fn create_topic(&mut self, name: String) {
        let request = wire::CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions: PARTITIONS_PER_TOPIC,
                replication_factor: 3,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(self.call(7, &request).topics[0].error_code, ErrorCode::NONE);
    }

    fn set_healing(&mut self, reason: Option<Reason>) {
        let config = AlterableConfig {
            name: "trialog.balance".into(),
            config_operation: reason.map_or(Operation::Delete, |_| Operation::Set) as i8,
            value: reason.map(|reason| reason.name().into()),
            ..Default::default()
        };
        let request = wire::IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: Resource::BROKER,
                configs: vec![config],
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(
            self.call(1, &request).responses[0].error_code,
            ErrorCode::NONE
        );
    }

    fn state(&mut self) -> State {
        let request = wire::DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: Resource::BROKER,
                configuration_keys: Some(vec!["trialog.balance.state".into()]),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.call(4, &request);
        let config = response.results[0].configs.first();
        State::parse(
            config
                .and_then(|config| config.value.as_deref())
                .unwrap_or_default(),
        )
    }

    fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let frame = wire::request_frame(version, 0, Some("bench".into()), request);
        let frame = frame.expect("a valid request").to_bytes();
        self.0.stream().write_all(&frame).expect("a connection");
        let response = self.0.frame().expect("a response");
        wire::decode_response::<R>(response, version)
            .expect("a valid response")
            .1
    }
}
