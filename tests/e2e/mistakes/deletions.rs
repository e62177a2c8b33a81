//! Deletion requests that are cancelled or run to the purge, with a mistake during the hold.

use serde_json::Value;

use super::model::{Purge, State, StoredBackup};
use super::world::{World, has_archive, next_second};
use crate::support::checks::{self, elements, text};
use crate::support::user::{condition, expect};

/// Retention windows in seconds. The short one leaves time for one mistake on a busy machine.
const SHORT_WINDOW: i64 = 15;
const LONG_WINDOW: i64 = 3600;

#[derive(Clone, Copy, Debug)]
pub enum DuringHold {
    Nothing,
    Prune,
    /// Removes or truncates the archive that the purge depends on.
    DamageArchive,
    /// Restarts the operator without a key that this archive needs.
    ReplaceKey,
}

impl World {
    pub async fn hold_and_cancel(&mut self, site: usize, mistake: DuringHold) {
        let request = self.new_name(site);
        self.hold(site, &request, LONG_WINDOW, mistake).await;
        self.cancel(site, &request);
    }

    pub async fn hold_and_purge(&mut self, site: usize, mistake: DuringHold) {
        // Start with all keys. Otherwise an unreadable ledger could block the purge before the mistake does.
        if self.keyring.has_dropped_keys() {
            self.repair().await;
        }
        let request = self.new_name(site);
        let at_hold = self.hold(site, &request, SHORT_WINDOW, mistake).await;
        let at_hold = at_hold.expect("nothing blocks a hold while the operator has all keys");
        let live =
            self.cluster.alice.wait_until(&format!("dreq {request}"), "completion", |live| {
                live["status"]["completionTime"].is_string() || self.is_blocked(live)
            });
        if !live["status"]["completionTime"].is_string() {
            eprintln!("         the purge is blocked: {}", condition(&live, "BackedUp"));
            return self.cancel(site, &request);
        }
        expect("state", "Completed", &live["status"]["state"], &live);
        let (store, keys) = (self.store(), self.keyring.current());
        let location = text(&live["status"]["plan"]["entities"][0]["backup"]["location"]);
        let archived = StoredBackup::read(&store, location, &keys).objects;
        self.scan_catalogue(site);
        let tenant = &mut self.tenants[site];
        let at_purge = std::mem::take(&mut tenant.objects);
        assert_eq!(archived, at_purge, "the archive with which {} was purged", tenant.name);
        if matches!(mistake, DuringHold::DamageArchive) {
            tenant.mark_noticed(|file| file == store.join(&at_hold.location));
        }
        tenant.state = State::Purged(Purge { request, at_hold, at_purge });
        checks::now(self.cluster.sandbox.dir());
    }

    /// Holds the Site and makes the mistake. Returns the backup from the start of the hold, or
    /// `None` if a gate keeps the retention window from starting.
    async fn hold(
        &mut self,
        site: usize,
        request: &str,
        seconds: i64,
        mistake: DuringHold,
    ) -> Option<StoredBackup> {
        if self.tenants[site].objects.is_empty() {
            self.edit(site);
        }
        next_second();
        self.cluster.request_deletion(request, "Site", &[self.tenants[site].id.as_str()], seconds);
        self.cluster.approve(request);
        let live = self.cluster.alice.wait_until(
            &format!("dreq {request}"),
            "a retention window",
            |live| !live["status"]["retention"].is_null() || self.is_blocked(live),
        );
        if live["status"]["retention"].is_null() {
            return None;
        }
        self.scan_catalogue(site);
        let at_hold = self.tenants[site].newest_backup().clone();
        assert_eq!(at_hold.objects, self.tenants[site].objects, "the backup of the hold");
        next_second();
        match mistake {
            DuringHold::Nothing => {}
            DuringHold::Prune => self.prune(site),
            DuringHold::DamageArchive => {
                let file = self.store().join(&at_hold.location);
                self.damage_archive(site, &file);
            }
            DuringHold::ReplaceKey => self.change_key(false).await,
        }
        Some(at_hold)
    }

    /// Whether the request correctly waits because the current keys cannot read the ledger of earlier purges.
    fn is_blocked(&self, request: &Value) -> bool {
        self.keyring.has_dropped_keys()
            && condition(request, "BackedUp").starts_with("False StoreUnavailable")
    }

    fn cancel(&mut self, site: usize, request: &str) {
        self.cluster.cancel(request);
        self.wait_until_active(site);
        self.wait_for_backups(site);
        if self.random.bool() {
            self.back_up(site);
        }
    }

    /// A backup that a request or a repair has started must not appear in the middle of a later step.
    pub fn wait_for_backups(&mut self, site: usize) {
        self.cluster.admin.wait_until("bkp", "no Backup in progress", |all| {
            let has_ended = |backup: &Value| {
                has_archive(backup) || backup["status"]["completionTime"].is_string()
            };
            all.is_object() && elements(&all["items"]).iter().all(has_ended)
        });
        self.scan_catalogue(site);
    }
}
