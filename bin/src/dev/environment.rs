//! The environment variables that `trialog dev` uses. A flag overrides its own property, and the properties that depend on it.
//!
//! For example, `--port` says where clients connect. If `advertised.listeners` from a container's environment still applied, clients would be
//! sent elsewhere.

use trialog_files::properties;

use super::Args;

/// Names for the listeners, which `--host`, `--port` and `-n` choose by themselves.
const OF_LISTENERS: &[&str] = &[
    "controller.listener.names",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "security.inter.broker.protocol",
];

/// The variables that no flag overrides.
pub fn below(
    args: &Args,
    environment: impl Iterator<Item = (String, String)>,
) -> impl Iterator<Item = (String, String)> {
    let set = args.overrides.iter().rev();
    let listeners = set.clone().find(|set| set.name() == "listeners");
    let host = args.host.as_deref();
    let are_named =
        listeners.is_none() && (args.nodes.is_some() || host.is_some() || args.port.is_some());
    // Clients cannot connect to a wildcard address, so the advertised address may come from the environment.
    let everywhere = match listeners {
        Some(listeners) => is_everywhere(listeners.value()),
        None => {
            args.binds_all()
                || host.is_some_and(|host| is_everywhere(&super::listeners(host, 0, 0)))
        }
    };
    let are_advertised = (are_named || listeners.is_some()) && !everywhere;
    let has_data = args.data.is_some();
    environment.filter(move |(variable, _)| {
        let Some(name) = properties::name_of(variable) else {
            return false;
        };
        match name.as_str() {
            "advertised.listeners" => !are_advertised,
            "metadata.log.dir" | "cordoned.log.dirs" | "trialog.journal.dir" => !has_data,
            name => !(are_named && OF_LISTENERS.contains(&name)),
        }
    })
}

fn is_everywhere(listeners: &str) -> bool {
    ["://0.0.0.0:", "://[::]:"]
        .iter()
        .any(|every| listeners.contains(every))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    /// The variables of a container's environment that still apply with `flags`.
    fn left(flags: &[&str]) -> Vec<String> {
        let cli = Cli::parse_from([&["dev"], flags].concat());
        let all = [
            "KAFKA_ADVERTISED_LISTENERS",
            "KAFKA_INTER_BROKER_LISTENER_NAME",
            "KAFKA_METADATA_LOG_DIR",
            "KAFKA_NUM_PARTITIONS",
        ];
        let all = all.map(|name| (name.to_owned(), String::new()));
        let left = below(&cli.args, all.into_iter());
        left.map(|(name, _)| name["KAFKA_".len()..].to_lowercase())
            .collect()
    }

    #[test]
    fn a_flag_beats_the_environment_in_what_follows_from_it() {
        const ADVERTISED: &str = "advertised_listeners";
        const NAME: &str = "inter_broker_listener_name";
        const METADATA: &str = "metadata_log_dir";
        const OTHER: &str = "num_partitions";
        let listeners = |host: &str| format!("listeners=A://{host}:1,CONTROLLER://127.0.0.1:2");
        for (flags, want) in [
            (&[][..], &[ADVERTISED, NAME, METADATA, OTHER][..]),
            (&["--port", "1"], &[METADATA, OTHER]),
            (&["--host", "127.0.0.2"], &[METADATA, OTHER]),
            (&["--host", "0.0.0.0"], &[ADVERTISED, METADATA, OTHER]),
            (&["-n", "3"], &[METADATA, OTHER]),
            (&["--data", "d"], &[ADVERTISED, NAME, OTHER]),
            (&["-X", &listeners("127.0.0.1")], &[NAME, METADATA, OTHER]),
            (
                &["--port", "1", "-X", &listeners("[::]")],
                &[ADVERTISED, NAME, METADATA, OTHER],
            ),
        ] {
            assert_eq!(left(flags), want, "{flags:?}");
        }
    }
}
