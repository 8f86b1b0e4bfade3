//! Bounds the kernel's receive buffers, which the node's cgroup pays for.
//!
//! Linux grows the buffer of a fast connection to several megabytes, and a producer that outpaces
//! the node keeps it full. So the connections that are sending large requests share a budget. While
//! they are few, no buffer reaches its share, and the kernel keeps tuning each.
//!
//! Even the first buffer of 128 KiB is too much for thousands of connections that send at once, and
//! TCP cannot take back a window that it has offered. So in such a crowd, a listener offers a small
//! one. A connection gets an ordinary buffer once it keeps sending and no request waits for memory,
//! or when it sends a very large request.
//!
//! A small buffer would cost a distant client a round trip for every few kilobytes. So a connection
//! that sends a larger request borrows a buffer that holds it, while a second budget lasts. It
//! keeps the loan for its next requests, and returns it only if it is idle and loans are scarce.

use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::net::sockopt::{set_socket_recv_buffer_size, socket_recv_buffer_size};
use tokio::time::Instant;
use trialog_platform as platform;
use trialog_platform::BufferTuning;

use crate::frame_memory::{FREE, FrameMemory};
use crate::pool::lock;

/// Kafka's default of 100 KiB, which Linux doubles.
const SHARE_BYTES_MIN: usize = 200 << 10;
/// The smallest first buffer in a crowd.
const FIRST_BYTES_MIN: usize = 8 << 10;
/// A small buffer is enlarged if this much passes it within a [`PERIOD`].
const BUSY_BYTES: usize = 64 << 10;
/// A distant client would take too long for a larger request through a small buffer.
const SMALL_BUFFER_FRAME_BYTES_MAX: usize = 512 << 10;
/// A check is a system call.
const CHECK_INTERVAL_BYTES: usize = 256 << 10;
/// A connection counts as a sender in the period of its check, and in the next.
const PERIOD: Duration = Duration::from_secs(5);
/// A buffer also pays for the kernel's bookkeeping, so its window may be only a quarter of it.
const BUFFER_BYTES_PER_WINDOW_BYTE: usize = 4;
/// A loan that is unused for this long may be returned. The window stays open, so the kernel may
/// drop a part of the connection's next request, which TCP sends again.
const LOAN_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The budget of a node.
#[derive(Debug)]
pub(crate) struct ReceiveBuffers {
    bytes: usize,
    /// The number of [`Share`]s.
    connections: AtomicUsize,
    senders: Mutex<Senders>,
    /// The sum of the loans, at most `bytes`.
    lent_bytes: AtomicUsize,
}

#[derive(Debug)]
struct Senders {
    period_start: Instant,
    current: usize,
    previous: usize,
}

/// The buffer that the connections of one listener start with.
#[derive(Debug)]
pub(crate) struct FirstBuffer {
    all: Arc<ReceiveBuffers>,
    default_bytes: usize,
    bytes: usize,
}

/// The part of one inbound connection.
#[derive(Debug)]
pub(crate) struct Share {
    all: Arc<ReceiveBuffers>,
    buffer: Buffer,
    /// Only a small buffer has one.
    loan: Option<Loan>,
    unchecked_bytes: usize,
    /// The start of the last period that has counted it.
    counted_in: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Buffer {
    /// It was accepted in a crowd, with this size. Its unchecked bytes have arrived since this time.
    Small(usize, Instant),
    /// The kernel sizes it.
    Tuned,
    /// It has outgrown its share, and is fixed at this size.
    Capped(usize),
}

/// What a small buffer has beyond its first size.
#[derive(Clone, Copy, Debug)]
struct Loan {
    bytes: usize,
    due_at: Instant,
}

impl ReceiveBuffers {
    pub(crate) fn new(bytes: usize) -> ReceiveBuffers {
        let senders = Mutex::new(Senders {
            period_start: Instant::now(),
            current: 0,
            previous: 0,
        });
        ReceiveBuffers {
            bytes,
            connections: AtomicUsize::new(0),
            senders,
            lent_bytes: AtomicUsize::new(0),
        }
    }

