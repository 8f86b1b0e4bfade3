//! `process.roles`, and the listeners and voters that each role needs.

use super::{Channel, Config, Listener, Require, listeners};

/// A node's roles: broker, controller, or both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    /// It holds partitions and serves clients.
    pub broker: bool,
    /// It may be a voter of the metadata quorum. Any other node follows the metadata log as an observer.
    pub controller: bool,
}

impl Roles {
    pub(super) fn of(names: &[String]) -> Roles {
        let has = |role: &str| names.iter().any(|name| name == role);
        Roles {
            broker: has("broker"),
            controller: has("controller"),
        }
    }
}

impl Config {
    /// Could this node be an entire cluster? Only the metadata log shows whether a dynamic quorum has other voters.
    #[must_use]
    pub fn is_standalone(&self) -> bool {
        self.roles.broker && self.roles.controller && self.voters.len() <= 1
    }

    /// The host and port of each of `controller.quorum.bootstrap.servers`.
    #[must_use]
    pub fn bootstrap_servers(&self) -> Vec<(String, u16)> {
        let servers = self.controller_quorum_bootstrap_servers().iter();
        servers
            .filter_map(|server| listeners::host_and_port(server))
            .collect()
    }

    /// This node's controller listeners in the order of `controller.listener.names`, from `advertised.listeners` or else `listeners`.
    #[must_use]
    pub fn advertised_controller_listeners(&self) -> &[Listener] {
        &self.advertised_controller
    }

    pub(super) fn resolve_controller_listeners(&self, advertised: &[Listener]) -> Vec<Listener> {
        let names = self
            .controller_listeners
            .iter()
            .filter(|_| self.roles.controller);
        let listeners = names.filter_map(|name| {
            let mut all = advertised.iter().chain(&self.listeners);
            all.find(|listener| listener.name.eq_ignore_ascii_case(name))
        });
        listeners.cloned().collect()
    }

    pub(super) fn require_roles(&self, require: &mut Require) {
        const NAMES: &str = "controller.listener.names";
        const VOTERS: &str = "controller.quorum.voters";
        let Roles { broker, controller } = self.roles;
        let is_bound = |name: &String| {
            let mut listeners = self.listeners.iter();
            listeners.any(|listener| listener.name.eq_ignore_ascii_case(name))
        };
        require(broker || controller, "process.roles", &|| {
            "process.roles is empty: set it to broker, controller, or broker,controller".to_owned()
        });
        if controller {
            require(
                self.controller_listener_names().iter().all(is_bound),
                NAMES,
                &|| {
                    format!(
                        "{NAMES} must only contain values appearing in the 'listeners' configuration when running the KRaft controller role"
                    )
                },
            );
            let mut listeners = self.listeners.iter();
            let only_controller =
                listeners.all(|listener| self.is_controller_listener(&listener.name));
            require(broker || only_controller, "listeners", &|| {
                format!(
                    "process.roles=controller: the node serves no clients, so listeners may only have the listeners of {NAMES}"
                )
            });
            return;
        }
        require(
            !self.controller_listener_names().iter().any(is_bound),
            "listeners",
            &|| {
                format!(
                    "process.roles=broker: only controllers open the listeners of {NAMES}; remove them from listeners"
                )
            },
        );
        let node = self.node_id;
        require(
            self.voters.iter().all(|voter| voter.id != node),
            VOTERS,
            &|| {
                format!(
                    "process.roles=broker: {VOTERS} lists node {node}, which is not a controller; give the broker another node.id"
                )
            },
        );
        const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";
        require(
            !self.controller_quorum_auto_join_enable() || !self.voters.is_empty(),
            AUTO_JOIN,
            &|| {
                format!(
                    "process.roles=broker: only controllers can join the quorum; remove {AUTO_JOIN}"
                )
            },
        );
        let listener = self.channel_listener(Channel::Controller);
        require(listener.is_some(), NAMES, &|| {
            format!("listener.security.protocol.map must give the protocol of the first of {NAMES}")
        });
    }
}
