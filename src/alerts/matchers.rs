//! Parses and evaluates label matchers in the syntax of Alertmanager routes. Pure.

use std::collections::BTreeMap;

use regex::Regex;

/// A condition on one label. A missing label is treated as empty.
#[derive(Clone, Debug)]
pub struct Matcher {
    label: String,
    expected: Expected,
    negated: bool,
}

#[derive(Clone, Debug)]
enum Expected {
    Equal(String),
    Pattern(Regex),
}

impl Matcher {
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        let value = labels.get(&self.label).map_or("", String::as_str);
        let matched = match &self.expected {
            Expected::Equal(wanted) => value == wanted,
            Expected::Pattern(pattern) => pattern.is_match(value),
        };
        matched != self.negated
    }
}

/// Compiles a regular expression that must match the whole text.
pub fn anchored_regex(pattern: &str) -> Result<Regex, &'static str> {
    Regex::new(&format!("^(?s:{pattern})$")).map_err(|_| "invalid regular expression")
}

/// Parses one or more comma-separated matchers, optionally enclosed in braces.
pub fn parse(text: &str) -> Result<Vec<Matcher>, String> {
    let mut rest = text.trim();
    if let Some(inner) = rest.strip_prefix('{') {
        rest = inner.strip_suffix('}').ok_or("missing closing brace")?.trim();
    }
    let mut all = vec![];
    loop {
        all.push(matcher(&mut rest)?);
        if rest.is_empty() {
            return Ok(all);
        }
        rest = rest
            .strip_prefix(',')
            .ok_or("expected a comma or the end of the text after a value")?
            .trim_start();
        // Allow a trailing comma.
        if rest.is_empty() {
            return Ok(all);
        }
    }
}

fn matcher(rest: &mut &str) -> Result<Matcher, String> {
    let quoted = rest.starts_with('"');
    let label = string(rest, &['=', '!'])?;
    if label.is_empty() {
        return Err("missing label name".to_owned());
    }
    let operator = ["=~", "!~", "!=", "="].into_iter().find(|o| rest.starts_with(o));
    let Some(operator) = operator else {
        return Err(format!(
            "expected an operator (=, !=, =~ or !~) after {label:?}; a value that contains a \
             comma must be in double quotes"
        ));
    };
    let reserved = |c: char| c.is_whitespace() || "{}~,\\\"'`".contains(c);
    if !quoted && label.contains(reserved) {
        return Err(format!("the label {label:?} must be in double quotes"));
    }
    *rest = rest[operator.len()..].trim_start();
    let value = string(rest, &[','])?;
    let wants = if operator.ends_with('~') {
        Expected::Pattern(anchored_regex(&value).map_err(|why| format!("value {value:?}: {why}"))?)
    } else {
        Expected::Equal(value)
    };
    Ok(Matcher { label, expected: wants, negated: operator.starts_with('!') })
}

/// Consumes a double-quoted string, or unquoted text up to one of `ends`, and trailing whitespace.
fn string(rest: &mut &str, ends: &[char]) -> Result<String, String> {
    let mut escaped = false;
    let quote = |c| {
        let found = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        found
    };
    let (text, after) = match rest.strip_prefix('"') {
        Some(inner) => {
            let end = inner.find(quote).ok_or("unterminated double quote")?;
            (&inner[..end], &inner[end + 1..])
        }
        None => {
            let (text, after) = rest.split_at(rest.find(ends).unwrap_or(rest.len()));
            if text.contains(quote) {
                return Err(
                    "unexpected double quote in unquoted text; quote the whole text and escape \
                     the quote as \\\""
                        .to_owned(),
                );
            }
            (text.trim_end(), after)
        }
    };
    *rest = after.trim_start();
    Ok(unescaped(text))
}

/// Decodes `\"`, `\\` and `\n`. Any other backslash is literal, so that backslashes in regular
/// expressions need no escaping.
fn unescaped(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let next = chars.as_str().chars().next();
        let decoded = match next {
            Some('n') => Some('\n'),
            Some('"' | '\\') => next,
            _ => None,
        };
        match decoded.filter(|_| c == '\\') {
            Some(decoded) => {
                plain.push(decoded);
                chars.next();
            }
            None => plain.push(c),
        }
    }
    plain
}

#[cfg(test)]
#[path = "matchers_tests.rs"]
mod tests;
