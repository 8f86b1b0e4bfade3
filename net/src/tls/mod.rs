//! TLS on a node's sockets: the settings of each listener and channel, the handshake threads, and the reloading of stores.

mod handshake;
mod handshake_threads;
mod stream;

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tracing::{info, warn};
use trialog_base::config::{Channel, Config};
use trialog_core::api::connection_quotas::ListenerRole;
use trialog_tls::{Context, Failure, FailureKind, Listener, Reload};
use trialog_wire::ids::ListenerId;

use self::handshake_threads::HandshakeThreads;
pub(crate) use self::stream::{Established, serve};
use crate::events::ConnectionWarning;

/// How often the files of key stores and trust stores are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The TLS settings of a node. The default has no TLS.
#[derive(Default)]
pub struct Tls {
    /// In the order of `listeners`.
    listeners: Vec<Option<Endpoint>>,
    inter_broker: Option<Endpoint>,
    controller: Option<Endpoint>,
}

/// The TLS settings for the handshakes of one listener or channel.
#[derive(Clone)]
pub(crate) struct Endpoint {
    context: Arc<Context>,
    threads: Arc<HandshakeThreads>,
}

/// The state of a connection that uses TLS.
pub(crate) enum State {
    /// Its task begins with the handshake.
    Accepted(Endpoint),
    Established(Box<Established>),
}

impl Tls {
    /// Loads the stores of all TLS listeners and channels.
    ///
    /// # Errors
    /// A sentence about the setting or store that cannot be used.
    pub fn load(config: &Config, cores: usize) -> Result<Tls, String> {
        let channels = [Channel::InterBroker, Channel::Controller]
            .map(|channel| config.channel_listener(channel));
        let configured = config
            .listeners()
            .iter()
            .map(|listener| (listener.name.clone(), listener.protocol));
        let configured = Vec::from_iter(configured);
        let mut contexts: Vec<(&str, Arc<Context>)> = Vec::new();
        for entry @ (name, protocol) in configured.iter().chain(channels.iter().flatten()) {
            if !protocol.has_tls() || contexts.iter().any(|(known, _)| known == name) {
                continue;
            }
            let listener = Listener {
                name,
                uses_sasl: protocol.has_sasl(),
                accepts: configured.contains(entry),
                connects: channels.iter().flatten().any(|channel| channel == entry),
                is_inter_broker: channels[0].as_ref() == Some(entry),
            };
            let context = Context::listener(listener, &|name| config.set().get(name).cloned())
                .map_err(|error| format!("cannot set up TLS for listener {name}: {error}."))?;
            for warning in context.warnings() {
                warn!("Listener {name}: {warning}.");
            }
            if listener.accepts {
                info!(
                    "Listener {name} uses TLS with the certificate {}.",
                    context.certificates()
                );
            }
            contexts.push((name, Arc::new(context)));
        }
        if contexts.is_empty() {
            return Ok(Tls::default());
        }
        let no_thread =
            |error| format!("cannot start the TLS threads: {error}. Check `ulimit -u`.");
        // Separate queues, so that clients cannot delay the handshakes between nodes.
        let for_nodes = Arc::new(HandshakeThreads::for_nodes().map_err(no_thread)?);
        let for_clients = HandshakeThreads::for_clients((cores / 2).max(1));
        let for_clients = Arc::new(for_clients.map_err(no_thread)?);
        let watched = contexts
            .iter()
            .map(|(name, context)| ((*name).to_owned(), Arc::downgrade(context)));
        watch_stores(watched.collect()).map_err(no_thread)?;
        let endpoint = |name: &str, threads: &Arc<HandshakeThreads>| {
            let (_, context) = contexts.iter().find(|(known, _)| *known == name)?;
            Some(Endpoint {
                context: Arc::clone(context),
                threads: Arc::clone(threads),
            })
        };
        let listeners =
            configured
                .iter()
                .zip(ListenerRole::all(config))
                .map(|((name, _), role)| match role {
                    ListenerRole::Controller | ListenerRole::InterBroker => {
                        endpoint(name, &for_nodes)
                    }
                    ListenerRole::Client | ListenerRole::Shared => endpoint(name, &for_clients),
                });
        let [inter_broker, controller] = channels
            .each_ref()
            .map(|channel| endpoint(&channel.as_ref()?.0, &for_nodes));
        Ok(Tls {
            listeners: listeners.collect(),
            inter_broker,
            controller,
        })
    }

    /// Whether any connection of the node uses TLS.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.controller.is_some() || self.listeners.iter().any(Option::is_some)
    }

    pub(crate) fn listener(&self, listener: ListenerId) -> Option<Endpoint> {
        self.listeners.get(usize::from(listener.0))?.clone()
    }

    pub(crate) fn channel(&self, channel: Channel) -> Option<Endpoint> {
        match channel {
            Channel::InterBroker => self.inter_broker.clone(),
            Channel::Controller => self.controller.clone(),
        }
    }
}

/// The kind of warning for an I/O error that TLS caused.
pub(crate) fn warning_for(error: &io::Error) -> Option<ConnectionWarning> {
    Some(match Failure::of(error)?.kind {
        FailureKind::Plaintext => ConnectionWarning::TlsPlaintext,
        FailureKind::Expired => ConnectionWarning::TlsExpired,
        FailureKind::Untrusted => ConnectionWarning::TlsUntrusted,
        FailureKind::Protocol => ConnectionWarning::TlsProtocol,
    })
}

/// Reloads the stores of each listener on a thread of its own, until the contexts are dropped.
fn watch_stores(contexts: Vec<(String, Weak<Context>)>) -> io::Result<()> {
    let watch = move || {
        let mut previous = vec![Reload::Unchanged; contexts.len()];
        loop {
            std::thread::sleep(RELOAD_INTERVAL);
            for ((listener, context), previous) in contexts.iter().zip(&mut previous) {
                let Some(context) = context.upgrade() else {
                    return;
                };
                let result = context.reload();
                match &result {
                    // Logged by the node.
                    Reload::Replaced => info!(
                        event = "tls_reloaded",
                        listener,
                        certificate = context.certificates(),
                        "Reloaded the TLS stores."
                    ),
                    Reload::Rejected(error) if result != *previous => {
                        // Logged by the node.
                        warn!(
                            event = "tls_reload_failed",
                            listener, "The previous TLS stores stay in use: {error}."
                        );
                    }
                    Reload::Rejected(_) | Reload::Unchanged => {}
                }
                *previous = result;
            }
        }
    };
    std::thread::Builder::new()
        .name("trialog-stores".into())
        .spawn(watch)
        .map(drop)
}
