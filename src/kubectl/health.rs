//! Sums up the verdicts in the Sites' statuses, because no role of Reprieve may read a tenant's workloads.

use crate::kinds::check::is_scratch;
use crate::kinds::{FleetHealth, Site};

/// The error says why there is no answer.
pub type Checked = Result<FleetHealth, String>;

/// Without an operator, the verdicts may be outdated.
pub fn of_fleet(sites: &[Site], is_operator_down: bool) -> Checked {
    if is_operator_down && !sites.is_empty() {
        return Err("no operator is running".to_owned());
    }
    let all = Vec::from_iter(sites.iter().filter(|it| !is_scratch(it)).map(Site::health));
    Ok(FleetHealth::of(&all))
}
