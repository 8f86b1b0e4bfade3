//! Draws the bystanders and churners that a plan lists. A seed adds none by itself.

use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::text::Nanos;
use trialog_sim_client::job::{IdKind, Role, Settings};
use trialog_sim_env::plan::document::Field;

use super::Ids;
use crate::plan::PlanError;

const FIRST_CLIENT: u64 = 71;

/// By default a bystander takes the last of `topics`, and a churner the first.
pub(super) fn client(
    item: &Field<'_>,
    role: Role,
    ids: &mut Ids,
    topics: &[TopicNo],
) -> Result<Settings, PlanError> {
    let (topic, interval_ms) = match role {
        Role::Bystander => (topics.last(), 1000),
        Role::Churner => (topics.first(), 10),
    };
    let default = Settings {
        id: ids.of(item, FIRST_CLIENT) as usize,
        topic: topic.copied().unwrap_or_default(),
        interval: Nanos(interval_ms * MILLISECOND),
        new_ids: [IdKind::Producer, IdKind::Group, IdKind::Transactional].into(),
    };
    item.over(default, &[])
}
