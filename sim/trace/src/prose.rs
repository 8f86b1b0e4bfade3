//! Rewrites Rust's debug notation in the notation of explanations.
//!
//! A violation's message may quote any value of a checker, or the panic of a node.

/// Turns `Some(5)` and `Offset(5)` into `5`, `None` into `none`, and `LogEnd { epoch: 1 }` into
/// `log end (epoch=1)`. Quoted text stays as it is.
#[must_use]
pub fn prose(mut text: &str) -> String {
    let mut out = String::new();
    // For each open bracket: its closing text, and what replaces that.
    let mut open: Vec<(&str, &str)> = Vec::new();
    while !text.is_empty() {
        if let Some((closing, replacement)) = open.pop_if(|(closing, _)| text.starts_with(*closing))
        {
            out += replacement;
            text = &text[closing.len()..];
            continue;
        }
        let (token, after) = text.split_at(token_len(text));
        text = after;
        if is_type(token)
            && let Some(fields) = after.strip_prefix(" { ")
        {
            out += &format!("{} (", words(token));
            open.push((" }", ")"));
            text = fields;
        } else if is_type(token)
            && let Some(value) = after.strip_prefix('(')
        {
            if is_wrapper(token) {
                open.push((")", ""));
            } else {
                out += &format!("{} (", words(token));
                open.push((")", ")"));
            }
            text = value;
        } else if token == ":" && open.last().is_some_and(|(closing, _)| *closing == " }") {
            out.push('=');
            text = after.trim_start();
        } else if token == "{" {
            out.push('[');
            open.push(("}", "]"));
        } else if token == "(" {
            out.push('(');
            open.push((")", ")"));
        } else {
            out += if token == "None" { "none" } else { token };
        }
    }
    out
}

/// The length of the quoted text, word or character that `text` starts with.
fn token_len(text: &str) -> usize {
    let mut characters = text.char_indices();
    match characters.next() {
        Some((_, '"')) => {
            while let Some((index, character)) = characters.next() {
                match character {
                    '\\' => _ = characters.next(),
                    '"' => return index + 1,
                    _ => {}
                }
            }
            1
        }
        Some((_, first)) if !first.is_alphanumeric() => first.len_utf8(),
        _ => text
            .find(|c: char| !c.is_alphanumeric() && c != '_')
            .unwrap_or(text.len()),
    }
}

fn is_type(word: &str) -> bool {
    word.starts_with(char::is_uppercase) && word.contains(char::is_lowercase)
}

/// Whether the name adds nothing to the value in it, unlike that of an enum's variant.
fn is_wrapper(name: &str) -> bool {
    [
        "Some",
        "Ok",
        "Offset",
        "LeaderEpoch",
        "PartitionIndex",
        "NodeId",
        "ProducerId",
        "Uuid",
    ]
    .contains(&name)
}

fn words(name: &str) -> String {
    if name == "Err" {
        return "error".to_owned();
    }
    let mut words = String::new();
    for character in name.chars() {
        if character.is_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.extend(character.to_lowercase());
    }
    words
}
