//! New tenants that get the name, and often the ID, of a purged one.

use super::deletions::DuringHold;
use super::model::State;
use super::world::{World, next_second};
use crate::plugin::PluginUser;
use crate::support::checks::{elements, text};
use crate::support::user::SITE;

impl World {
    /// Purges a tenant and starts another one in its place. No command may mix the two.
    pub async fn reuse_name(&mut self, site: usize, reuses_id: bool) {
        self.repair().await;
        let since = chrono::Utc::now().format("%FT%TZ").to_string();
        self.edit(site);
        self.prune(site);
        self.hold_and_purge(site, DuringHold::Nothing).await;

        let number = self.new_number();
        let tenant = &mut self.tenants[site];
        let State::Purged(purge) = tenant.state.clone() else { panic!("the purge was blocked") };
        let old_id = tenant.id.clone();
        if !reuses_id {
            tenant.id = format!("site-{}", 100 + number);
        }
        tenant.marker = format!("{:04x}", 100 + number);
        tenant.state = State::Intact;
        tenant.foreign.extend(tenant.backups.drain(..).map(|backup| backup.location));

        let id = tenant.id.clone();
        let manifest = crate::support::user::sample(SITE, &tenant.name, 0).replace("site-0", &id);
        self.cluster.admin.set_up(&manifest);
        let annotate = format!("annotate site {} reprieve.dev/start-empty", tenant.name);
        self.cluster.admin.kubectl(&format!("{annotate}=true")).expect_ok();
        self.wait_until_active(site);
        self.cluster.admin.kubectl(&format!("{annotate}-")).expect_ok();

        let at = purge.at_hold.time.format("%FT%TZ");
        let refused = [
            format!("restore site {old_id} --yes"),
            format!("restore site {old_id} --at={at} --yes"),
            format!("restore site {old_id} --object=secret --yes"),
            format!("restore request {} --yes", purge.request),
        ];
        for command in &refused {
            self.run_twice(command, 3);
        }
        self.run_twice(&format!("undo --site={id} --since={since} --changes --yes"), 0);

        self.edit(site);
        self.back_up(site);
        self.run_twice(&refused[1], 3);
    }

    /// Overwrites and deletes objects, and undoes that.
    pub async fn undo_accident(&mut self, site: usize) {
        self.repair().await;
        self.edit(site);
        next_second();
        next_second();

        let since = chrono::Utc::now().format("%FT%TZ");
        let before = self.tenants[site].objects.clone();
        self.edit(site);
        self.prune(site);

        // What the accident has added stays, unless it was deleted again.
        let tenant = &mut self.tenants[site];
        tenant.objects.extend(before);
        let command = format!("undo --site={} --since={since} --changes --yes", tenant.id);
        self.run_twice(&command, 0);
        self.wait_for_backups(site);
    }

    fn run_twice(&self, command: &str, code: i32) {
        let restorer = PluginUser(self.cluster.sandbox.user("oncall", &[]).expect("a kubeconfig"));
        for _ in 0..2 {
            restorer.expect_line(command, code, &[]);
            self.expect_cluster_matches_model();
        }
    }

    /// Asks the cluster and not the model, so that a wrong expectation cannot hide a leak.
    #[track_caller]
    pub fn expect_only_own_markers(&self) {
        let secrets = self.cluster.admin.get("secrets -A");
        for secret in
            elements(&secrets["items"]).iter().filter(|it| it["data"]["value"].is_string())
        {
            let owner = self.tenants.iter().find(|it| secret["metadata"]["namespace"] == it.name);
            let is_own =
                owner.is_some_and(|it| text(&secret["data"]["value"]).starts_with(&it.marker));
            assert!(is_own, "a Secret of another tenant: {secret}");
        }
    }
}
