//! Records that are lost between two processes, although no group has committed them early.

use trialog_sim_base::clock::SECOND;

use super::causes;
use super::diagnosis::Client;
use super::inputs::settings;
use super::scope::process;
use crate::Settings;
use crate::faults::{Disruption, Kind};
use crate::rule::Inputs;
use crate::verdict::Cause;

/// Its process has received a to f, and has written the results of a and b.
fn first_process(settings: Settings) -> Client {
    let mut client = Client::new(settings);
    client.find_coordinator();
    client.write("orders", "abcdef");
    client.process = Some(process(0));
    client.read("shop", "orders");
    client.write("invoices", "ab");
    client
}

fn restart(client: &mut Client) {
    client.run.on_terminated(process(0));
    client.process = Some(process(1));
}

#[test]
fn a_consumer_that_skips_a_redelivery_is_not_advised_to_commit_later() {
    for (committed, cause) in [
        (2, Cause::SkippedRedelivery),
        (3, Cause::CommitBeforeProcessing),
    ] {
        let mut client = first_process(settings(Inputs::one("orders")));
        client.commit(committed);
        restart(&mut client);
        client.read_from("shop", "orders", committed);
        client.write("invoices", "ef");
        client.commit(6);
        assert_eq!(causes(&client.finish()), [cause]);
    }
}

#[test]
fn a_consumer_with_its_own_offsets_has_not_stopped_if_it_resumes_too_late() {
    for (position, cause) in [(4, Cause::SavedPositionAhead), (2, Cause::NotProcessed)] {
        let mut client = first_process(settings(Inputs::one("orders")));
        restart(&mut client);
        client.fetch(position);
        client.write("invoices", "ef");
        assert_eq!(causes(&client.finish()), [cause]);
    }
}

#[test]
fn the_kill_of_a_buffer_is_named_however_late_it_comes() {
    let mut settings = settings(Inputs::one("orders"));
    settings.faults.kinds = [Kind::Instance(Disruption::Kill)].into();
    settings.duration = Some(60 * SECOND);
    let mut client = first_process(settings);
    client.run.advance(client.run.now() + 15 * SECOND);
    assert!((0..160).any(|_| {
        client.commit(6);
        !client.run.faults().is_empty()
    }));
    restart(&mut client);
    let report = client.finish();
    assert_eq!(causes(&report), [Cause::CommitBeforeProcessing]);
    assert_eq!(report.findings[0].faults, report.faults);
}
