//! Translates a regular expression from the syntax of RE2, which Apache Kafka uses, to that of the
//! `regex` crate without Unicode. It validates nothing: what it does not know, it passes on.

/// A class without members.
const NOTHING: &str = "a&&b";

/// The expression with the same matches among ASCII names.
pub(super) fn translate(expression: &str) -> String {
    let mut text = String::with_capacity(expression.len());
    let mut rest = expression;
    while let Some(first) = rest.chars().next() {
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (quoted, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            text.push_str(&regex::escape(quoted));
            rest = after;
        } else if first == '\\' {
            translate_escape(&mut rest, &mut text);
        } else if first == '[' {
            translate_class(&mut rest, &mut text);
        } else if first == '{' && !starts_with_repetition(rest) {
            text.push('\\');
            text.push_str(take(&mut rest, 1));
        } else {
            text.push_str(take(&mut rest, first.len_utf8()));
        }
    }
    text
}

/// What an item of a class stands for. Only a character can start a range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Item {
    Character,
    Set,
}

fn take<'a>(rest: &mut &'a str, bytes: usize) -> &'a str {
    let (taken, after) = rest.split_at(bytes);
    *rest = after;
    taken
}

/// `{2}`, `{2,}` or `{2,5}`. Any other brace is a literal in RE2.
fn starts_with_repetition(text: &str) -> bool {
    let Some((bounds, _)) = text[1..].split_once('}') else {
        return false;
    };
    let (min, max) = bounds.split_once(',').unwrap_or((bounds, ""));
    !min.is_empty() && min.bytes().chain(max.bytes()).all(|b| b.is_ascii_digit())
}

/// Consumes a class. RE2 has neither nested classes nor operators between them.
fn translate_class(rest: &mut &str, text: &mut String) {
    text.push_str(take(rest, if rest.starts_with("[^") { 2 } else { 1 }));
    // The first item may be `]`.
    while !rest.is_empty() {
        let item = translate_item(rest, text);
        if item == Item::Character && rest.starts_with('-') && !rest.starts_with("-]") {
            text.push_str(take(rest, 1));
            translate_item(rest, text);
        }
        if rest.starts_with(']') {
            return text.push_str(take(rest, 1));
        }
    }
}

fn translate_item(rest: &mut &str, text: &mut String) -> Item {
    if rest.starts_with('\\') {
        return translate_escape(rest, text);
    }
    if let Some((name, _)) = rest.strip_prefix("[:").and_then(|it| it.split_once(":]")) {
        text.push_str(take(rest, "[::]".len() + name.len()));
        return Item::Set;
    }
    let character = take(rest, rest.chars().next().map_or(0, char::len_utf8));
    if character.is_ascii() {
        text.push_str(&regex::escape(character));
    } else {
        // No name has this byte.
        text.push_str(r"\xff");
    }
    Item::Character
}

/// Consumes a backslash and what it escapes.
fn translate_escape(rest: &mut &str, text: &mut String) -> Item {
    let letter = rest[1..].chars().next();
    let len = match letter {
        Some('p' | 'P' | 'x') if rest[2..].starts_with('{') => {
            rest.find('}').map_or(rest.len(), |at| at + 1)
        }
        Some('p' | 'P') => rest.ceil_char_boundary(3),
        Some('x') => rest.ceil_char_boundary(4),
        _ => rest.ceil_char_boundary(2),
    };
    let escape = take(rest, len);
    match letter {
        Some('p' | 'P') => {
            text.push_str(&unicode_class(escape).unwrap_or_else(|| escape.to_owned()));
            Item::Set
        }
        Some('d' | 'D' | 's' | 'S' | 'w' | 'W') => {
            text.push_str(escape);
            Item::Set
        }
        // The `regex` crate would take these for word boundaries.
        Some(bracket @ ('<' | '>')) => {
            text.push(bracket);
            Item::Character
        }
        _ => {
            text.push_str(escape);
            Item::Character
        }
    }
}

/// The ASCII members of `\pL`, `\p{Lu}`, `\p{^Lu}` or `\P{Lu}`, as a class.
fn unicode_class(escape: &str) -> Option<String> {
    let name = match escape[2..].strip_prefix('{') {
        Some(braced) => braced.strip_suffix('}')?,
        None => &escape[2..],
    };
    let is_negated = escape.starts_with(r"\P") != name.starts_with('^');
    let members = match name.strip_prefix('^').unwrap_or(name) {
        "Any" => r"\x00-\xff",
        "L" | "Latin" => "a-zA-Z",
        "Common" => "[[:ascii:]--a-zA-Z]",
        "Lu" => "A-Z",
        "Ll" => "a-z",
        "N" | "Nd" => "0-9",
        "P" => r"[[:punct:]--$+<=>^`|~]",
        "Pc" => "_",
        "Pd" => r"\-",
        "Ps" => r"(\[{",
        "Pe" => r")\]}",
        "Po" => r##"!"#%&'*,./:;?@\\"##,
        "S" => "$+<=>^`|~",
        "Sc" => "$",
        "Sk" => "`^",
        "Sm" => "+<=>|~",
        "Z" | "Zs" => " ",
        "C" | "Cc" => "[:cntrl:]",
        "Cf" | "Co" | "Cs" | "Lm" | "Lo" | "Lt" | "M" | "Mc" | "Me" | "Mn" | "Nl" | "No" | "Pf"
        | "Pi" | "So" | "Zl" | "Zp" => NOTHING,
        _ => return None,
    };
    Some(format!("[{}{members}]", if is_negated { "^" } else { "" }))
}
