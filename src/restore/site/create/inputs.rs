//! Holds the read-only inputs that all steps of creating a site's objects share.

use std::collections::HashMap;

use crate::cluster::objects::key::ObjectKey;
use crate::restore::action::Action;
use crate::restore::archive::Plan;
use crate::restore::job::Job;
use crate::restore::objects::ObjectWriter;
use crate::restore::site::attempt::Seen;
use crate::restore::site::context::RestoreContext;

#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    pub context: &'a RestoreContext,
    pub writer: &'a ObjectWriter<'a>,
    pub job: &'a Job,
    pub plan: &'a Plan,
    /// The planned action of each object that did not exist.
    pub missing: &'a HashMap<&'a ObjectKey, &'a Action>,
    /// The objects that existed before. `None` if the Site was just created and nothing was listed.
    pub seen: Option<&'a HashMap<ObjectKey, Seen>>,
}
