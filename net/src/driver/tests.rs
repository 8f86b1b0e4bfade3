//! The event loop and the listener, with scripted machines.

use super::network::accept;
use super::*;
use crate::admission::ACCEPTED_MAX;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::mpsc::Sender;
use trialog_base::io::Wake;
use trialog_base::time::{self, Now};

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

fn run_on_tokio<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(future)
}

/// Halts on shutdown.
struct Idler;

impl Machine for Idler {
    fn step(&mut self, _now: Now, input: Input, out: &mut Effects) {
        if input == Input::Shutdown {
            let halt = Halt::Fatal("the disk is gone".into());
            out.push(Effect::Halt { halt });
        }
    }
    fn next_wakeup(&self) -> Option<(time::Instant, Wake)> {
        None
    }
}

/// Has a thread that waits for a device that is stalled.
struct HungDisk;

impl Disk for HungDisk {
    fn submit(&mut self, _ops: &mut Vec<Submission>, _done: &mut Vec<Completion>) {}
    fn poll(&mut self, _cx: &mut Context<'_>, _done: &mut Vec<Completion>) -> Poll<()> {
        Poll::Pending
    }
}

impl Drop for HungDisk {
    fn drop(&mut self) {
        panic!("it would wait for ever");
    }
}

struct Watcher(Arc<AtomicUsize>);

