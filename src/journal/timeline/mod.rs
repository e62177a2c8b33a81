//! Groups the journal's events into entries, which are the actions of people and their tools. Pure.

pub mod entries;
pub mod event;
pub mod parts;
#[cfg(test)]
mod tests;
