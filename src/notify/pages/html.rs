//! Renders a tenant page as HTML that works without JavaScript. All names are escaped. Pure.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minijinja::Environment;
use minijinja::value::Serde;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::state::{Page, PageState};
use crate::kinds::Time;
use crate::notify::text::in_utc;
use crate::notify::text::sanitize::short_line;

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");
/// The empty element that the page server or the script fills with a warning if the page is stale.
pub const OLD: &str = "<p id=\"old\" role=\"status\"></p>";

static PAGES: LazyLock<Environment<'static>> = LazyLock::new(|| {
    let mut environment = Environment::new();
    // The `.html` suffix turns on automatic escaping.
    let added = environment.add_template("page.html", include_str!("page.html"));
    added.expect("page.html is a valid template");
    environment
});

pub fn html(page: &Page, written: Time) -> String {
    let hash = |text: &str| format!("sha256-{}", STANDARD.encode(Sha256::digest(text.as_bytes())));
    let Wording { heading, text, action, times } = wording(page);
    let apps = page
        .apps
        .iter()
        .map(|(name, until)| (format!("App {} is deleted after", short_line(name)), Some(*until)));
    let times: Vec<Value> = times
        .into_iter()
        .map(|(label, time)| (label.to_owned(), time))
        .chain(apps)
        .filter_map(|(label, time)| {
            Some(json!({ "label": label, "time": time?, "shown": in_utc(time?) }))
        })
        .collect();
    let provider = page.provider.clone().unwrap_or_default();
    let context = json!({
        "site": page.site, "id": short_line(&page.id), "tenant": short_line(&page.tenant), "state": page.state,
        "heading": heading, "text": text, "action": action, "place": page.place, "times": times,
        "provider": provider.name.as_deref().map(short_line), "support": provider.support_email,
        "written": { "time": written, "shown": in_utc(written) },
        "style": STYLE, "script": SCRIPT, "style_hash": hash(STYLE), "script_hash": hash(SCRIPT),
        "old": OLD,
    });
    let template = PAGES.get_template("page.html").expect("the template was added");
    template.render(Serde(context)).expect("the context has every variable of the template")
}

struct Wording {
    heading: &'static str,
    text: &'static str,
    /// The start of the call to action. The template continues with "contact" and the provider.
    action: &'static str,
    times: Vec<(&'static str, Option<Time>)>,
}

fn wording(page: &Page) -> Wording {
    const QUESTIONS: &str = "If you have questions,";
    const UNEXPECTED: &str = "If you did not expect this,";
    let (heading, text, action, times) = match page.state {
        PageState::InService if !page.apps.is_empty() => (
            "Apps scheduled for deletion",
            "This site stays active, but the apps below are scheduled for deletion.",
            "To ask for the deletion to be cancelled before then,",
            vec![],
        ),
        PageState::InService => (
            "Active",
            "This site is not scheduled for deletion, and no restore is in progress.",
            QUESTIONS,
            vec![],
        ),
        PageState::Scheduled => (
            "Scheduled for deletion",
            match page.suspended {
                true => "This site has been suspended and will be deleted after the time below.",
                false => "This site will be deleted after the time below.",
            },
            "To ask for the deletion to be cancelled before then,",
            vec![("Deletion after", page.until)],
        ),
        PageState::Deleting => ("Being deleted", "This site is being deleted.", UNEXPECTED, vec![]),
        // The backup may have been erased early, so the page does not offer a restore.
        PageState::Deleted => ("Deleted", "This site has been deleted.", UNEXPECTED, vec![]),
        PageState::Restoring => (
            "Being restored",
            match page.expected {
                Some(_) => "This site is being restored from a backup.",
                None => "This site is being restored from a backup. There is no time estimate yet.",
            },
            QUESTIONS,
            vec![
                ("Estimated completion", page.expected),
                ("Most likely no later than", page.latest.filter(|_| page.latest != page.expected)),
            ],
        ),
        PageState::Interrupted => (
            "Restore incomplete",
            "This site has not been fully restored. This page is updated when the restore resumes.",
            "For details,",
            vec![],
        ),
        PageState::Missing => (
            "Unavailable",
            "This site is currently unavailable. This page is updated when a restore begins.",
            "For details,",
            vec![],
        ),
    };
    Wording { heading, text, action, times }
}