    fn try_lend(&self, bytes: usize) -> bool {
        let add = |lent| Some(lent + bytes).filter(|lent| *lent <= self.bytes);
        let order = Ordering::Relaxed;
        self.lent_bytes.try_update(order, order, add).is_ok()
    }

    /// The first buffer halves whenever the number of connections doubles.
    fn first_bytes(&self, default_bytes: usize) -> usize {
        let each = self.bytes / self.connections.load(Ordering::Relaxed).max(1);
        if each >= default_bytes {
            return default_bytes;
        }
        1 << each.max(FIRST_BYTES_MIN).ilog2()
    }

    /// Counts a connection as a sender, and returns the size of its buffer.
    fn share_bytes(&self, counted_in: &mut Option<Instant>, now: Instant) -> usize {
        let mut senders = lock(&self.senders);
        let age = now.saturating_duration_since(senders.period_start);
        if age >= PERIOD {
            *senders = Senders {
                period_start: now,
                current: 0,
                previous: if age < 2 * PERIOD { senders.current } else { 0 },
            };
        }
        if counted_in.replace(senders.period_start) != Some(senders.period_start) {
            senders.current += 1;
        }
        (self.bytes / senders.current.max(senders.previous)).max(SHARE_BYTES_MIN)
    }
}

impl FirstBuffer {
    /// `None` if the system could not tune a buffer again once it has been small.
    pub(crate) fn new(all: Arc<ReceiveBuffers>, listener: BorrowedFd) -> Option<FirstBuffer> {
        let tuned = platform::current().tune_receive_buffer(listener, BufferTuning::Automatic);
        let default_bytes = tuned.ok().and(socket_recv_buffer_size(listener).ok())?;
        Some(FirstBuffer {
            all,
            default_bytes,
            bytes: default_bytes,
        })
    }

    /// Keeps the buffer of `accepted` from growing if it is small, and returns that size. Then
    /// adapts the listener to the number of connections.
    pub(crate) fn on_accepted(
        &mut self,
        listener: BorrowedFd,
        accepted: BorrowedFd,
    ) -> Option<usize> {
        let small_bytes = Some(self.bytes).filter(|bytes| *bytes < self.default_bytes);
        if small_bytes.is_some() {
            tune(accepted, BufferTuning::Fixed);
        }
        let bytes = self.all.first_bytes(self.default_bytes);
        if std::mem::replace(&mut self.bytes, bytes) != bytes {
            resize(listener, bytes);
            // A fixed buffer would limit the window of each new connection for good. That still
            // happens to one whose handshake falls between these two calls.
            tune(listener, BufferTuning::Automatic);
        }
        small_bytes
    }
}

impl Share {
    pub(crate) fn new(all: Arc<ReceiveBuffers>, small_bytes: Option<usize>) -> Share {
        all.connections.fetch_add(1, Ordering::Relaxed);
        Share {
            all,
            buffer: small_bytes.map_or(Buffer::Tuned, |bytes| Buffer::Small(bytes, Instant::now())),
            loan: None,
            unchecked_bytes: 0,
            counted_in: None,
        }
    }

    /// The connection has read `bytes` of a frame, whose length is 0 while it is unknown. Only reading
    /// makes the kernel grow a buffer.
    pub(super) fn on_read(
        &mut self,
        socket: BorrowedFd,
        bytes: usize,
        frame_bytes: usize,
        frames: &FrameMemory,
    ) {
        if let Buffer::Small(first_bytes, since) = self.buffer {
            self.borrow(socket, first_bytes, frame_bytes.max(bytes));
            self.unchecked_bytes += bytes;
            if self.unchecked_bytes >= BUSY_BYTES {
                self.unchecked_bytes = 0;
                let now = Instant::now();
                let is_busy = now - since <= PERIOD && !frames.has_waiting_clients();
                if is_busy || frame_bytes > SMALL_BUFFER_FRAME_BYTES_MAX {
                    self.enlarge(socket);
                } else {
                    self.buffer = Buffer::Small(first_bytes, now);
                }
            }
        } else if frame_bytes > FREE {
            self.unchecked_bytes += bytes;
            if self.unchecked_bytes >= CHECK_INTERVAL_BYTES {
                self.unchecked_bytes = 0;
                self.check_share(socket);
            }
        }
    }

