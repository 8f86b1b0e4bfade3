//! Properties in the environment, as container images take them.
//!
//! By the names of Kafka's own images, `KAFKA_LOG_DIRS` is `log.dirs`, `__` stands for `_` and `___` for `-`. Those of Bitnami begin with `KAFKA_CFG_`, and
//! every `_` is a dot.

/// Of the images and Kafka's scripts, but no properties.
const NOT_PROPERTIES: &[&str] = &[
    "KAFKA_VERSION",
    "KAFKA_HOME",
    "KAFKA_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
];

const BITNAMI: &str = "KAFKA_CFG_";

/// The variables that are text.
pub fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Variable, property and value. Of two variables for one property, that of Kafka's own images comes last.
pub fn named(
    variables: impl Iterator<Item = (String, String)>,
) -> impl Iterator<Item = (String, String, String)> {
    let named =
        variables.filter_map(|(variable, value)| Some((name_of(&variable)?, variable, value)));
    let mut named: Vec<(String, String, String)> = named.collect();
    named.sort_by_key(|(_, variable, _)| !variable.starts_with(BITNAMI));
    let named = named.into_iter();
    named.map(|(name, variable, value)| (variable, name, value))
}

/// The property that a variable sets; `None` if it sets none.
pub fn name_of(variable: &str) -> Option<String> {
    if NOT_PROPERTIES.contains(&variable) {
        return None;
    }
    if let Some(rest) = variable.strip_prefix(BITNAMI) {
        return Some(rest.to_lowercase().replace('_', ".")).filter(|name| !name.is_empty());
    }
    let rest = variable
        .strip_prefix("KAFKA_")
        .filter(|rest| !rest.is_empty())?;
    let name = rest
        .to_lowercase()
        .replace("___", "-")
        .replace("__", "\u{0}")
        .replace('_', ".")
        .replace('\u{0}', "_");
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_named_as_the_images_name_them() {
        assert_eq!(name_of("KAFKA_NODE_ID").as_deref(), Some("node.id"));
        assert_eq!(name_of("KAFKA_A__B___C").as_deref(), Some("a_b-c"));
        assert_eq!(name_of("KAFKA_CFG_NODE_ID").as_deref(), Some("node.id"));
        assert_eq!(name_of("KAFKA_CFG_"), None);
        assert_eq!(name_of("KAFKA_OPTS"), None);
        assert_eq!(name_of("OTHER_NODE_ID"), None);
    }

    #[test]
    fn kafkas_variable_overrides_bitnamis() {
        let both = ["KAFKA_NODE_ID", "KAFKA_CFG_NODE_ID"];
        let both = both.map(|name| (name.to_owned(), String::new()));
        let last = named(both.into_iter()).last().expect("two");
        assert_eq!(last.0, "KAFKA_NODE_ID");
    }
}
