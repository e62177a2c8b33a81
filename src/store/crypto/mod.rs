//! Signing and encryption of the files in the store.

pub mod encryption;
pub mod generate;
pub mod signing;
mod text_file;

#[cfg(test)]
mod encryption_tests;
#[cfg(test)]
mod signing_tests;
