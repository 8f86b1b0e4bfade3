//! The CPU priority of threads whose work can wait: compaction, and the TLS handshakes of clients.

/// A thread with this nice value gets about a tenth of a saturated core.
const NICE: i32 = 10;
/// Since Linux 6.12, a thread that wakes up usually preempts one with a longer time slice. The default slice is at most 3 ms.
const SLICE_NANOS: u64 = 4_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    Normal,
    /// The thread yields to the others, but its work always completes.
    Low,
    /// The thread is preempted at once, and may wait for a second on a saturated machine.
    #[cfg_attr(madsim, allow(dead_code, reason = "the shell simulation has no TLS"))]
    Idle,
}

impl Priority {
    /// Wraps the constructor of a pool's workers, so that it also sets the priority of their threads.
    pub(crate) fn apply<W>(self, new_worker: impl Fn() -> W) -> impl Fn() -> W {
        move || {
            match self {
                Priority::Normal => {}
                Priority::Low => lower(libc::SCHED_OTHER),
                Priority::Idle => lower(libc::SCHED_IDLE),
            }
            new_worker()
        }
    }
}

/// Lowers the priority of the calling thread. Nothing changes if a seccomp filter forbids the call.
fn lower(policy: libc::c_int) {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: policy.cast_unsigned(),
        sched_flags: 0,
        // On Linux each thread has its own nice value.
        sched_nice: rustix::process::getpriority_process(None).map_or(NICE, |nice| nice.max(NICE)),
        sched_priority: 0,
        sched_runtime: SLICE_NANOS,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel only reads `attributes`, which has the size that it states.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_workers_thread_gets_the_priority() {
        let observe = || {
            // SAFETY: the call takes no pointer.
            let policy = unsafe { libc::sched_getscheduler(0) };
            (policy, rustix::process::getpriority_process(None).unwrap())
        };
        let on_thread =
            |priority: Priority| std::thread::spawn(priority.apply(observe)).join().unwrap();
        let inherited = observe();
        assert_eq!(
            on_thread(Priority::Low),
            (libc::SCHED_OTHER, inherited.1.max(NICE))
        );
        assert_eq!(on_thread(Priority::Idle).0, libc::SCHED_IDLE);
        assert_eq!(on_thread(Priority::Normal), inherited);
    }
}
