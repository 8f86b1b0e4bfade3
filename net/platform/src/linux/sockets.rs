//! The options of TCP sockets that only Linux has.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use libc::{IPPROTO_TCP, SOL_SOCKET, TCP_NOTSENT_LOWAT, TCP_WINDOW_CLAMP, c_int, socklen_t};
use rustix::net::sockopt::{socket_acceptconn, socket_recv_buffer_size};

use crate::BufferTuning;

/// From `asm-generic/socket.h` and `linux/socket.h`. Linux has them from 5.14 on.
const SO_BUF_LOCK: c_int = 72;
const SOCK_RCVBUF_LOCK: u32 = 2;

pub(super) fn limit_unsent_bytes(socket: BorrowedFd<'_>, bytes: u32) -> io::Result<()> {
    set_option(socket, IPPROTO_TCP, TCP_NOTSENT_LOWAT, bytes)
}

pub(super) fn tune_receive_buffer(socket: BorrowedFd<'_>, tuning: BufferTuning) -> io::Result<()> {
    let locks = option(socket, SOL_SOCKET, SO_BUF_LOCK)?;
    // A connection's largest window may still be that of an earlier buffer.
    if !socket_acceptconn(socket)? {
        let window = socket_recv_buffer_size(socket)? / 2;
        set_option(socket, IPPROTO_TCP, TCP_WINDOW_CLAMP, window as u32)?;
    }
    let locks = match tuning {
        BufferTuning::Fixed => locks | SOCK_RCVBUF_LOCK,
        BufferTuning::Automatic => locks & !SOCK_RCVBUF_LOCK,
    };
    set_option(socket, SOL_SOCKET, SO_BUF_LOCK, locks)
}

fn option(socket: BorrowedFd<'_>, level: c_int, name: c_int) -> io::Result<u32> {
    let mut value = 0_u32;
    let mut len = size_of::<u32>() as socklen_t;
    let pointer = (&raw mut value).cast();
    // SAFETY: the descriptor is open, and the pointer and the length are those of `value`.
    let result =
        unsafe { libc::getsockopt(socket.as_raw_fd(), level, name, pointer, &raw mut len) };
    check(result).map(|()| value)
}

fn set_option(socket: BorrowedFd<'_>, level: c_int, name: c_int, value: u32) -> io::Result<()> {
    let len = size_of::<u32>() as socklen_t;
    let pointer = (&raw const value).cast();
    // SAFETY: the descriptor is open, and the pointer and the length are those of `value`.
    check(unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, pointer, len) })
}

fn check(result: c_int) -> io::Result<()> {
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}