    /// When to call [`Share::on_idle`], if the connection is then between two requests.
    pub(super) fn loan_due_at(&self) -> Option<Instant> {
        self.loan.map(|loan| loan.due_at)
    }

    /// Returns the loan if more than half of the budget is lent, and otherwise extends it.
    pub(super) fn on_idle(&mut self, socket: BorrowedFd) {
        let (Buffer::Small(first_bytes, _), Some(loan)) = (self.buffer, &mut self.loan) else {
            return;
        };
        if self.all.lent_bytes.load(Ordering::Relaxed) > self.all.bytes / 2 {
            resize_with_window(socket, first_bytes);
            self.return_loan();
        } else {
            loan.due_at = Instant::now() + LOAN_IDLE_TIMEOUT;
        }
    }

    /// Lets `window_bytes` arrive in one round trip, as far as an ordinary buffer would.
    fn borrow(&mut self, socket: BorrowedFd, first_bytes: usize, window_bytes: usize) {
        let buffer_bytes = window_bytes.min(SHARE_BYTES_MIN) * BUFFER_BYTES_PER_WINDOW_BYTE;
        let buffer_bytes = buffer_bytes.next_power_of_two().min(SHARE_BYTES_MIN);
        if buffer_bytes <= first_bytes {
            return;
        }
        let mut bytes = self.loan.map_or(0, |loan| loan.bytes);
        let missing = buffer_bytes.saturating_sub(first_bytes + bytes);
        if missing > 0 && self.all.try_lend(missing) {
            resize_with_window(socket, buffer_bytes);
            bytes += missing;
        }
        let due_at = Instant::now() + LOAN_IDLE_TIMEOUT;
        self.loan = (bytes > 0).then_some(Loan { bytes, due_at });
    }

    fn return_loan(&mut self) {
        if let Some(loan) = self.loan.take() {
            self.all.lent_bytes.fetch_sub(loan.bytes, Ordering::Relaxed);
        }
    }

    fn enlarge(&mut self, socket: BorrowedFd) {
        self.return_loan();
        // The kernel grows a buffer only when more than ever passes it in one round trip.
        if socket_recv_buffer_size(socket).is_ok_and(|current| current < SHARE_BYTES_MIN) {
            resize(socket, SHARE_BYTES_MIN);
        }
        tune(socket, BufferTuning::Automatic);
        self.buffer = Buffer::Tuned;
    }

