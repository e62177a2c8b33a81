//! Prints the demo's narration to stdout and its progress to stderr.

use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::sandbox::progress::Progress;
use crate::sandbox::wait::WAIT_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum length of a quoted message, in characters.
const MAX_QUOTE_CHARS: usize = 104;

/// A failed check.
#[derive(Debug, thiserror::Error)]
#[error("check failed: {claim}; expected {expected}, got {seen}")]
pub(super) struct FailedCheck {
    /// The statement that was checked.
    pub claim: String,
    pub expected: String,
    pub seen: String,
}

/// The result of polling a condition.
pub(super) enum Polled<T> {
    Done(T),
    /// Still pending, with the completed count, the total and the current state.
    Pending(usize, usize, String),
    /// The condition can never be met.
    Failed(String),
}

/// Prints the narration and counts the checks.
pub(super) struct Narrator {
    colour: bool,
    claims: usize,
    begin: Instant,
}

impl Narrator {
    pub fn new() -> Self {
        let colour = std::io::stdout().is_terminal()
            && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self { colour, claims: 0, begin: Instant::now() }
    }

    /// Returns the number of passed checks.
    pub fn claims(&self) -> usize {
        self.claims
    }

    pub fn elapsed(&self) -> Duration {
        self.begin.elapsed()
    }

    fn paint(&self, code: &str, text: impl Display) -> String {
        if self.colour { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_string() }
    }

    /// Prints a line. Write errors are ignored, so that a closed pipe does not end the demo.
    pub fn line(&self, text: impl Display) {
        let _ = writeln!(std::io::stdout(), "{text}");
    }

    pub fn title(&self, text: &str) {
        self.line(self.paint("1", text));
    }

    /// Prints the heading of a step.
    pub fn step(&self, number: u32, title: &str) {
        self.line(format!("\n{}  {}", self.paint("1;36", number), self.paint("1", title)));
    }

    /// Prints the command to which the following checks refer, and the user who runs it.
    pub fn command(&self, who: &str, command: &str) {
        self.line(self.paint("2", format!("   {who}$ {command}")));
    }

    /// Prints a remark below a check.
    pub fn remark(&self, text: &str) {
        self.line(self.paint("2", format!("     {text}")));
    }

    /// Prints the start of a message from the cluster.
    pub fn quote(&self, message: &str) {
        let reason = message.rsplit("denied request: ").next().unwrap_or(message);
        self.remark(&format!("\u{201c}{}\u{201d}", shorten(reason)));
    }

    /// Prints the statement if it holds, and returns an error otherwise.
    pub fn check(
        &mut self,
        holds: bool,
        claim: impl Into<String>,
        expected: impl Display,
        seen: impl Display,
    ) -> Result<()> {
        let claim = claim.into();
        if !holds {
            let (expected, seen) = (expected.to_string(), seen.to_string());
            return Err(FailedCheck { claim, expected, seen }.into());
        }
        self.claims += 1;
        self.line(format!("   {} {claim}", self.paint("32", "\u{2713}")));
        Ok(())
    }

    /// Prints the statement if a comparison found no difference, and returns an error otherwise.
    pub fn no_difference(&mut self, found: Option<String>, claim: impl Into<String>) -> Result<()> {
        let seen = found.clone().unwrap_or_default();
        self.check(found.is_none(), claim, "no difference", seen)
    }

    /// Prints a failed check.
    pub fn print_failure(&self, broken: &FailedCheck) {
        self.line(format!("   {} {}", self.paint("31", "\u{2717}"), broken.claim));
        self.line(format!("     expected  {}", broken.expected));
        self.line(format!("     actual    {}", broken.seen));
    }

    pub fn summary(&self, text: &str) {
        self.line(format!("\n{}", self.paint("1;32", text)));
    }

    /// Polls until a condition is met, and shows progress meanwhile.
    ///
    /// # Errors
    /// Returns a failed check with the last state if progress stops or the condition can never be
    /// met. Errors from polling are passed through.
    pub async fn wait<T>(
        &self,
        what: &str,
        mut poll: impl AsyncFnMut() -> Result<Polled<T>>,
    ) -> Result<T> {
        let mut most_done = 0;
        let mut progressed = Instant::now();
        let mut step = Progress::Visible.wait(what);
        loop {
            let (seen, expected) = match poll().await? {
                Polled::Done(value) => return Ok(value),
                Polled::Pending(done, total, seen) => {
                    step.update(&format!("{what}: {done} of {total}"));
                    if done > most_done {
                        most_done = done;
                        progressed = Instant::now();
                    }
                    (seen, format!("progress within {} s", WAIT_TIMEOUT.as_secs()))
                }
                Polled::Failed(seen) => {
                    return Err(FailedCheck {
                        claim: what.to_owned(),
                        expected: what.to_owned(),
                        seen,
                    }
                    .into());
                }
            };
            if progressed.elapsed() > WAIT_TIMEOUT {
                return Err(FailedCheck { claim: what.to_owned(), expected, seen }.into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// Shortens a digest for display.
pub(super) fn short_digest(digest: &str) -> String {
    let short: String = digest.chars().take(19).collect();
    format!("{short}\u{2026}")
}

/// Formats a number with thousands separators.
pub(super) fn number(n: usize) -> String {
    let digits = n.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Returns the first line of a message, truncated at a word boundary.
fn shorten(message: &str) -> String {
    let line = message.lines().next().unwrap_or_default().trim();
    if line.chars().count() <= MAX_QUOTE_CHARS {
        return line.to_owned();
    }
    let head: String = line.chars().take(MAX_QUOTE_CHARS).collect();
    let head = head.rsplit_once(' ').map_or(head.as_str(), |(head, _)| head);
    format!("{} \u{2026}", head.trim_end_matches([',', ';', ':']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_numbers_durations_and_quotes() {
        assert_eq!(number(7), "7");
        assert_eq!(number(1_234_567), "1,234,567");
        assert_eq!(seconds(Duration::from_millis(1234)), "1.2 s");
        assert_eq!(shorten("one line\nanother"), "one line");
        let cut = shorten(&"wörter, ".repeat(40));
        assert!(
            cut.ends_with("wörter \u{2026}") && cut.chars().count() <= MAX_QUOTE_CHARS + 2,
            "{cut}"
        );
    }

    #[test]
    fn a_failed_check_is_not_counted() {
        let mut show = Narrator::new();
        let error = show.check(false, "the moon is round", "round", "square").unwrap_err();
        let broken = error.downcast_ref::<FailedCheck>().expect("a failed check");
        assert_eq!((broken.expected.as_str(), broken.seen.as_str()), ("round", "square"));
        assert_eq!(show.claims(), 0);
    }
}
