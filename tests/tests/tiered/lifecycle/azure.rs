//! A tiered topic on Azurite.

use std::fs;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use rustix::process::Signal;
use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::replay;
use trialog_tests::wait::until;

use super::store::files;
use super::{PROPERTIES, Topic, await_remote};
use crate::tiered::azure::azurite::{Azurite, SAS, assert_no_secret};
use crate::tiered::azure::variables;

/// The type of a resource in DescribeConfigs.
const BROKER: i8 = 4;

#[test]
#[ignore = "needs azurite"]
fn a_topic_survives_kills_and_leaves_no_blob_and_no_secret() {
    let azurite = Azurite::start();
    let setup = Setup::temporary(Kind::Trialog)
        .with_all(&PROPERTIES)
        .with("trialog.remote.url", "az://container/prefix")
        .with("trialog.remote.part.bytes", "131072");
    let setup = (variables(&azurite.endpoint).iter()).fold(setup, |setup, (name, value)| {
        setup.with_variable(name, value)
    });
    setup.format();
    let recording = setup.home().join("recording");
    let setup = setup.with_arguments(&["--record", &recording.to_string_lossy()]);
    let string = azurite.connection_string();
    let with_key = (setup.clone()).with_variable("AZURE_STORAGE_CONNECTION_STRING", &string);
    let with_sas = setup.clone().with_variable("AZURE_STORAGE_SAS_TOKEN", SAS);

    let mut broker = with_key.start();
    let mut topic = Topic::create(broker.bootstrap(), 1, 1 << 20);
    await_remote(setup.data(), topic.fill_segment());
    let blocks = || azurite.process.stdout().matches("comp=block&").count();
    for next in [&with_sas, &with_key] {
        // A frozen server leaves the upload unfinished, and carries out its request after the kill.
        azurite.process.signal(Signal::STOP);
        let (before, first) = (blocks(), topic.fill_segment());
        azurite.process.signal(Signal::CONT);
        until("the upload has begun", || blocks() > before);
        azurite.process.pause_during(|| broker.kill());
        assert_no_secret(&broker.log());
        broker = next.start();
        await_remote(setup.data(), first);
        topic.check();
    }
    topic.cli.await_health();
    topic.cli.text("cluster check-store");
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name("1".into())
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let properties = format!("{:?}", broker.client().call(4, &request));
    assert!(properties.contains("az://container/prefix"), "{properties}");
    assert_no_secret(&properties);

    assert!(azurite.blobs("prefix/t-") >= 9);
    topic.cli.text("topic delete t");
    until("the blobs are deleted", || azurite.blobs("prefix/t-") == 0);
    broker.stop();
    assert_no_secret(&broker.log());
    replay(&recording);
    for file in files(&recording) {
        let bytes = fs::read(file).expect("a recording");
        assert_no_secret(&String::from_utf8_lossy(&bytes));
    }
}