    fn check_share(&mut self, socket: BorrowedFd) {
        let bytes = self.all.share_bytes(&mut self.counted_in, Instant::now());
        let may_grow = matches!(self.buffer, Buffer::Capped(cap) if bytes / 2 >= cap);
        if may_grow || socket_recv_buffer_size(socket).is_ok_and(|current| current > bytes) {
            resize(socket, bytes);
            self.buffer = Buffer::Capped(bytes);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.return_loan();
        self.all.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Fixes a buffer at `bytes`. This fails only if the connection has ended.
fn resize(socket: BorrowedFd, bytes: usize) {
    // Linux doubles the value.
    let _ = set_socket_recv_buffer_size(socket, bytes / 2);
}

/// As [`resize`], and adapts the largest window of the connection.
fn resize_with_window(socket: BorrowedFd, bytes: usize) {
    resize(socket, bytes);
    tune(socket, BufferTuning::Fixed);
}

/// This fails only if the connection has ended, because [`FirstBuffer::new`] has tried it.
fn tune(socket: BorrowedFd, tuning: BufferTuning) {
    let _ = platform::current().tune_receive_buffer(socket, tuning);
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use super::*;
    use crate::frame_memory::FrameLimits;

    fn frames() -> FrameMemory {
        FrameMemory::new(FrameLimits {
            client_bytes: 1 << 20,
            peer_bytes: 1 << 20,
            timeout: PERIOD,
        })
    }

    fn size(socket: &TcpStream) -> usize {
        socket_recv_buffer_size(socket).unwrap()
    }

    #[test]
    fn only_the_recent_senders_divide_the_budget() {
        let all = ReceiveBuffers::new(8 << 20);
        let start = Instant::now();
        let mut senders = [None; 4];
        let sizes = senders
            .each_mut()
            .map(|counted_in| all.share_bytes(counted_in, start) >> 20);
        assert_eq!(sizes, [8, 4, 2, 2]);
        let later = [0, 1, 2].map(|periods| start + PERIOD * periods);
        let sizes = later.map(|now| all.share_bytes(&mut senders[0], now) >> 20);
        assert_eq!(sizes, [2, 2, 8]);
    }

    #[test]
    fn the_first_buffers_of_a_crowd_take_a_few_times_the_budget() {
        let all = Arc::new(ReceiveBuffers::new(32 << 20));
        let (mut crowd, mut total) = (Vec::new(), 0);
        for _ in 0..5_500 {
            total += all.first_bytes(128 << 10);
            crowd.push(Share::new(Arc::clone(&all), None));
        }
        assert_eq!(total >> 20, 107);
        crowd.truncate(256);
        assert_eq!(all.first_bytes(128 << 10), 128 << 10);
    }

    #[test]
    fn a_connection_in_a_crowd_starts_small_and_grows_when_it_is_busy() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let all = Arc::new(ReceiveBuffers::new(FIRST_BYTES_MIN));
        let Some(mut first) = FirstBuffer::new(Arc::clone(&all), listener.as_fd()) else {
            // Linux has the option from 5.14 on.
            return;
        };
        let [(early, ..), (small_bytes, accepted, _peer)] = [(); 2].map(|()| {
            let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (accepted, _) = listener.accept().unwrap();
            let small_bytes = first.on_accepted(listener.as_fd(), accepted.as_fd());
            (small_bytes, accepted, peer)
        });
        assert_eq!([early, small_bytes], [None, Some(FIRST_BYTES_MIN)]);

        let mut share = Share::new(all, small_bytes);
        share.on_read(accepted.as_fd(), BUSY_BYTES - 1, 0, &frames());
        assert_eq!(size(&accepted), FIRST_BYTES_MIN);
        share.on_read(accepted.as_fd(), 1, 0, &frames());
        assert_eq!(size(&accepted), SHARE_BYTES_MIN);
    }

    #[test]
    fn an_idle_connection_returns_its_loan_only_while_loans_are_scarce() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let all = Arc::new(ReceiveBuffers::new(2 * SHARE_BYTES_MIN));
        let mut crowd = [(); 3].map(|()| {
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            resize(socket.as_fd(), FIRST_BYTES_MIN);
            (Share::new(Arc::clone(&all), Some(FIRST_BYTES_MIN)), socket)
        });
        let send = |(share, socket): &mut (Share, TcpStream)| {
            share.on_read(socket.as_fd(), 1_000, 60_000, &frames());
            size(socket)
        };
        let idle = |(share, socket): &mut (Share, TcpStream)| {
            share.on_idle(socket.as_fd());
            size(socket)
        };
        let [large, small] = [SHARE_BYTES_MIN, FIRST_BYTES_MIN];
        assert_eq!(crowd.each_mut().map(send), [large, large, small]);
        assert_eq!(crowd.each_mut().map(idle), [small, large, small]);
        assert_eq!(send(&mut crowd[2]), large);
        drop(crowd);
        assert_eq!(all.lent_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_capped_buffer_grows_again_with_its_share() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut share = Share::new(Arc::new(ReceiveBuffers::new(2 * SHARE_BYTES_MIN)), None);
        resize(socket.as_fd(), SHARE_BYTES_MIN);
        let capped_bytes = size(&socket);
        share.buffer = Buffer::Capped(SHARE_BYTES_MIN);
        share.on_read(socket.as_fd(), CHECK_INTERVAL_BYTES, 1 << 20, &frames());
        assert!(size(&socket) > capped_bytes);
    }
}
