//! Signing and encryption of the files in the store.

#![expect(deprecated, reason = "age prefers post-quantum keys, but our users have X25519 keys")]

pub mod encryption;
pub mod generate;
pub mod signing;
mod text_file;

#[cfg(test)]
mod encryption_tests;
#[cfg(test)]
mod signing_tests;
