//! DescribeLogDirs reports the size and the free space of each directory's file system.

use kafka_protocol::messages::DescribeLogDirsRequest;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::wait::until;

#[test]
fn log_directories_have_the_space_of_their_file_system() {
    let (home, broker) = Setup::serve(Kind::Trialog);
    let stat = rustix::fs::statvfs(home.path()).unwrap();
    let mut client = broker.client();
    let mut describe = || {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        client.call(4, &request).unwrap().results.remove(0)
    };
    until("the space is known", || describe().total_bytes >= 0);
    let dir = describe();
    assert_eq!(
        dir.total_bytes.unsigned_abs(),
        stat.f_blocks * stat.f_frsize
    );
    assert!((1..dir.total_bytes).contains(&dir.usable_bytes), "{dir:?}");
}
