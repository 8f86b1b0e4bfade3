//! Scans Rust source as text, for the rules: comments, literals, words and brackets.

/// Blanks comments, strings and character literals, keeping every line where it was.
pub(super) fn code_only(source: &str) -> String {
    let bytes: Vec<char> = source.chars().collect();
    let mut out = String::with_capacity(source.len());
    let at = |i: usize| bytes.get(i).copied().unwrap_or('\0');
    let blank = |out: &mut String, c: char| out.push(if c == '\n' { '\n' } else { ' ' });
    let mut i = 0;
    while i < bytes.len() {
        let c = bytes[i];
        let previous_is_word = i > 0 && (at(i - 1).is_alphanumeric() || at(i - 1) == '_');
        if c == '/' && at(i + 1) == '/' {
            while i < bytes.len() && bytes[i] != '\n' {
                out.push(' ');
                i += 1;
            }
        } else if c == '/' && at(i + 1) == '*' {
            let mut depth = 0;
            while i < bytes.len() {
                if at(i) == '/' && at(i + 1) == '*' {
                    depth += 1;
                } else if at(i) == '*' && at(i + 1) == '/' {
                    depth -= 1;
                    if depth == 0 {
                        out.push_str("  ");
                        i += 2;
                        break;
                    }
                }
                blank(&mut out, bytes[i]);
                i += 1;
            }
        } else if !previous_is_word && raw_string_hashes(&bytes[i..]).is_some() {
            let (prefix, hashes) = raw_string_hashes(&bytes[i..]).unwrap_or((0, 0));
            let close: String = std::iter::once('"')
                .chain(std::iter::repeat_n('#', hashes))
                .collect();
            let body = i + prefix + hashes + 1;
            let mut end = body;
            while end < bytes.len()
                && !close
                    .chars()
                    .enumerate()
                    .all(|(k, want)| at(end + k) == want)
            {
                end += 1;
            }
            end = (end + close.len()).min(bytes.len());
            bytes[i..end].iter().for_each(|&c| blank(&mut out, c));
            i = end;
        } else if c == '"' {
            out.push(' ');
            i += 1;
            while i < bytes.len() && bytes[i] != '"' {
                if bytes[i] == '\\' {
                    out.push(' ');
                    i += 1;
                }
                blank(&mut out, at(i));
                i += 1;
            }
            out.push(' ');
            i += 1;
        } else if c == '\'' && (at(i + 1) == '\\' || at(i + 2) == '\'') {
            out.push(' ');
            i += 1;
            while i < bytes.len() && bytes[i] != '\'' {
                if bytes[i] == '\\' {
                    out.push(' ');
                    i += 1;
                }
                out.push(' ');
                i += 1;
            }
            out.push(' ');
            i += 1;
        } else {
            out.push(c);
            i += 1;
        }
    }
    out
}

/// `(characters before the hashes, hashes)` if a raw string starts here.
fn raw_string_hashes(rest: &[char]) -> Option<(usize, usize)> {
    let prefix = match rest {
        ['r', ..] => 1,
        ['b' | 'c', 'r', ..] => 2,
        _ => return None,
    };
    let hashes = rest[prefix..].iter().take_while(|&&c| c == '#').count();
    (rest.get(prefix + hashes) == Some(&'"')).then_some((prefix, hashes))
}

/// The code without the test module at its end.
pub(super) fn without_tests(code: &str) -> &str {
    let mut from = 0;
    while let Some(found) = code[from..].find("#[cfg(test)]") {
        let at = from + found;
        if code[at + "#[cfg(test)]".len()..]
            .trim_start()
            .starts_with("mod ")
        {
            return &code[..at];
        }
        from = at + 1;
    }
    code
}

pub(super) fn line_of(text: &str, at: usize) -> usize {
    text[..at].matches('\n').count() + 1
}

pub(super) fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

pub(super) fn word_at(text: &str) -> &str {
    &text[..text.find(|c| !is_word(c)).unwrap_or(text.len())]
}

/// Where the bracket that the text starts with closes.
pub(super) fn closing(text: &str) -> Option<usize> {
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        match c {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => {
                depth -= 1;
                if depth == 0 {
                    return Some(at);
                }
            }
            _ => {}
        }
    }
    None
}

/// The first occurrence of `expected` outside all brackets.
pub(super) fn at_depth_zero(text: &str, expected: &str) -> Option<usize> {
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        if depth == 0 && text[at..].starts_with(expected) {
            return Some(at);
        }
        match c {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }
        if depth < 0 {
            return None;
        }
    }
    None
}

/// The first words of the items of a braced import, up to its closing brace.
pub(super) fn group_heads(group: &str) -> Vec<String> {
    let (mut depth, mut is_first, mut heads) = (0, true, Vec::new());
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => is_first = true,
            c if is_first && is_word(c) => {
                heads.push(word_at(&group[at..]).to_owned());
                is_first = false;
            }
            _ => {}
        }
    }
    heads
}

/// The byte offsets at which `word` occurs as a complete word.
pub(super) fn words(code: &str, word: &str) -> Vec<usize> {
    let all = code.match_indices(word).map(|(at, _)| at);
    all.filter(|at| {
        !code[..*at].ends_with(is_word) && !code[at + word.len()..].starts_with(is_word)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_literals_are_not_code() {
        let code = code_only(
            "a // crate::x\n\"crate::y\\\"\" 'c' '\\'' r#\"crate::z\"# /* crate::\n /* w */ v */ b 'life",
        );
        assert!(!code.contains("crate"), "{code}");
        assert!(code.contains('a') && code.contains(" b 'life"), "{code}");
        assert_eq!(code.matches('\n').count(), 2);
    }
}
