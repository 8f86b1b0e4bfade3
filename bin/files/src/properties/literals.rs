//! Finds shell and INI syntax in a property's value. A properties file has no quoting, trailing comments or expansion, so the value is
//! taken literally, as in Kafka.

use trialog_base::config::secrets::is_secret;

use super::directories;

/// Advice on text that the operator probably did not mean to be part of the value. No sentence quotes the value, which may be a secret.
pub fn mistakes(name: &str, value: &str) -> Vec<&'static str> {
    const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];
    // A secret may contain any character, so it needs stronger evidence.
    let is_plain = !is_secret(name);
    let is_path = directories::NAMES.contains(&name)
        || name == "trialog.journal.dir"
        || name.ends_with(".location");
    let value = value.trim();
    let items = || value.split(',').map(str::trim);
    let has_quotes = match is_plain {
        true => {
            items().any(|item| item.starts_with(QUOTES)) || (is_path && value.ends_with(QUOTES))
        }
        false => value.starts_with(QUOTES) && value.ends_with(QUOTES),
    };
    let has_comment = value.split_whitespace().skip(1).any(|word| {
        word == "#"
            || (is_plain && word.starts_with('#'))
            || (is_path && matches!(word, ";" | "//"))
    });
    let has_tilde = is_path && items().any(|item| item.trim_start_matches(QUOTES).starts_with('~'));
    let starts_variable = |c: char| c == '{' || c.is_ascii_uppercase();
    let has_variable = is_plain
        && !name.ends_with(".rules")
        && !name.ends_with(".class")
        && value
            .split('$')
            .skip(1)
            .any(|rest| rest.starts_with(starts_variable));
    [
        (has_quotes, "Leave out the quotes: they are part of the value"),
        (has_comment, "Move the comment to a line of its own: after a value, it is part of the value"),
        (has_tilde, "Write the full path: ~ is not expanded, and names a directory in the working directory"),
        (has_variable, "Write the value out, or use config.providers: $VARIABLE is not expanded"),
    ]
    .into_iter()
    .filter_map(|(is_found, advice)| is_found.then_some(advice))
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_is_named() {
        for (name, value, cause) in [
            ("log.dirs", "/a, '/b'", "quotes"),
            ("broker.rack", "“a”", "quotes"),
            ("ssl.key.password", "\"secret\"", "quotes"),
            ("ssl.key.password", "secret # rotated", "comment"),
            ("super.users", "User:a #admins", "comment"),
            ("metadata.log.dir", "/m ; fast", "comment"),
            ("log.dir", "/m\t// fast", "comment"),
            ("log.dirs", "/a,~/b", "~"),
            ("listener.name.a.ssl.keystore.location", "~kafka/a.p12", "~"),
            ("log.dirs", "$HOME/data", "$VARIABLE"),
            ("advertised.listeners", "A://${HOST}:1", "$VARIABLE"),
        ] {
            let found = mistakes(name, value);
            assert!(
                matches!(found[..], [advice] if advice.contains(cause)),
                "{name}={value}: {found:?}"
            );
        }
    }

    #[test]
    fn ordinary_values_get_no_warning() {
        for (name, value) in [
            ("log.dirs", "/disk#1, /main disk,/a~b"),
            ("listeners", "A://:1, B://:2"),
            ("super.users", "User:a ;User:b"),
            ("ssl.key.password", "'a #b$C"),
            ("sasl.jaas.config", "Module required a=\"b\" ;"),
            (
                "ssl.principal.mapping.rules",
                "RULE:^CN=(?<n>.*)$/${n}/L,DEFAULT",
            ),
        ] {
            assert_eq!(mistakes(name, value), [""; 0], "{name}={value}");
        }
    }
}
