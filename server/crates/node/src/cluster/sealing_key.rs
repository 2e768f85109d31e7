//! `SealingKey`: encrypts the key of a cluster, so that its database and the backups of that do not reveal it.

use anyhow::{Result, anyhow};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// Purpose of the derived key. Another purpose must have another text.
const PURPOSE: &str = "Cleave 2026-12-24 sealing of the certificate authority in the database of a cluster";

/// A key that all home nodes of a cluster derive from the same secret.
pub(crate) struct SealingKey(LessSafeKey);

impl SealingKey {
    /// Derives the key. The secret must not be guessable, because this is fast.
    pub(crate) fn derive(secret: &str) -> Self {
        let key = blake3::derive_key(PURPOSE, secret.as_bytes());
        let key = UnboundKey::new(&CHACHA20_POLY1305, &key).expect("the key has the length of the algorithm");
        Self(LessSafeKey::new(key))
    }

    /// Encrypts a content. The result begins with a random nonce.
    pub(crate) fn seal(&self, content: &[u8]) -> Vec<u8> {
        // Few contents are ever sealed, so a random nonce does not occur twice.
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut sealed = content.to_vec();
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut sealed)
            .expect("the content is far below the limit of the algorithm");
        [&nonce[..], &sealed].concat()
    }

    /// Decrypts the result of [`SealingKey::seal`]. Fails with another secret, and after any change.
    pub(crate) fn open(&self, sealed: &[u8]) -> Result<Vec<u8>> {
        let foreign = || anyhow!("it was sealed with another secret, or is damaged");
        let (nonce, content) = sealed.split_at_checked(NONCE_LEN).ok_or_else(foreign)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| foreign())?;
        let mut content = content.to_vec();
        let opened = self.0.open_in_place(nonce, Aad::empty(), &mut content);
        opened.map(|content| content.to_vec()).map_err(|_| foreign())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_secret_opens_an_unchanged_content() {
        let key = SealingKey::derive("one");
        let sealed = key.seal(b"key");
        assert_ne!(sealed, key.seal(b"key"), "equal contents look different");
        assert_eq!(SealingKey::derive("one").open(&sealed).unwrap(), b"key");
        assert!(SealingKey::derive("two").open(&sealed).is_err());
        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            assert!(key.open(&changed).is_err(), "{index}");
        }
        assert!(key.open(&sealed[..5]).is_err());
    }
}
