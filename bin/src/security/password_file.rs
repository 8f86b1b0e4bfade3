//! The JAAS option `passwordFile`, which changes the nodes' SCRAM password without a restart.
//!
//! A node reads the file at each login of the entry's user, incoming or outgoing, and ignores the user's credential in the metadata. Nodes
//! whose files are equal can therefore always connect, whatever password the cluster was created with.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use trialog_base::config::{Channel, Config};
use trialog_base::io::SaslRole;
use trialog_base::keyring::{self, JaasFile};
use trialog_client::security::{PASSWORD_FILE, lock, read_password_file};
use trialog_sasl::jaas::Entry;
use trialog_sasl::scram::{Credential, Hash, ITERATIONS};
use trialog_sasl::{Client, Entropy, Lookup, Mechanism, Outcome, Step};
use trialog_wire::ids::ListenerId;

/// The listeners and channels whose SCRAM entry has the option.
pub struct PasswordFiles(Vec<(SaslRole, PasswordFile)>);

struct PasswordFile {
    hash: Hash,
    user: String,
    path: String,
    state: Mutex<State>,
}

struct State {
    /// The last password that was read from the file. Until then, the entry's `password`.
    password: String,
    /// Derived from `password` at the first incoming login, because that takes milliseconds.
    credential: Option<Credential>,
    /// The last read failed, and was logged.
    is_unreadable: bool,
}

impl PasswordFiles {
    pub fn new(config: &Config, jaas_file: &JaasFile) -> Result<PasswordFiles, String> {
        let mut roles = Vec::new();
        for (listener, id) in config.listeners().iter().zip((0..).map(ListenerId)) {
            if listener.protocol.has_sasl() {
                for mechanism in config.mechanisms(&listener.name) {
                    let role = SaslRole::Server(id, mechanism);
                    roles.push((role, listener.name.clone(), mechanism));
                }
            }
        }
        for channel in [Channel::InterBroker, Channel::Controller] {
            if let Some((listener, _)) = config.channel_listener(channel)
                && let Some(mechanism) = config.channel_mechanism(channel)
            {
                roles.push((SaslRole::Client(channel), listener, mechanism));
            }
        }
        let mut files = Vec::new();
        for (role, listener, mechanism) in roles {
            let Mechanism::Scram(hash) = mechanism else {
                continue;
            };
            let entries = keyring::jaas_entries(config, jaas_file, &listener, mechanism)?;
            let module = mechanism.login_module();
            if let Some(entry) = entries.iter().find(|entry| entry.module == module)
                && let Some(path) = entry.option(PASSWORD_FILE)
            {
                let file = PasswordFile::new(hash, entry, path).ok_or_else(|| {
                    format!("listener {listener}: {PASSWORD_FILE} needs username and password")
                })?;
                files.push((role, file));
            }
        }
        Ok(PasswordFiles(files))
    }

    /// Runs one step with the file's password, if `role` has a file. `run` runs a step on the node's keyring.
    pub fn step(&self, role: SaslRole, step: &Step, run: &dyn Fn(&Step) -> Outcome) -> Outcome {
        let Some((_, file)) = self.0.iter().find(|(other, _)| *other == role) else {
            return run(step);
        };
        match role {
            SaslRole::Server(..) => file.serve(step, run),
            SaslRole::Client(_) => file.log_in(step),
        }
    }
}

impl PasswordFile {
    fn new(hash: Hash, entry: &Entry, path: &str) -> Option<PasswordFile> {
        Some(PasswordFile {
            hash,
            user: entry.option("username")?.to_owned(),
            path: path.to_owned(),
            state: Mutex::new(State {
                password: entry.option("password")?.to_owned(),
                credential: None,
                is_unreadable: false,
            }),
        })
    }

    fn serve(&self, step: &Step, run: &dyn Fn(&Step) -> Outcome) -> Outcome {
        let run_with = |lookup: Lookup| {
            run(&Step {
                lookup,
                ..step.clone()
            })
        };
        // Without a lookup, each step of SCRAM only returns the name that the client claims.
        match run_with(Lookup::Pending) {
            Outcome::NeedCredential { user } if user == self.user => {
                run_with(Lookup::Stored(Some(self.credential())))
            }
            _ => run(step),
        }
    }

    fn log_in(&self, step: &Step) -> Outcome {
        let mechanism = Mechanism::Scram(self.hash);
        let password = self.reload().password.clone();
        let entry = Entry {
            module: mechanism.login_module().to_owned(),
            options: BTreeMap::from([
                ("username".to_owned(), self.user.clone()),
                ("password".to_owned(), password),
            ]),
        };
        let no_properties = |_: &str| None::<String>;
        let entropy: Entropy = rand::random();
        match Client::new(mechanism, &no_properties, &[entry]) {
            Ok(client) => client.step(step, &entropy, |_| Err("SCRAM has no token".to_owned())),
            Err(why) => Outcome::failed(why),
        }
    }

    fn credential(&self) -> Credential {
        let mut state = self.reload();
        if let Some(credential) = &state.credential {
            return credential.clone();
        }
        let hash = self.hash;
        let salt: Entropy = rand::random();
        let iterations = *ITERATIONS.start();
        let salted = hash.salted_password(state.password.as_bytes(), &salt, iterations);
        let credential = hash.credential(&salted.0, &salt, iterations);
        state.credential = Some(credential.clone());
        credential
    }

    fn reload(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        match read_password_file(&self.path) {
            Ok(password) => {
                state.is_unreadable = false;
                if password != state.password {
                    state.password = password;
                    state.credential = None;
                }
            }
            Err(why) => {
                if !state.is_unreadable {
                    tracing::warn!("The previous password stays in use: {why}.");
                }
                state.is_unreadable = true;
            }
        }
        state
    }
}