impl Witness for Watcher {
    fn input(&mut self, _now: Now, _input: &Input) {}
    fn effects(&mut self, _now: Now, _effects: &[Effect]) {}
    fn idle(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
    fn end(&mut self) {}
}

fn world<M>(witness: Option<Box<dyn Witness>>) -> (World<M>, Sender<Stop>) {
    let (operator, stop) = mpsc::channel(1);
    let world = World {
        listeners: Vec::new(),
        disk: Box::new(HungDisk),
        stop,
        connection_limits: ConnectionLimits {
            shared: 1,
            ..ConnectionLimits::default()
        },
        frame_limits: FrameLimits {
            client_bytes: 1,
            peer_bytes: 1,
            timeout: Duration::from_secs(70),
        },
        sockets: SocketOptions::default(),
        threads: Threads::default(),
        hooks: Hooks {
            witness,
            ..Hooks::default()
        },
    };
    (world, operator)
}

#[test]
fn a_halt_does_not_wait_for_a_device() {
    run_on_tokio(async {
        let (world, operator) = world(None);
        operator.send(Stop::Gracefully).await.expect("it listens");
        let (ended, disk) = run(Idler, world).await;
        std::mem::forget(disk);
        let halt = Halt::Fatal("the disk is gone".into());
        assert_eq!(ended, Ended::Halted(halt));
    });
}

#[test]
fn a_witness_learns_that_nothing_happens() {
    run_on_tokio(async {
        let notified = Arc::new(AtomicUsize::new(0));
        let (world, operator) = world(Some(Box::new(Watcher(Arc::clone(&notified)))));
        let stop = async {
            while notified.load(Ordering::Relaxed) == 0 {
                sleep(Duration::from_millis(10)).await;
            }
            operator.send(Stop::Gracefully).await.expect("it listens");
        };
        let both = async { tokio::join!(run(Idler, world), stop) };
        let ended = timeout(Duration::from_secs(10), both).await;
        let ((_, disk), ()) = ended.expect("it was notified");
        std::mem::forget(disk);
    });
}

/// Wants one frame for now, and halts when the connection has ended.
#[derive(Default)]
struct Pauser {
    frames: u64,
}

impl Machine for Pauser {
    fn step(&mut self, _now: Now, input: Input, out: &mut Effects) {
        if let Input::Frame { conn, .. } = input {
            self.frames += 1;
            out.push(Effect::Pause { conn });
        } else if let Input::Closed { .. } = input {
            let halt = Halt::Fatal(format!("{} frames", self.frames));
            out.push(Effect::Halt { halt });
        }
    }
    fn next_wakeup(&self) -> Option<(time::Instant, Wake)> {
        None
    }
}

#[test]
fn what_came_before_the_end_is_delivered_though_the_connection_is_paused() {
    run_on_tokio(async {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let to = socket.local_addr().expect("its address");
        let mut client = std::net::TcpStream::connect(to).expect("it listens");
        // A negative length ends the connection.
        let frames = [[0, 0, 0, 1, 7].repeat(3), vec![0xff; 4]].concat();
        std::io::Write::write_all(&mut client, &frames).expect("sent");
        drop(client);
        let (mut world, _operator) = world(None);
        world.listeners.push(socket);
        let (ended, disk) = run(Pauser::default(), world).await;
        std::mem::forget(disk);
        let halt = Halt::Fatal("3 frames".into());
        assert_eq!(ended, Ended::Halted(halt));
    });
}

/// Pauses a connection after each frame until it wakes up, and halts at the half-close.
#[derive(Default)]
struct SlowReader {
    frames: u64,
    paused: Option<(ConnId, time::Instant)>,
}

impl Machine for SlowReader {
    fn step(&mut self, now: Now, input: Input, out: &mut Effects) {
        if let Input::Frame { conn, .. } = input {
            assert!(self.paused.is_none(), "a frame of a paused connection");
            self.frames += 1;
            self.paused = Some((conn, now.mono + Duration::from_millis(20)));
            out.push(Effect::Pause { conn });
        } else if input == Input::Wakeup
            && let Some((conn, _)) = self.paused.take()
        {
            out.push(Effect::Resume { conn });
        } else if let Input::HalfClosed { .. } = input {
            let halt = Halt::Fatal(format!("{} frames", self.frames));
            out.push(Effect::Halt { halt });
        }
    }
    fn next_wakeup(&self) -> Option<(time::Instant, Wake)> {
        self.paused.map(|(_, at)| (at, Wake::Continue))
    }
}

#[test]
fn a_half_close_follows_the_frames_that_a_pause_holds_back() {
    run_on_tokio(async {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let to = socket.local_addr().expect("its address");
        let mut client = std::net::TcpStream::connect(to).expect("it listens");
        std::io::Write::write_all(&mut client, &[0, 0, 0, 1, 7].repeat(3)).expect("sent");
        client.shutdown(std::net::Shutdown::Write).expect("closed");
        let (mut world, _operator) = world(None);
        world.listeners.push(socket);
        let (ended, disk) = run(SlowReader::default(), world).await;
        std::mem::forget(disk);
        assert_eq!(ended, Ended::Halted(Halt::Fatal("3 frames".into())));
    });
}

#[test]
fn a_listener_leaves_a_crowd_in_the_backlog_until_the_loop_has_counted() {
    run_on_tokio(async {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let to = socket.local_addr().expect("its address");
        let connect = |_| std::net::TcpStream::connect(to).expect("it listens");
        let _crowd: Vec<_> = (0..2 * ACCEPTED_MAX).map(connect).collect();
        let (sender, mut inbox) = mpsc::channel(INBOX_MAX);
        tokio::spawn(accept(socket, ListenerId(0), None, None, sender));
        let mut all = 0;
        while all < 2 * ACCEPTED_MAX {
            let accepted = inbox.recv_many(&mut Vec::new(), INBOX_MAX).await;
            assert!((1..=ACCEPTED_MAX).contains(&accepted), "{accepted} at once");
            all += accepted;
        }
    });
}

/// The core counts connections by address, so it must be able to see where the address ends.
#[test]
fn a_peer_is_named_by_address_and_port() {
    run_on_tokio(async {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let to = socket.local_addr().expect("its address");
        let (sender, mut inbox) = mpsc::channel(1);
        let acceptor = tokio::spawn(accept(socket, ListenerId(0), None, None, sender));
        let client = TcpStream::connect(to).await.expect("it listens");
        let Some(Message::Accepted { peer, .. }) = inbox.recv().await else {
            panic!("a connection was accepted");
        };
        let from = client.local_addr().expect("its address");
        assert_eq!(peer.parse(), Ok(from));
        acceptor.abort();
    });
}
