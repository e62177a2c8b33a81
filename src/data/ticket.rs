//! Tickets, which allow their holder to use one repository through the gateway for a limited time. The
//! operator issues them, and the gateway checks them with the same key. Pure.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::store::Repository;

/// The minimum length of the key, in bytes.
pub const KEY_BYTES: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    Read,
    /// Read files and add new ones.
    Append,
    /// Read files in the store of the cluster from which a Site moves here.
    ReadSource,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    #[error("the ticket is not valid for this repository")]
    Invalid,
    #[error("the ticket has expired")]
    Expired,
}

pub struct TicketKey(hmac::Key);

impl TicketKey {
    /// Returns `None` if the key is too short to be safe.
    pub fn new(key: &[u8]) -> Option<Self> {
        (key.len() >= KEY_BYTES).then(|| Self(hmac::Key::new(hmac::HMAC_SHA256, key)))
    }

    /// Returns a ticket that is valid until the Unix time `expiry`.
    pub fn issue(&self, repository: &Repository, access: Access, expiry: i64) -> String {
        let access = match access {
            Access::Read => "read",
            Access::Append => "append",
            Access::ReadSource => "source",
        };
        let claims = format!("{access}.{expiry}");
        let signature = hmac::sign(&self.0, &statement(repository, &claims));
        format!("{claims}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// Checks a ticket at the Unix time `now`. Nothing in it is parsed before its signature is checked.
    pub fn check(
        &self,
        ticket: &str,
        repository: &Repository,
        now: i64,
    ) -> Result<Access, Rejected> {
        let signed = || {
            let (claims, signature) = ticket.rsplit_once('.')?;
            let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
            hmac::verify(&self.0, &statement(repository, claims), &signature).ok()?;
            let (access, expiry) = claims.split_once('.')?;
            let access = match access {
                "append" => Access::Append,
                "source" => Access::ReadSource,
                _ => Access::Read,
            };
            Some((access, expiry.parse::<i64>().ok()?))
        };
        let (access, expiry) = signed().ok_or(Rejected::Invalid)?;
        if now < expiry { Ok(access) } else { Err(Rejected::Expired) }
    }
}

fn statement(repository: &Repository, claims: &str) -> Vec<u8> {
    format!("reprieve.dev/ticket/v1\n{repository}\n{claims}").into_bytes()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn key(byte: u8) -> TicketKey {
        TicketKey::new(&[byte; KEY_BYTES]).unwrap()
    }

    #[test]
    fn a_ticket_is_valid_for_one_repository_one_key_and_a_limited_time() {
        let own = Repository::new("site-1", "g1");
        for access in [Access::Read, Access::Append, Access::ReadSource] {
            let ticket = key(1).issue(&own, access, 100);
            assert_eq!(key(1).check(&ticket, &own, 99), Ok(access));
            assert_eq!(key(1).check(&ticket, &own, 100), Err(Rejected::Expired));
            assert_eq!(key(2).check(&ticket, &own, 99), Err(Rejected::Invalid));
            for other in [("site-2", "g1"), ("site-1", "g2"), ("site-1/g1", "")] {
                let other = Repository::new(other.0, other.1);
                assert_eq!(key(1).check(&ticket, &other, 99), Err(Rejected::Invalid));
            }
        }
        let read = key(1).issue(&own, Access::Read, 100);
        for forged in [read.replace("read", "append"), read.replace(".100.", ".900.")] {
            assert_eq!(key(1).check(&forged, &own, 99), Err(Rejected::Invalid));
        }
        assert!(TicketKey::new(b"").is_none() && TicketKey::new(&[1; KEY_BYTES - 1]).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(39), cases: 4000, ..ProptestConfig::default() })]

        #[test]
        fn no_edit_of_a_ticket_is_accepted(
            at in 0..60_usize, removed in 0..4_usize, inserted in "[-_.=0-9A-Za-z\n]{0,3}|\\PC{0,3}",
        ) {
            let repository = Repository::new("site-1", "g1");
            let ticket = key(1).issue(&repository, Access::Read, 100);
            let (mut edited, at) = (ticket.clone(), at.min(ticket.len()));
            edited.replace_range(at..(at + removed).min(ticket.len()), &inserted);
            prop_assert_eq!(key(1).check(&edited, &repository, 0).is_ok(), edited == ticket);
        }

        #[test]
        fn no_other_text_is_a_ticket(text in "\\PC{0,80}|(read|append)\\.-?[0-9]{0,25}\\.[-_A-Za-z0-9]{0,43}") {
            let checked = key(1).check(&text, &Repository::new("site-1", "g1"), 0);
            prop_assert_eq!(checked, Err(Rejected::Invalid));
        }
    }
}
