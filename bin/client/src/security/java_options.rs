//! The system properties in `KAFKA_OPTS`, which Kafka's scripts pass to Java.

/// Options such as `-Dname=value`, separated by white space.
#[derive(Default)]
pub struct JavaOptions(pub String);

impl JavaOptions {
    pub fn from_environment() -> JavaOptions {
        JavaOptions(std::env::var("KAFKA_OPTS").unwrap_or_default())
    }

    /// The last value of a property, without quotes. Java's security properties also allow `==`.
    pub fn property(&self, name: &str) -> Option<&str> {
        let prefix = format!("-D{name}=");
        let mut options = self.0.split_ascii_whitespace().rev();
        let value = options.find_map(|option| option.strip_prefix(&prefix))?;
        Some(value.trim_start_matches('=').trim_matches(['"', '\'']))
    }
}
