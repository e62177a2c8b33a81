//! What people are told about, and what is news of it to somebody who was told so much already. Pure.

mod backups;
mod deletion;
mod request;
mod restore;
mod trouble;

use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::api::{Audience, Contact, Delivery, MessageEvent, Time};
use crate::notify::facts::Facts;
use crate::store::{Told, ToldMessage, ToldSite};

/// How much of what somebody wrote stands in a message.
const WRITTEN: usize = 300;
/// The limit for text that must arrive complete, such as a justification.
const WRITTEN_IN_FULL: usize = 4096;

/// Something that people are told about, as it stands.
#[derive(Clone, Debug)]
pub struct Matter {
    /// The UID of what it is, and the id of the site where it is of one.
    pub key: String,
    pub audience: Audience,
    pub site: Option<ToldSite>,
    /// Whom the site's tenant wants to be told.
    pub contacts: Arc<[Contact]>,
    pub subject: Subject,
}

#[derive(Clone, Debug)]
pub enum Subject {
    Request(request::Request),
    Trouble(trouble::Trouble),
    Backups(backups::Affected),
    Deletion(deletion::Deletion),
    Restore(restore::Restore),
}

/// What somebody does not know yet.
#[derive(Clone, Debug, PartialEq)]
pub struct News {
    pub event: MessageEvent,
    /// What tells it from other news of the same event.
    pub detail: String,
    /// When it happened. None: it is so now.
    pub happened: Option<Time>,
    /// When it is too late to know it.
    pub deadline: Option<Time>,
    pub estimate: Option<Time>,
    /// What the text is made of.
    pub facts: Map<String, Value>,
}

impl News {
    fn new(event: MessageEvent, facts: Value) -> Self {
        let facts = facts.as_object().cloned().unwrap_or_default();
        let (detail, happened, deadline, estimate) = (String::new(), None, None, None);
        Self { event, detail, happened, deadline, estimate, facts }
    }
}

/// What somebody was told about a matter.
#[derive(Clone, Copy, Debug, Default)]
pub struct History<'a>(pub Option<&'a Told>);

impl<'a> History<'a> {
    fn messages(self) -> &'a [ToldMessage] {
        self.0.map_or(&[], |told| &told.messages)
    }

    pub fn has(self, event: MessageEvent, detail: &str) -> bool {
        self.messages().iter().any(|told| told.event == event && told.detail == detail)
    }

    fn has_any(self, events: &[MessageEvent]) -> bool {
        self.messages().iter().any(|told| events.contains(&told.event))
    }

    fn last(self) -> Option<&'a ToldMessage> {
        self.messages().last()
    }

    fn count(self) -> u32 {
        self.0.map_or(0, |told| told.count)
    }
}

/// Everything that somebody may have to be told about. `told` is all that was told before.
pub fn matters<'a>(facts: &Facts, told: impl Iterator<Item = &'a Told>, now: Time) -> Vec<Matter> {
    let mut all = request::matters(facts);
    all.extend(trouble::matters(facts, now));
    all.extend(backups::matters(facts));
    all.extend(deletion::matters(facts));
    all.extend(deletion::without_request(facts, told));
    all.extend(restore::matters(facts, now));
    all
}

impl Matter {
    /// What is news to somebody with this history, in its order.
    pub fn news(&self, told: History<'_>, delivery: &Delivery, now: Time) -> Vec<News> {
        let mut news = match &self.subject {
            Subject::Request(request) => request.news(self.audience, told),
            Subject::Trouble(trouble) => trouble.news(told).into_iter().collect(),
            Subject::Backups(affected) => affected.news(told, now).into_iter().collect(),
            Subject::Deletion(deletion) => deletion.news(told, now).into_iter().collect(),
            Subject::Restore(restore) => restore.news(told, delivery, now).into_iter().collect(),
        };
        if let Some(site) = &self.site {
            for news in &mut news {
                news.facts.insert("site".to_owned(), json!(site.name));
                news.facts.insert("id".to_owned(), json!(site.id));
                news.facts.insert("tenant".to_owned(), json!(written(&site.tenant)));
            }
        }
        news
    }
}

/// Text that a user wrote, as a line of a message can have it: without line ends and without marks that
/// would turn what stands beside it around.
fn written(text: &str) -> String {
    single_line(text, WRITTEN)
}

/// Like [`written`], for text that must not be shortened.
fn written_in_full(text: &str) -> String {
    single_line(text, WRITTEN_IN_FULL)
}

fn single_line(text: &str, limit: usize) -> String {
    let turns = |c: &char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let line: String = text.split(char::is_whitespace).filter(|word| !word.is_empty()).fold(
        String::new(),
        |line, word| if line.is_empty() { word.to_owned() } else { line + " " + word },
    );
    let mut line: String = line.chars().filter(|c| !c.is_control() && !turns(c)).collect();
    if let Some((end, _)) = line.char_indices().nth(limit) {
        line.truncate(end);
        line.push('…');
    }
    // Of Hebrew and Arabic, and what is written as they are: a part by itself, whatever follows it.
    let is_from_the_right = |c: char| matches!(c, '\u{590}'..='\u{8ff}' | '\u{fb1d}'..='\u{fdff}' | '\u{fe70}'..='\u{fefc}');
    if line.contains(is_from_the_right) { format!("\u{2068}{line}\u{2069}") } else { line }
}

#[cfg(test)]
mod tests;
