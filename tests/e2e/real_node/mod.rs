//! Tests on a real node. The oracles are the rows in a tenant's database, the files in its volume and
//! the directories of the CSI driver.

mod bad_input;
mod bin;
mod check;
mod clusters;
mod controllers;
mod crashes;
mod data;
mod defaults;
mod driver;
mod first_pages;
mod game_day;
mod install;
mod isolation;
mod later;
mod mass_rollback;
mod recovery;
mod rollback;
mod rollback_obstacles;
mod seeded;
pub mod stage;
mod tenant;
mod tickets;
