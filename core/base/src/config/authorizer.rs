//! `authorizer.class.name` and the properties of Kafka's `StandardAuthorizer`.

use std::collections::BTreeSet;

use super::{Config, ConfigError};

/// The only authorizer that this release implements.
pub const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const CLASS: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
const EARLY_LISTENERS: &str = "early.start.listeners";

/// The settings of a node that enforces ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorizer {
    /// `allow.everyone.if.no.acl.found`.
    pub allows_unlisted: bool,
    /// The names of the `super.users` of type `User`.
    super_users: BTreeSet<String>,
    /// `early.start.listeners`; by default the controller listeners.
    early_listeners: Vec<String>,
}

impl Authorizer {
    /// True if `User:{name}` is in `super.users`.
    #[must_use]
    pub fn is_super_user(&self, name: &str) -> bool {
        self.super_users.contains(name)
    }

    /// True if the listener may serve super users before the ACLs are loaded.
    #[must_use]
    pub fn starts_early(&self, listener: &str) -> bool {
        self.early_listeners
            .iter()
            .any(|name| name.eq_ignore_ascii_case(listener))
    }
}

/// True for the authorizer's properties that are not in Kafka's table of broker properties.
#[must_use]
pub fn is_property(name: &str) -> bool {
    name == SUPER_USERS || name == ALLOW_EVERYONE
}

impl Config {
    /// `None` if every client may do everything.
    #[must_use]
    pub fn authorizer(&self) -> Option<&Authorizer> {
        self.authorizer.as_ref()
    }

    /// Needs the listeners and voters.
    pub(super) fn resolve_authorizer(&mut self) -> Result<(), ConfigError> {
        match self.authorizer_class_name() {
            "" => {
                let names = [SUPER_USERS, ALLOW_EVERYONE, EARLY_LISTENERS].into_iter();
                let set = names.filter(|name| self.set.contains_key(*name));
                self.notes.extend(set.map(|name| {
                    format!("{name} has no effect without {CLASS}: every client may do everything")
                }));
            }
            STANDARD => {
                self.authorizer = Some(Authorizer {
                    allows_unlisted: self.allows_unlisted()?,
                    super_users: self.super_users()?,
                    early_listeners: self.early_listeners()?,
                });
            }
            class => {
                let message = format!(
                    "{CLASS}={class}: Trialog cannot load Java classes; it implements only {STANDARD}"
                );
                return Err(ConfigError::new(CLASS, message));
            }
        }
        Ok(())
    }

    fn allows_unlisted(&self) -> Result<bool, ConfigError> {
        let text = self
            .set
            .get(ALLOW_EVERYONE)
            .map_or("false", |text| text.trim_ascii());
        let flag = text.to_ascii_lowercase().parse().ok();
        flag.ok_or_else(|| {
            ConfigError::invalid(
                ALLOW_EVERYONE,
                text,
                "Expected value to be either true or false",
            )
        })
    }

    fn super_users(&mut self) -> Result<BTreeSet<String>, ConfigError> {
        let text = self.set.get(SUPER_USERS).map_or("", String::as_str);
        let mut users = BTreeSet::new();
        for principal in text
            .split(';')
            .map(str::trim_ascii)
            .filter(|item| !item.is_empty())
        {
            let why = "expected principals of the form User:NAME, separated by semicolons";
            let parts = principal.split_once(':');
            let (kind, name) =
                parts.ok_or_else(|| ConfigError::invalid(SUPER_USERS, principal, why))?;
            let is_space = |c: char| c.is_whitespace() && !c.is_ascii();
            if principal.starts_with(is_space) || principal.ends_with(is_space) {
                self.notes.push(format!(
                    "{SUPER_USERS} has {principal:?}, whose Unicode space is part of the principal, as in Kafka"
                ));
            }
            users.extend((kind == "User").then(|| name.to_owned()));
        }
        Ok(users)
    }

    fn early_listeners(&mut self) -> Result<Vec<String>, ConfigError> {
        let Some(names) = self.early_start_listeners() else {
            return Ok(self.controller_listeners.clone());
        };
        let is_listener = |name: &str| {
            self.is_controller_listener(name)
                || self
                    .listeners
                    .iter()
                    .any(|known| known.name.eq_ignore_ascii_case(name))
        };
        if let Some(name) = names.iter().find(|name| !is_listener(name)) {
            let why = "it is neither in listeners nor in controller.listener.names";
            return Err(ConfigError::invalid(EARLY_LISTENERS, name, why));
        }
        if let Some(quorum) = self.controller_listeners.first()
            && self.roles.controller
            && self.voters.len() != 1
            && !names.iter().any(|name| name.eq_ignore_ascii_case(quorum))
        {
            let message = format!(
                "{EARLY_LISTENERS} must include {quorum}: the controllers need it to elect a leader before they can load the ACLs"
            );
            if !self.voters.is_empty() {
                return Err(ConfigError::new(EARLY_LISTENERS, message));
            }
            // A dynamic quorum may have one voter.
            let names = names.to_vec();
            self.notes
                .push(format!("once the quorum has several voters, {message}"));
            return Ok(names);
        }
        Ok(names.to_vec())
    }
}
