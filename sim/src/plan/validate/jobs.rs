//! Rejects bystanders whose jobs could fail for a cause other than the other clients.

use trialog_sim_env::plan::validate::{millis, top};

use super::{Checked, topic_ids};
use crate::plan::{CLIENT_IDS, Plan};

/// Call it once the plan has its faults.
pub(in crate::plan) fn jobs(plan: &Plan) -> Checked {
    let (field, clients) = (top("clients"), &plan.clients);
    for (name, list) in [
        ("bystanders", &clients.bystanders),
        ("churners", &clients.churners),
    ] {
        for (index, client) in list.iter().enumerate() {
            let field = field.get(name).at(index);
            field.within("id", client.id, 1..=CLIENT_IDS - 1)?;
            field.within("interval", client.interval, millis(1, 60_000))?;
            topic_ids(&field, "topic", &[client.topic], plan)?;
            field.require(
                "topic",
                !clients.admin.deleted_topics.contains(&client.topic),
                "expected a topic that the admin does not delete",
            )?;
        }
    }
    let produced = clients.producers.iter().flat_map(|one| &one.partitions);
    let churned = clients.churners.iter().map(|churner| churner.topic);
    let written = Vec::from_iter(produced.map(|tp| tp.topic).chain(churned));
    for (index, bystander) in clients.bystanders.iter().enumerate() {
        field.get("bystanders").at(index).require(
            "topic",
            !written.contains(&bystander.topic),
            "expected a topic to which no producer or churner writes",
        )?;
    }
    field.require(
        "bystanders",
        clients.bystanders.is_empty() || plan.faults.is_empty(),
        "a bystander needs a plan without faults; add \"faults\": []",
    )
}
