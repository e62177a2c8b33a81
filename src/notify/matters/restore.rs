//! What tenants are told of the restore of their site. Pure.

use serde_json::json;

use super::{History, Matter, News, Subject};
use crate::api::{
    Audience, Delivery, LastRestore, MessageEvent, RESTORE_STOPPED, SiteRestore, Time,
};
use crate::notify::facts::{Facts, SiteRow};
use crate::store::{ToldMessage, ToldSite};

/// By how much an estimate must move to be news, in seconds, and as a part of what was left.
const MOVED: i64 = 300;
const MOVED_PART: i64 = 10;

/// For how long a message is tried at most, in seconds: older ones are nobody's news.
const TOLD: i64 = 30 * 86_400;

#[derive(Clone, Debug)]
pub enum Restore {
    UnderWay(Box<SiteRestore>),
    Back(Box<LastRestore>),
}

pub fn matters(facts: &Facts, now: Time) -> Vec<Matter> {
    let since = now.plus_seconds(-TOLD);
    let of = |(name, row): (&String, &SiteRow)| {
        let (uid, restore) = match (&row.restore, &row.last_restore) {
            (Some(restore), _) => {
                let uid = facts.restores.get(&restore.restore_ref.name)?.clone();
                (uid, Restore::UnderWay(restore.clone()))
            }
            (None, Some(last)) if last.verified_time > since && !row.lacks_data => {
                (last.restore_uid.clone(), Restore::Back(last.clone()))
            }
            _ => return None,
        };
        Some(Matter {
            key: format!("{uid}/{}", row.id),
            audience: Audience::Tenants,
            site: Some(ToldSite {
                name: name.clone(),
                id: row.id.clone(),
                tenant: row.tenant.clone(),
            }),
            contacts: row.contacts.clone(),
            subject: Subject::Restore(restore),
        })
    };
    facts.sites.iter().filter_map(of).collect()
}

impl Restore {
    pub fn news(&self, told: History<'_>, delivery: &Delivery, now: Time) -> Option<News> {
        let restore = match self {
            Self::UnderWay(restore) => restore,
            Self::Back(last) => {
                let facts = json!({ "objects": last.objects, "missing": last.left_out });
                let news = News::new(MessageEvent::SiteRestored, facts);
                // Who was told that it began waits for this, whenever it was.
                let happened = Some(last.verified_time).filter(|_| told.last().is_none());
                let known = told.has(MessageEvent::SiteRestored, "");
                return (!known).then_some(News { happened, ..news });
            }
        };
        let (last, every) = (told.last(), delivery.update_every_seconds);
        let estimate = restore.estimated_completion_time;
        let event = match last {
            None => MessageEvent::RestoreBegan,
            Some(last) if has_moved(last, estimate, now) => MessageEvent::EstimateChanged,
            Some(last) if now >= last.time.plus_seconds(every) => MessageEvent::RestoreUpdate,
            Some(_) => return None,
        };
        let facts = json!({
            "place": restore.place, "places": restore.places,
            "stopped": restore.stage == RESTORE_STOPPED,
            "estimate": estimate, "latest": restore.no_later_than_time,
            "why": restore.estimate_basis.as_ref().map(|basis| basis.message.clone()),
            "before": last.and_then(|last| last.estimate),
            "next": now.plus_seconds(every),
        });
        let detail = told.count().to_string();
        Some(News { detail, estimate, ..News::new(event, facts) })
    }
}

/// Whether this estimate is news to who was told that one: by more than a tenth of what was left and five
/// minutes another one; or the first there is, of something that takes longer than that.
fn has_moved(last: &ToldMessage, estimate: Option<Time>, now: Time) -> bool {
    match (last.estimate, estimate) {
        (Some(old), Some(new)) => {
            let moved = new.seconds_since(old).abs();
            moved > MOVED && moved * MOVED_PART > old.seconds_since(last.time)
        }
        (None, Some(new)) => new.seconds_since(now) > MOVED,
        (_, None) => false,
    }
}
