//! Holds both implementations to the methods that are not optional.

use std::fs::File;
use std::io::ErrorKind;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, getpid};

use super::Platform;
use super::linux::Linux;
use super::portable::Portable;

const PLATFORMS: [&dyn Platform; 2] = [&Linux, &Portable];

#[test]
fn syncs_reach_the_kernel() {
    let file = tempfile::tempfile().unwrap().into();
    // The null device fails every sync.
    let failing = File::open("/dev/null").unwrap().into();
    for platform in PLATFORMS {
        assert_eq!(platform.sync_data(&file), Ok(()));
        assert_eq!(platform.sync_all(&file), Ok(()));
        assert!(platform.sync_data(&failing).is_err());
        assert!(platform.sync_all(&failing).is_err());
    }
}

#[test]
fn a_local_name_is_taken_only_while_its_listener_is_open() {
    let name = format!("trialog-test-{}", std::process::id());
    for platform in PLATFORMS {
        assert!(platform.connect_local(&name).is_none());
        let listener = platform.bind_local(&name).unwrap();
        let (_stream, pid) = platform.connect_local(&name).unwrap();
        assert_eq!(pid, getpid());
        assert!(platform.is_trusted(&listener.accept().unwrap().0));
        let error = platform.bind_local(&name).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);

        drop(listener);
        // A child of another test has the listener open between its fork and its exec.
        let deadline = Instant::now() + Duration::from_secs(60);
        while let Err(error) = platform.bind_local(&name) {
            assert!(Instant::now() < deadline, "{error}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[test]
fn the_wait_for_an_exit_ends_although_the_process_is_not_reaped() {
    for platform in PLATFORMS {
        let started = Instant::now();
        let mut child = Command::new("sleep").arg("0.2").spawn().unwrap();
        platform.watch_exit(Pid::from_child(&child))();
        assert!(started.elapsed() >= Duration::from_millis(200));
        assert!(child.wait().unwrap().success());
    }
}
