//! Renders the timeline for a terminal and as a page.

mod axis;
pub mod page;
pub mod text;
mod wording;
