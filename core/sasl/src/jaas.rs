//! Parses JAAS configurations: the value of `sasl.jaas.config`, and the file that `java.security.auth.login.config` names.
//!
//! Errors give a line and the expected token, but never the text, which holds passwords.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

use crate::Mechanism;

/// A login module with its options.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// The module's class name.
    pub module: String,
    /// The options by name.
    pub options: BTreeMap<String, String>,
}

impl Entry {
    /// The value of an option, unless it is missing or empty.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        let value = self.options.get(name).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {} options", self.module, self.options.len())
    }
}

/// Parses `sasl.jaas.config`, which has exactly one entry.
///
/// # Errors
/// The expected token.
pub fn parse_line(text: &str) -> Result<Entry, String> {
    let mut parser = Parser::new(text, false);
    let first = parser.next()?;
    let entry = parser.entry(first)?;
    match parser.next()? {
        Token::End => Ok(entry),
        _ => Err(parser.expected("nothing after the first login module")),
    }
}

/// Rejects the login modules of Kerberos and of third parties.
///
/// # Errors
/// The module's name.
pub fn require_known(entries: &[Entry]) -> Result<(), String> {
    let is_known = |entry: &&Entry| {
        let mut modules = Mechanism::ALL.map(Mechanism::login_module).into_iter();
        modules.any(|module| module == entry.module)
    };
    match entries.iter().find(|entry| !is_known(entry)) {
        None => Ok(()),
        Some(Entry { module, .. }) => Err(format!(
            "Trialog cannot run the login module {module}; use Kafka's PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule"
        )),
    }
}

/// Parses a JAAS file into its sections, such as `KafkaServer`.
///
/// # Errors
/// The line and the expected token.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<Entry>>, String> {
    let mut parser = Parser::new(text.trim_start_matches('\u{feff}'), true);
    let mut sections = BTreeMap::new();
    loop {
        let name = match parser.next()? {
            Token::End => return Ok(sections),
            Token::Text(name) => name,
            Token::Symbol(_) => return Err(parser.expected("the name of a section")),
        };
        parser.symbol('{')?;
        let mut entries = Vec::new();
        loop {
            match parser.next()? {
                Token::Symbol('}') => break,
                first => entries.push(parser.entry(first)?),
            }
        }
        parser.symbol(';')?;
        if sections.insert(name, entries).is_some() {
            return Err(parser.expected("each section only once"));
        }
    }
}

#[derive(PartialEq)]
enum Token {
    /// A word or a quoted string.
    Text(String),
    Symbol(char),
    End,
}

struct Parser<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
    is_file: bool,
}

impl Parser<'_> {
    fn new(text: &str, is_file: bool) -> Parser<'_> {
        Parser {
            chars: text.chars().peekable(),
            line: 1,
            is_file,
        }
    }

    fn expected(&self, token: &str) -> String {
        match self.is_file {
            true => format!("line {}: expected {token}", self.line),
            false => format!("expected {token}"),
        }
    }

    fn symbol(&mut self, symbol: char) -> Result<(), String> {
        match self.next()? == Token::Symbol(symbol) {
            true => Ok(()),
            false => Err(self.expected(&format!("`{symbol}`"))),
        }
    }

    fn entry(&mut self, first: Token) -> Result<Entry, String> {
        const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
        let Token::Text(module) = first else {
            return Err(self.expected("the class name of a login module"));
        };
        match self.next()? {
            Token::Text(flag) if FLAGS.contains(&flag.to_ascii_lowercase().as_str()) => {}
            _ => return Err(self.expected("`required` after the login module")),
        }
        let mut options = BTreeMap::new();
        loop {
            let name = match self.next()? {
                Token::Symbol(';') => return Ok(Entry { module, options }),
                Token::Text(name) => name,
                _ => {
                    return Err(self.expected(
                        "an option or the closing `;` (quote values with special characters)",
                    ));
                }
            };
            self.symbol('=')?;
            let Token::Text(value) = self.next()? else {
                return Err(self.expected("a value after `=`"));
            };
            // Java would replace it, and the literal text would be a password that everyone can guess.
            if self.is_file && value.contains("${") {
                return Err(self.expected("a value without a reference to a Java system property"));
            }
            options.insert(name, value);
        }
    }

    fn next(&mut self) -> Result<Token, String> {
        let is_word =
            |c: &char| c.is_ascii_alphanumeric() || "_-$.*".contains(*c) || *c >= '\u{a0}';
        while let Some(first) = self.take() {
            match first {
                '"' | '\'' => return self.quoted(first),
                '/' if self.chars.next_if_eq(&'/').is_some() => {
                    while self.take().is_some_and(|c| c != '\n') {}
                }
                '/' if self.chars.next_if_eq(&'*').is_some() => {
                    while let Some(c) = self.take()
                        && !(c == '*' && self.chars.next_if_eq(&'/').is_some())
                    {
                    }
                }
                _ if first <= ' ' => {}
                _ if is_word(&first) => {
                    let rest = std::iter::from_fn(|| self.chars.next_if(is_word));
                    return Ok(Token::Text(std::iter::once(first).chain(rest).collect()));
                }
                _ => return Ok(Token::Symbol(first)),
            }
        }
        Ok(Token::End)
    }

    fn take(&mut self) -> Option<char> {
        let next = self.chars.next();
        self.line += usize::from(next == Some('\n'));
        next
    }

    fn quoted(&mut self, quote: char) -> Result<Token, String> {
        let mut text = String::new();
        loop {
            match self.chars.next() {
                Some(c) if c == quote => return Ok(Token::Text(text)),
                None | Some('\n' | '\r') => return Err(self.expected("a closing quote")),
                Some('\\') => text.extend(self.escape()),
                Some(c) => text.push(c),
            }
        }
    }

    /// The escapes of Java's `StreamTokenizer`.
    fn escape(&mut self) -> Option<char> {
        Some(match self.take()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let more = if first <= '3' { 2 } else { 1 };
                let digits = std::iter::from_fn(|| self.chars.next_if(|c| c.is_digit(8)));
                let digits = std::iter::once(first).chain(digits.take(more));
                char::from(digits.fold(0, |code, digit| code * 8 + (digit as u8 - b'0')))
            }
            other => other,
        })
    }
}
