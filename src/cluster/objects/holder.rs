//! The reasons for which Reprieve holds an object. Pure.

use crate::kinds::RecycleBin;

use serde::{Deserialize, Serialize};

const ROLLBACK: &str = "restore:";
const CLAIM: &str = "claim:";
/// It has no colon, because earlier releases use a holder that they do not know as a label value.
const BIN: &str = "bin";
/// Earlier releases read this as a deleted PVC, which keeps the volume in the same way.
const BINDING: &str = "claim:of-";

/// An entry of a hold record. An object gets its original values back when its last holder is removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Holder {
    /// The DeletionRequest with this UID.
    Request(String),
    /// The Restore with this UID, which replaces the volume's PVC.
    Rollback(String),
    /// The deleted PVC with this UID.
    Claim(String),
    /// The Restore or Backup with this UID, while it changes the binding of the volume.
    Binding(String),
    /// The recycle bin, which keeps the volume for this many seconds after its PVC. The window is part of the holder, so that it
    /// outlasts the Site and the policy.
    Bin(i64),
    /// A holder of a later release. It is never removed.
    Unknown(String),
}

impl Holder {
    pub fn request(uid: &str) -> Self {
        Self::Request(uid.to_owned())
    }

    pub fn request_uid(&self) -> Option<&str> {
        if let Self::Request(uid) = self { Some(uid) } else { None }
    }

    pub fn bin_seconds(&self) -> Option<i64> {
        if let Self::Bin(seconds) = self { Some(*seconds) } else { None }
    }

    /// Whether it keeps a volume only because the volume has no PVC.
    pub fn awaits_claim(&self) -> bool {
        match self {
            Self::Rollback(_) | Self::Claim(_) | Self::Binding(_) => true,
            Self::Request(_) | Self::Bin(_) | Self::Unknown(_) => false,
        }
    }
}

impl From<String> for Holder {
    fn from(text: String) -> Self {
        let after = |prefix| text.strip_prefix(prefix).map(str::to_owned);
        let known = (after(BINDING).map(Self::Binding))
            .or(after(CLAIM).map(Self::Claim))
            .or(after(ROLLBACK).map(Self::Rollback))
            .or((text == BIN).then_some(Self::Bin(RecycleBin::DEFAULT_SECONDS)))
            .or(after(BIN)
                .and_then(|it| it.strip_prefix('-')?.parse::<u32>().ok())
                .map(|it| Self::Bin(it.into())));
        known.unwrap_or(if text.contains(':') { Self::Unknown(text) } else { Self::Request(text) })
    }
}

impl From<Holder> for String {
    fn from(holder: Holder) -> Self {
        match holder {
            Holder::Request(text) | Holder::Unknown(text) => text,
            Holder::Bin(RecycleBin::DEFAULT_SECONDS) => BIN.to_owned(),
            Holder::Bin(seconds) => format!("{BIN}-{seconds}"),
            Holder::Rollback(uid) => format!("{ROLLBACK}{uid}"),
            Holder::Claim(uid) => format!("{CLAIM}{uid}"),
            Holder::Binding(uid) => format!("{BINDING}{uid}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_the_released_forms() {
        for (text, holder) in [
            ("u", Holder::request("u")),
            ("restore:u", Holder::Rollback("u".into())),
            ("claim:u", Holder::Claim("u".into())),
            ("claim:of-u", Holder::Binding("u".into())),
            ("later:u", Holder::Unknown("later:u".into())),
        ] {
            assert_eq!(Holder::from(text.to_owned()), holder);
            assert_eq!(String::from(holder), text);
        }
    }
}
