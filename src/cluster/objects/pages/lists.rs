//! The way to lists. Of most kinds a cluster has no object at all: while many sites are read, whether there is
//! any is asked once for all of them, and not a list of nothing for each.
//!
//! An answer is as live as a list of one's own: the request for it begins after the time that is asked about.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use kube::Client;

use super::page::{Listed, Page, PageMetadata};
use crate::api::names;

/// After so long it is asked again whether a kind is still used.
const USED: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Lists {
    client: Client,
    /// None: each list is asked for by itself.
    kinds: Option<Arc<Mutex<HashMap<Question, Asked>>>>,
    /// Since when a request answers. None: since the list was asked for.
    since: Option<Instant>,
}

/// Whether there is an object of a kind, or one that the label gives to a site.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Question {
    path: String,
    by_label: bool,
}

/// The last request for a question.
#[derive(Clone)]
struct Asked {
    /// Not yet, while the one before it is under way.
    sent: Arc<OnceLock<Instant>>,
    /// Whoever waits for it drives it: who asked first may be held up by the store. None: there is something, or
    /// nobody can tell.
    answer: Shared<BoxFuture<'static, Option<PageMetadata>>>,
}

impl From<&Client> for Lists {
    fn from(client: &Client) -> Self {
        Self { client: client.clone(), kinds: None, since: None }
    }
}

impl Lists {
    /// For many sites at a time.
    pub fn of_many(client: &Client) -> Self {
        Self { client: client.clone(), kinds: Some(Arc::default()), since: None }
    }

    /// For who needs to know what is so at this time or later: more can share an answer then.
    pub fn since(&self, time: Instant) -> Self {
        Self { since: Some(time), ..self.clone() }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The list, if the cluster has nothing that could be in it. None: it has to be asked for.
    pub(super) async fn empty(&self, listed: &Listed) -> Option<Page> {
        let by_label = listed.namespace.is_none();
        let question = Question { path: listed.kind.path(None), by_label };
        let answer = {
            let mut kinds = self.kinds.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
            let asked = match kinds.remove(&question) {
                Some(last) if last.answers(self.since) => last,
                last => Asked::after(last, self.client.clone(), question.clone()),
            };
            kinds.entry(question).or_insert(asked).answer.clone()
        };
        Some(Page { items: None, is_first: true, bytes: 0, metadata: answer.await? })
    }
}

impl Asked {
    fn after(last: Option<Self>, client: Client, question: Question) -> Self {
        let sent = Arc::new(OnceLock::new());
        let begins = sent.clone();
        let answer = async move {
            if let Some(last) = last {
                last.answer.await;
            }
            begins.get_or_init(Instant::now);
            let label = question.by_label.then_some(names::LABEL_SITE);
            let (count, metadata) = Page::count(&client, question.path, label).await?;
            (count == 0).then_some(metadata)
        };
        Self { sent, answer: answer.boxed().shared() }
    }

    fn answers(&self, since: Option<Instant>) -> bool {
        self.sent.get().is_none_or(|sent| {
            let is_used = matches!(self.answer.peek(), Some(None)) && sent.elapsed() < USED;
            is_used || since.is_some_and(|since| *sent > since)
        })
    }
}

#[cfg(test)]
#[path = "lists_tests.rs"]
mod tests;
