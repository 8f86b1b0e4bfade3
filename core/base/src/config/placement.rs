//! The broker properties that control where replicas go and who reads them: cordoned log directories (KIP-1066) and the replica
//! selector (KIP-392).

use super::{Config, Require};

const CORDONED: &str = "cordoned.log.dirs";
const ALL_DIRECTORIES: &str = "*";
const SELECTOR: &str = "replica.selector.class";
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

impl Config {
    /// True if the log directory at index `dir` of [`Config::log_dirs`] takes no new replicas.
    #[must_use]
    pub fn is_cordoned(&self, dir: usize) -> bool {
        let mut cordoned = self.cordoned_log_dirs().iter();
        dir < self.data_dirs().len()
            && cordoned
                .any(|entry| entry == ALL_DIRECTORIES || self.find_data_dir(entry) == Some(dir))
    }

    /// True if a leader sends consumers to a replica in their rack.
    #[must_use]
    pub fn selects_replicas_by_rack(&self) -> bool {
        self.replica_selector_class().unwrap_or_default() == RACK_AWARE_SELECTOR
    }

    pub(super) fn require_replication(&self, require: &mut Require) {
        let selector = self.replica_selector_class().unwrap_or_default();
        require(
            selector.is_empty() || self.selects_replicas_by_rack(),
            SELECTOR,
            &|| {
                format!(
                    "{SELECTOR}={selector}: Trialog loads no Java classes; use {RACK_AWARE_SELECTOR}, or remove the property"
                )
            },
        );
        if !self.roles.broker {
            return;
        }
        let cordoned = self.cordoned_log_dirs();
        if cordoned.iter().any(|entry| entry == ALL_DIRECTORIES) {
            return require(cordoned.len() == 1, CORDONED, &|| {
                format!("When {CORDONED} is set to *, it must not contain other values")
            });
        }
        let unknown = cordoned
            .iter()
            .filter(|dir| self.find_data_dir(dir).is_none());
        let unknown: Vec<&str> = unknown.map(String::as_str).collect();
        require(unknown.is_empty(), CORDONED, &|| {
            format!(
                "All entries in {CORDONED} must be present in log.dirs or log.dir. Missing entries : {}",
                unknown.join(", ")
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, value: &str) -> Result<Config, String> {
        Config::single(1, &["/a", "/b"], &[(name, value)]).map_err(|errors| errors.to_string())
    }

    #[test]
    fn cordoned_directories_are_log_directories_or_a_star() {
        for (value, expected) in [
            ("", [false, false]),
            ("/b", [false, true]),
            ("*", [true, true]),
        ] {
            let config = config(CORDONED, value).expect("valid");
            assert_eq!([0, 1].map(|dir| config.is_cordoned(dir)), expected);
        }
        for (value, reason) in [("/a,*", "other values"), ("/a,/c", "Missing entries : /c")] {
            let error = config(CORDONED, value).expect_err(value);
            assert!(error.ends_with(reason), "{error}");
        }
    }

    #[test]
    fn only_the_rack_aware_selector_is_accepted() {
        let rack_aware = config(SELECTOR, RACK_AWARE_SELECTOR).expect("valid");
        assert!(rack_aware.selects_replicas_by_rack());
        let error = config(SELECTOR, "com.example.Nearest").expect_err("unknown");
        assert!(error.contains("=com.example.Nearest: "), "{error}");
    }
}
