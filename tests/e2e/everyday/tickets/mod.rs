//! The sections of `docs/tickets.md` that need no node.

mod history;
mod shared;

const PAGE: &str = "docs/tickets.md";
