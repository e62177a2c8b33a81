//! Renders the verdicts on tenants, and what to run for those in trouble.

use std::collections::{BTreeMap, HashSet};

use super::finding::{Finding, MAX_LISTED, good, warning};
use super::reader::Reader;
use super::screen::{self, Alike, Task};
use crate::cli::text::printable;
use crate::kinds::format::{counted, listed};
use crate::kinds::{Accident, FleetHealth, HealthState, TenantHealth, Time, Timeline};

const MAX_ROWS: usize = 10;
const MAX_TASKS: usize = 8;
const ALIKE_WIDTH: usize = 40;

pub fn word(state: HealthState) -> &'static str {
    match state {
        HealthState::Down => "down",
        HealthState::AtRisk => "at risk",
        HealthState::Held => "held",
        HealthState::Unknown => "unknown",
        HealthState::Asleep => "asleep",
        HealthState::Serving => "serving",
    }
}

/// For example, `6 tenants: 1 down, 3 at risk, 2 serving`.
pub fn summary(health: &FleetHealth) -> String {
    let counts = health.counts.iter().map(|it| format!("{} {}", it.count, word(it.state)));
    format!("{}: {}", counted(health.count(|_| true), "tenant"), Vec::from_iter(counts).join(", "))
}

pub fn task_of(tenant: &TenantHealth) -> Option<Task> {
    let step = tenant.next_step.as_ref()?;
    Some(Task {
        sites: vec![tenant.site.clone()],
        count: 1,
        text: format!("{}, run", step.purpose),
        commands: vec![step.command.clone()],
    })
}

/// Returns one task for each accident, and then those of the tenants that no accident covers.
pub fn tasks(health: &FleetHealth, accidents: &[Accident]) -> Vec<Task> {
    let of_accidents = accidents.iter().map(|it| {
        let text = match it.entries.len() {
            1 => "if this entry is the cause, undo it",
            _ => "if these entries are the cause, undo them together",
        };
        let alike = screen::names(&it.alike_sites, it.alike_count as usize, ALIKE_WIDTH);
        Task {
            sites: it.sites.clone(),
            count: it.site_count as usize,
            text: match it.alike_count {
                0 => text.to_owned(),
                _ => format!("{text}. Left out, because they serve after an alike change: {alike}"),
            },
            commands: vec![it.command.clone()],
        }
    });

    let covered: HashSet<_> = accidents.iter().flat_map(|it| &it.entries).collect();
    let is_left = |it: &&TenantHealth| {
        it.entries.is_empty() || it.entries.iter().any(|id| !covered.contains(id))
    };
    of_accidents.chain(health.in_trouble().filter(is_left).filter_map(task_of)).collect()
}

/// Returns the tenants in trouble by their state and cause, the most urgent first.
pub fn groups(health: &FleetHealth, clock: impl Fn(Time) -> String) -> Vec<Alike> {
    let mut all: BTreeMap<_, Vec<&TenantHealth>> = BTreeMap::new();
    for it in health.in_trouble() {
        all.entry((it.state, &it.cause)).or_default().push(it);
    }

    // Those beyond the list probably share the cause of the last one.
    let last = health.in_trouble().last().map(|it| (it.state, &it.cause));
    let unlisted = |state| {
        let listed = health.tenants.iter().filter(|it| it.state == state).count();
        (health.count(|it| it == state) as usize).saturating_sub(listed)
    };
    let group = |(key @ (state, cause), tenants): ((_, &String), Vec<&TenantHealth>)| {
        let since = tenants.iter().filter_map(|it| it.since).min();
        Alike {
            count: tenants.len() + if last == Some(key) { unlisted(state) } else { 0 },
            needs_attention: true,
            cells: vec![
                word(state).to_owned(),
                since.map(&clock).unwrap_or_default(),
                cause.clone(),
            ],
            sites: tenants.iter().map(|it| it.site.clone()).collect(),
        }
    };
    all.into_iter().map(group).collect()
}

/// `more` says where the tasks are that do not fit.
pub fn render(health: &FleetHealth, accidents: &[Accident], more: &str, reader: &Reader) -> String {
    if health.counts.is_empty() {
        return String::new();
    }
    let mut text = summary(health) + ".\n";
    let rows = screen::rows(&groups(health, |it| reader.short_time(it)), MAX_ROWS);
    if !rows.is_empty() {
        text += &screen::wrapping_table(reader, &["SITE", "STATE", "SINCE", "CAUSE"], rows);
    }

    let mut tasks = tasks(health, accidents);
    if tasks.len() > MAX_TASKS {
        let rest = tasks.split_off(MAX_TASKS / 2).len();
        tasks.push(Task { text: format!("For {rest} more, {more}."), ..Task::default() });
    }
    text + &screen::numbered(&tasks)
}

/// For `status` and `watch`, which have only the commands for single tenants.
pub fn of_fleet(health: Result<&FleetHealth, &String>, reader: &Reader) -> String {
    let health = match health {
        Ok(health) => health,
        Err(why) => return format!("The tenants were not checked: {}.\n", printable(why)),
    };
    let mut text = render(health, &[], &format!("run `{}`", Timeline::COMMAND), reader);
    if health.in_trouble().any(|it| !it.entries.is_empty()) {
        text += &format!("For one command that covers all victims: {}\n", Timeline::COMMAND);
    }
    text
}

/// For `explain`.
pub fn of_site(tenant: &TenantHealth, reader: &Reader) -> String {
    let cause = Some(&tenant.cause).filter(|it| !it.is_empty()).map(|it| format!(": {it}"));
    let verdict = match tenant.state {
        HealthState::Unknown => "It is unknown whether the tenant serves".to_owned(),
        state => format!("The tenant is {}", word(state)),
    };
    let since = tenant.since.map(|it| format!(" That began {}.", reader.ago(it)));
    let since = since.unwrap_or_default();
    screen::wrapped("", &format!("{verdict}{}.{since}", cause.unwrap_or_default()))
        + &screen::numbered(&Vec::from_iter(task_of(tenant)))
}

/// For `doctor`. Its exit code is about the installation, so a tenant's trouble is only a warning.
pub fn finding(health: Result<&FleetHealth, &String>) -> Finding {
    let health = match health {
        Ok(health) => health,
        Err(why) => {
            return warning(
                format!("unknown whether the tenants serve: {why}"),
                "Try again in a minute",
            );
        }
    };
    let describe = |it: &TenantHealth| format!("{} is {} ({})", it.site, word(it.state), it.cause);
    let hurt = health.in_trouble().filter(|it| it.state != HealthState::Held);
    match &Vec::from_iter(hurt.map(describe))[..] {
        [] => good("no tenant is down or at risk"),
        all => warning(printable(&listed(all, MAX_LISTED)), "Run `kubectl reprieve status`"),
    }
}
