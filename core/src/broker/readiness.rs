//! When a starting broker begins to serve clients.

use super::lifecycle::Lifecycle;
use crate::config::Config;
use crate::controller::Controller;
use crate::event::{Event, Level};
use crate::io::Cx;
use crate::metadata::{Image, quotas};
use crate::partition::Replicas;

/// True once this incarnation is unfenced and its partitions are open. The elections that a local controller holds after unfencing it
/// must be committed too, so that a single node starts with all its leaders.
pub fn can_serve(
    lifecycle: &Lifecycle,
    replicas: &Replicas,
    image: &Image,
    controller: &Controller,
) -> bool {
    let is_unfenced = lifecycle.entry(image).is_some_and(|broker| !broker.fenced);
    is_unfenced && controller.image().offset <= image.offset && replicas.is_settled()
}

/// Rejects a security setting that Kafka has stored for this node and that `server.properties` contradicts.
pub fn check_stored_security(file: &Config, image: &Image) -> Result<(), String> {
    let changes = file.security_changes(image.dynamic(file.node_id()).own, false);
    if changes.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the cluster's metadata sets {} for this node, but Trialog reads security settings only from server.properties. Put the same values there (kafka-configs.sh --describe shows them), or delete them from the metadata.",
        changes.join(", ")
    ))
}

/// Warns of settings that the operator would wrongly take to be in force. `file` is `server.properties`.
pub fn warn_of_overridden_settings(cx: &mut Cx, file: &Config, config: &Config, image: &Image) {
    let level = Level::Warn;
    const MINIMUM: &str = "min.insync.replicas";
    let (local, cluster) = (file.int(MINIMUM), config.int(MINIMUM));
    if local > cluster {
        let message = format!(
            "{MINIMUM}={local} has no effect: the cluster's metadata sets {cluster}. To change that, run kafka-configs.sh --bootstrap-server HOST:PORT --alter --entity-type brokers --entity-default --add-config {MINIMUM}={local}"
        );
        cx.out.event(Event::Note { level, message });
    }
    for name in image
        .quotas
        .keys()
        .filter_map(|(entity, _)| quotas::host_name(entity))
    {
        let message = format!(
            "the connection quota of {name} has no effect, because host names are not resolved. Set it for the IP address instead"
        );
        cx.out.event(Event::Note { level, message });
    }
}
