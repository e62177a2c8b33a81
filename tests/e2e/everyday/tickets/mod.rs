//! The sections of `docs/tickets.md` that need no node.

mod shared;

const PAGE: &str = "docs/tickets.md";
