//! Lowers the CPU priority of one thread with Linux's scheduling policies.

/// A thread with this nice value gets about a tenth of a saturated core.
const NICE: i32 = 10;
/// Since Linux 6.12, a thread that wakes up usually preempts one with a longer time slice. The default slice is at most 3 ms.
const SLICE_NANOS: u64 = 4_000_000;

/// Lowers the priority of the calling thread. Nothing changes if a seccomp filter forbids the call.
pub(super) fn lower(policy: libc::c_int) {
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
    use crate::Priority;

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
