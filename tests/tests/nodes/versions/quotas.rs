//! The quota APIs.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use trialog_tests::client::text;
use trialog_tests::wait::until;

use super::Caller;

/// Each version sets the quota of one client, and each version lists them all.
pub(super) fn set_and_described(caller: &mut Caller) {
    let request = |version: i16| {
        let client = EntityData::default()
            .with_entity_type(text("client-id"))
            .with_entity_name(Some(text(&format!("limited-{version}"))));
        let rate = OpData::default()
            .with_key(text("producer_byte_rate"))
            .with_value(1024.0);
        let entry = EntryData::default()
            .with_entity(vec![client])
            .with_ops(vec![rate]);
        AlterClientQuotasRequest::default().with_entries(vec![entry])
    };
    let mut count = 0;
    caller.each(request, |_, response| {
        assert_eq!(response.entries[0].error_code, 0);
        count += 1;
    });
    // Apache Kafka's broker applies the metadata after its controller has responded.
    let all = DescribeClientQuotasRequest::default();
    until("all quotas are listed", || {
        let entries = caller.client.call(1, &all).expect("a response").entries;
        entries.is_some_and(|entries| entries.len() >= count)
    });
    caller.each(
        |_| all.clone(),
        |_, response| {
            let entries = response.entries.expect("no error");
            let values = entries.iter().flat_map(|entry| &entry.values);
            assert_eq!(
                Vec::from_iter(values.map(|rate| rate.value)),
                vec![1024.0; count]
            );
        },
    );
}
