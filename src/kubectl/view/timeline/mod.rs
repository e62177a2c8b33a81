//! Renders the timeline for a terminal and as a page.

pub mod page;
pub mod text;
mod wording;
