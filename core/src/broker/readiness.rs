//! When a starting broker begins to serve clients.

use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_controller::Controller;
use trialog_metadata::{Image, quotas};
use trialog_partition::Replicas;

use super::lifecycle::Lifecycle;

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

/// Fails if the metadata requires client certificates on a listener that `server.properties` would open to every client. Any other
/// stored security property only causes a warning, because the node must run for an operator to delete it.
pub fn check_stored_security(file: &Config, image: &Image) -> Result<(), String> {
    let id = file.node_id();
    match file.unenforced_client_auth(image.dynamic(id).per_broker) {
        None => Ok(()),
        Some(name) => Err(format!(
            "the cluster's metadata sets {name}=required for this node, but Trialog reads security settings only from server.properties, which admits clients without a certificate. Set {name}=required there. To stop requiring certificates, then start the node and run: {}",
            delete_command(id, name)
        )),
    }
}

/// Warns of stored security settings that `server.properties` overrides.
pub fn warn_of_stored_security(cx: &mut Cx, file: &Config, image: &Image) {
    let level = Level::Warn;
    let outdated = file.security_changes(image.dynamic(file.node_id()).per_broker, false);
    if !outdated.is_empty() {
        let message = format!(
            "the cluster's metadata and server.properties differ in {}, and this node uses server.properties. To delete the stored values, run {}",
            outdated.join(", "),
            delete_command(file.node_id(), &outdated.join(","))
        );
        cx.out.event(Event::Note { level, message });
    }
}

fn delete_command(node_id: i32, names: &str) -> String {
    format!(
        "trialog cluster config --broker {node_id} --delete-config {}",
        names.replace(',', " --delete-config ")
    )
}

/// Warns of settings that the operator would wrongly take to be in force. `file` is `server.properties`.
pub fn warn_of_overridden_settings(cx: &mut Cx, file: &Config, config: &Config, image: &Image) {
    let level = Level::Warn;
    const MINIMUM: &str = "min.insync.replicas";
    let (local, cluster) = (file.min_insync_replicas(), config.min_insync_replicas());
    if local != cluster && file.set().contains_key(MINIMUM) {
        let message = format!(
            "{MINIMUM}={local} has no effect: the cluster's metadata sets {cluster}. To change that, run: trialog cluster config -X {MINIMUM}={local}"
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
