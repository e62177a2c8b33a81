//! Joins the plans of Sites into one report of a fixed size. Pure.

use super::groups::Groups;
use super::sites::SitePlans;
use super::tally::Counts;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::displayed;
use crate::kinds::{
    ClaimResult, DryRunReport, ObjectGroup, ObjectOutcome, RestoreFailure, TenantConsent,
};
use crate::restore::consent::Writes;
use crate::restore::job;

/// A warning names everyone who gets access, and a refusal its fix, so those may be longer.
const MAX_MESSAGE_BYTES: usize = 400;
const MAX_CONSENTS: usize = 20;

/// What a plan says about one object.
pub struct Row {
    pub key: ObjectKey,
    pub outcome: ObjectOutcome,
    pub message: String,
    pub command: Option<String>,
    pub is_warning: bool,
    /// False if another row counts the object, or if it is no part of the archive.
    pub is_counted: bool,
}

impl Row {
    pub fn new(key: &ObjectKey, outcome: ObjectOutcome, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            key: key.clone(),
            outcome,
            message,
            command: None,
            is_warning: false,
            is_counted: true,
        }
    }

    pub fn warning(self) -> Self {
        Self { is_warning: true, ..self }
    }

    pub fn uncounted(self) -> Self {
        Self { is_counted: false, ..self }
    }
}

/// The plan of one Site, as a user sees it.
#[derive(Default)]
pub struct Listed {
    pub rows: Vec<Row>,
    pub volumes: Vec<ClaimResult>,
    pub notices: Vec<RestoreFailure>,
    pub writes: Writes,
    /// Whether the tenant serves, and a workload of it stops or restarts.
    pub is_interrupted: bool,
    /// Whether the tenant serves, and loses an object.
    pub is_reduced: bool,
    /// Whether it is a revert to what the objects have already.
    pub is_pointless: bool,
    pub consent: Option<TenantConsent>,
    /// For a rollback, how long the tenant has worked since the data that it gets.
    pub given_up_seconds: Option<i64>,
    pub extra_bytes: i64,
}

#[derive(Default)]
pub struct Report {
    pub counts: Counts,
    pub groups: Groups,
    pub volumes: Vec<ClaimResult>,
    pub notices: Vec<RestoreFailure>,
    pub writes: Writes,
    sites: SitePlans,
    interrupted_sites: i64,
    reduced_sites: i64,
    consent_count: i64,
    extra_bytes: i64,
    consent: Vec<TenantConsent>,
}

impl Report {
    pub fn add_site(&mut self, name: &str, mut listed: Listed) {
        for row in listed.rows {
            self.sites.add(&row.key, row.outcome);
            self.add(row);
        }
        self.sites.end_site(name, &listed.volumes, listed.given_up_seconds);
        self.extra_bytes += listed.extra_bytes;
        self.groups.report.sites += 1;

        self.volumes.append(&mut listed.volumes);
        self.notices.append(&mut listed.notices);
        self.writes.append(listed.writes);
        self.interrupted_sites += i64::from(listed.is_interrupted);
        self.reduced_sites += i64::from(listed.is_reduced);
        self.consent_count +=
            i64::from(listed.consent.is_some() || listed.given_up_seconds.is_some());
        self.consent.extend(listed.consent);
        self.consent.truncate(MAX_CONSENTS);
    }

    pub fn add(&mut self, Row { key, outcome, message, command, is_warning, is_counted }: Row) {
        if is_counted {
            self.counts.add(&key, outcome);
        }
        if outcome == ObjectOutcome::Unchanged {
            return;
        }

        let is_whole = is_warning || outcome == ObjectOutcome::Refuse;
        let limit = if is_whole { job::MAX_MESSAGE_BYTES } else { MAX_MESSAGE_BYTES };
        let group = ObjectGroup {
            outcome,
            kind: key.qualified_kind(),
            name: displayed(&key.name, crate::kinds::format::MAX_NAME_BYTES),
            message: displayed(&message, limit),
            command,
            warning: is_warning,
            namespaces: vec![],
        };
        self.groups.add(group, key.namespace);
    }

    pub fn summary(&mut self) -> DryRunReport {
        DryRunReport {
            counts: self.counts.listed(),
            digest: Some(self.writes.digest()),
            sites: Some(std::mem::take(&mut self.sites).finish()),
            interrupted_sites: self.interrupted_sites,
            reduced_sites: self.reduced_sites,
            consent_count: self.consent_count,
            extra_bytes: self.extra_bytes,
            consent: std::mem::take(&mut self.consent),
            ..DryRunReport::default()
        }
    }
}
