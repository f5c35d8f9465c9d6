//! Encrypts the parts of a backup that the store must not see.
//!
//! A writer draws one key when it starts, and age encrypts that key for the recipients. Each block
//! carries the result, so it needs no other file. An age file for each block would cost a key
//! agreement for each, and a backup of `--follow` has very many small ones.
//!
//! ```text
//! | AES-256-GCM ciphertext | tag: 16 | nonce: 12 | the key as an age file | its length: u32 LE |
//! ```
//!
//! A [`Cipher`] seals if it has recipients, and opens if it has identities. A writer needs no
//! private key, and then cannot read its own blocks. The public keys are enough to make a valid
//! block, so the tag detects changes, but does not identify the writer.
//!
//! In format 3 the readable part of a file is the associated data of its block, so that a block
//! cannot be moved to another file. Format 2 has none: version 0.4 reads and writes it that way.
//!
//! Invariants:
//! * A key seals at most `BLOCKS_MAX` blocks. Nonces are random, and a repeated one would reveal
//!   plaintext and allow forgeries.
//! * A block is input: whatever its bytes are, opening it gives its content or an error.
//!
//! The bytes of a key are wiped once the cipher is set up. Copies that the compiler or age have
//! made are out of reach.

use std::collections::HashMap;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::error::{Error, Result};
use crate::store::keys::{self, AgeIdentity, AgeRecipient, needs_key};

/// Each recipient adds about 100 bytes to a block, and a post-quantum one 1,600.
const RECIPIENTS_MAX: usize = 16;
/// How many keys of writers a reader remembers. Files are read in about the order of their writing.
const REMEMBERED_MAX: usize = 256;
const KEY_LEN: usize = 32;
/// The bytes of the length at the end of a block.
const LENGTH_LEN: usize = size_of::<u32>();
/// Random nonces are safe for this many blocks of one key. Then the writer draws another key.
const BLOCKS_MAX: u64 = 1 << 32;

/// The keys with which the files of one store are written and read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cipher {
    sealer: Option<Arc<Sealer>>,
    opener: Option<Arc<Opener>>,
    /// Whether the caller needs only the readable parts of the files.
    pub(super) skips: bool,
    /// What `backup.json` says of the backup.
    pub(crate) protection: Protection,
}

/// How the files of a backup are protected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protection {
    /// They are plain, or it is not known.
    #[default]
    None,
    Encrypted,
    /// New blocks have the readable part of their file as associated data.
    Bound,
}

#[derive(Debug)]
struct Sealer {
    /// In the order of their labels, and each once.
    recipients: Vec<AgeRecipient>,
    labels: Vec<String>,
    current: Mutex<CurrentKey>,
}

#[derive(Debug)]
struct CurrentKey {
    key: Arc<WriterKey>,
    /// How many blocks it was handed out for.
    blocks: u64,
}

#[derive(Debug)]
struct WriterKey {
    key: LessSafeKey,
    /// `key` as an age file.
    wrapped: Vec<u8>,
}

#[derive(Debug)]
struct Opener {
    identities: Vec<AgeIdentity>,
    /// Keys by their age files, which saves a key agreement for each block.
    remembered: Mutex<HashMap<Vec<u8>, Arc<LessSafeKey>>>,
}

impl Cipher {
    pub(super) fn encrypt_for(&mut self, mut recipients: Vec<AgeRecipient>) -> Result<()> {
        // `check_writer` compares the lists, so the order on the command line must not matter.
        recipients.sort_by(|one, other| one.label.cmp(&other.label));
        recipients.dedup_by(|one, other| one.label == other.label);
        if !(1..=RECIPIENTS_MAX).contains(&recipients.len()) {
            return Err(Error::refused(
                format!(
                    "there are {} recipients, and a backup can have 1 to {RECIPIENTS_MAX}",
                    recipients.len()
                ),
                "name one key for each place in which a private key is kept",
            ));
        }
        self.sealer = Some(Arc::new(Sealer {
            current: Mutex::new(CurrentKey {
                key: WriterKey::draw(&recipients)?,
                blocks: 0,
            }),
            labels: recipients.iter().map(|key| key.label.clone()).collect(),
            recipients,
        }));
        Ok(())
    }

    pub(super) fn decrypt_with(&mut self, identities: Vec<AgeIdentity>) {
        let remembered = Mutex::default();
        self.opener = (!identities.is_empty()).then(|| {
            Arc::new(Opener {
                identities,
                remembered,
            })
        });
    }

    /// Whether new files are encrypted.
    pub(crate) const fn encrypts(&self) -> bool {
        self.sealer.is_some()
    }

    /// Refuses the plain file `name` if the backup is encrypted.
    pub(crate) fn check_plain(&self, name: &str) -> Result<()> {
        if self.encrypts() || self.protection != Protection::None {
            return Err(Error::damaged(name, "is not encrypted, unlike its backup"));
        }
        Ok(())
    }

    /// Whether encrypted parts are left out when a file is read.
    pub(crate) const fn skips(&self) -> bool {
        self.skips
    }

    /// The recipients of new files, as `backup.json` names them.
    pub(crate) fn recipients(&self) -> &[String] {
        self.sealer.as_ref().map_or(&[], |sealer| &sealer.labels)
    }

    /// Refuses to add files to a backup that has other recipients. A point needs earlier files, so
    /// a recipient of only some files could restore nothing.
    pub(crate) fn check_writer(&self, location: &str, stored: &[String]) -> Result<()> {
        let (message, help) = match (stored, self.recipients()) {
            (stored, given) if stored == given => return Ok(()),
            ([], _) => (
                "is not encrypted".to_owned(),
                "choose an empty destination for an encrypted backup",
            ),
            (_, []) => (
                format!("is encrypted for {}", listed(stored)),
                "name the same public keys with --recipient",
            ),
            (_, given) => (
                format!(
                    "is encrypted for {}, not for {}",
                    listed(stored),
                    listed(given)
                ),
                "name the same public keys with --recipient, or choose an empty destination for the new ones",
            ),
        };
        let message = format!("the backup in {location} {message}");
        Err(Error::refused(message, help))
    }

    /// Refuses to read the records of a backup for which there is no private key.
    pub(crate) fn check_reader(&self, location: &str, stored: &[String]) -> Result<()> {
        let identities = self.opener.iter().flat_map(|opener| &opener.identities);
        let given: Vec<String> = identities.map(|key| key.label.clone()).collect();
        if stored.is_empty() && !given.is_empty() {
            tracing::warn!(
                "the backup in {location} is not encrypted, so --identity has no effect on it"
            );
        }
        if self.skips || stored.is_empty() || given.iter().any(|label| stored.contains(label)) {
            return Ok(());
        }
        let mut message = format!(
            "the backup in {location} is encrypted for {}",
            listed(stored)
        );
        if !given.is_empty() {
            message += &format!(", and --identity is the key of {}", listed(&given));
        }
        Err(needs_key(message))
    }

    /// The ciphertext and its tag, then the nonce, the encrypted key, and the length of that. The
    /// block can be opened only with the same `associated` data.
    pub(crate) fn seal(&self, mut block: Vec<u8>, associated: &[u8]) -> Result<Vec<u8>> {
        let failed = |cause: &str| Error::store("encrypt a file of the backup", cause);
        let sealer = (self.sealer.as_ref()).ok_or_else(|| failed("there is no recipient"))?;
        let sealer = sealer.next_key()?;
        let length =
            u32::try_from(sealer.wrapped.len()).map_err(|_| failed("its key is too long"))?;
        block.reserve_exact(AES_256_GCM.tag_len() + NONCE_LEN + sealer.wrapped.len() + LENGTH_LEN);
        let nonce: [u8; NONCE_LEN] = random()?;
        (sealer.key)
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(associated),
                &mut block,
            )
            .map_err(|_| failed("the cipher has failed"))?;
        // The rest follows the ciphertext, so that the block is encrypted and decrypted in place.
        block.extend_from_slice(&nonce);
        block.extend_from_slice(&sealer.wrapped);
        block.extend_from_slice(&length.to_le_bytes());
        Ok(block)
    }

    /// Decrypts a block of the file `name`.
    pub(crate) fn open(&self, name: &str, block: Bytes, associated: &[u8]) -> Result<Bytes> {
        let opener =
            (self.opener.as_ref()).ok_or_else(|| needs_key(format!("{name} is encrypted")))?;
        let (length, nonce, wrapped) = parts(&block).ok_or_else(|| undecryptable(name))?;
        let key = opener.key(name, wrapped)?;
        let mut block = Vec::from(block);
        block.truncate(length);
        let plain = key.open_in_place(nonce, Aad::from(associated), &mut block);
        let length = plain.map_err(|_| undecryptable(name))?.len();
        block.truncate(length);
        Ok(block.into())
    }
}

impl WriterKey {
    fn draw(recipients: &[AgeRecipient]) -> Result<Arc<Self>> {
        let secret = Zeroizing::new(random::<KEY_LEN>()?);
        Ok(Arc::new(Self {
            key: key_of(&secret)?,
            wrapped: keys::encrypt(secret.as_slice(), recipients)?,
        }))
    }
}

impl Sealer {
    /// The key for one more block.
    fn next_key(&self) -> Result<Arc<WriterKey>> {
        let mut current = self.current.lock();
        if current.blocks >= BLOCKS_MAX {
            current.key = WriterKey::draw(&self.recipients)?;
            current.blocks = 0;
        }
        // Counted under the lock and before the use, because blocks are sealed in parallel.
        current.blocks += 1;
        Ok(Arc::clone(&current.key))
    }
}

impl Opener {
    fn key(&self, name: &str, wrapped: &[u8]) -> Result<Arc<LessSafeKey>> {
        if let Some(key) = self.remembered.lock().get(wrapped) {
            return Ok(Arc::clone(key));
        }
        // The lock is not held meanwhile. Two threads may decrypt the same key, with the same
        // result.
        let secret = keys::decrypt(name, wrapped, &self.identities)?;
        let secret = secret.ok_or_else(|| undecryptable(name))?;
        let key = Arc::new(key_of(&secret)?);
        let mut remembered = self.remembered.lock();
        // The store decides how many keys there are. One that is needed again is decrypted again.
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(wrapped.to_vec(), Arc::clone(&key));
        Ok(key)
    }
}

/// The length of the ciphertext with its tag, the nonce, and the encrypted key.
fn parts(block: &[u8]) -> Option<(usize, Nonce, &[u8])> {
    let (rest, length) = block.split_last_chunk::<LENGTH_LEN>()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (rest, wrapped) = rest.split_at_checked(rest.len().checked_sub(length)?)?;
    let (ciphertext, nonce) = rest.split_last_chunk::<NONCE_LEN>()?;
    Some((
        ciphertext.len(),
        Nonce::assume_unique_for_key(*nonce),
        wrapped,
    ))
}

fn key_of(secret: &[u8; KEY_LEN]) -> Result<LessSafeKey> {
    let key = UnboundKey::new(&AES_256_GCM, secret).map(LessSafeKey::new);
    key.map_err(|error| Error::store("set up the cipher", error))
}

pub(super) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|error| Error::store("draw random bytes", error))?;
    Ok(bytes)
}

/// The labels may come from the store, so they are escaped.
fn listed(labels: &[String]) -> String {
    labels.join(", ").escape_debug().to_string()
}

fn undecryptable(name: &str) -> Error {
    Error::damaged(name, "is damaged: it cannot be decrypted")
}

#[cfg(feature = "age")]
#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;
    use age::{pq, x25519};

    use super::*;

    /// A new pair of keys.
    #[expect(deprecated, reason = "X25519 keys are supported")]
    fn generate(post_quantum: bool) -> (AgeRecipient, AgeIdentity) {
        let (public, private) = if post_quantum {
            let key = pq::Identity::generate();
            (key.to_public().to_string(), key.to_string())
        } else {
            let key = x25519::Identity::generate();
            (key.to_public().to_string(), key.to_string())
        };
        let identity = private.expose_secret().parse().unwrap();
        (public.parse().unwrap(), identity)
    }

    fn writer(recipients: &[&AgeRecipient]) -> Result<Cipher> {
        let mut cipher = Cipher::default();
        cipher.encrypt_for(recipients.iter().copied().cloned().collect())?;
        Ok(cipher)
    }

    fn reader(identity: &AgeIdentity) -> Cipher {
        let mut cipher = Cipher::default();
        cipher.decrypt_with(vec![identity.clone()]);
        cipher
    }

    #[test]
    fn each_recipient_opens_a_block_and_nobody_else() {
        for post_quantum in [false, true] {
            let [one, two, other] = [(); 3].map(|()| generate(post_quantum));
            let writer = writer(&[&one.0, &two.0]).unwrap();
            let block = Bytes::from(writer.seal(b"record".to_vec(), b"").unwrap());
            assert_ne!(
                block[..6],
                writer.seal(b"record".to_vec(), b"").unwrap()[..6]
            );
            for identity in [&one.1, &two.1] {
                reader(identity)
                    .check_reader("b", writer.recipients())
                    .unwrap();
                assert_eq!(
                    reader(identity).open("f", block.clone(), b"").unwrap(),
                    "record"
                );
            }
            for cipher in [&reader(&other.1), &writer] {
                assert!(cipher.check_reader("b", writer.recipients()).is_err());
                let opened = cipher.open("f", block.clone(), b"");
                assert!(matches!(opened, Err(Error::Refused { .. })));
            }
        }
    }

    #[test]
    fn changed_or_shortened_block_is_damaged() {
        let (recipient, identity) = generate(false);
        let block = writer(&[&recipient])
            .unwrap()
            .seal(b"record".to_vec(), b"")
            .unwrap();
        let reader = reader(&identity);
        // In the ciphertext, the tag, the nonce, the encrypted key, and its length.
        for index in [0, 6, 22, 34, block.len() - 5, block.len() - 1] {
            let mut changed = block.clone();
            changed[index] ^= 1;
            for bytes in [changed, block[..index].to_vec()] {
                let opened = reader.open("f", bytes.into(), b"");
                assert!(matches!(opened, Err(Error::Damaged { .. })), "{index}");
            }
        }
    }

    #[test]
    fn block_beyond_the_limit_of_a_key_gets_a_new_key() {
        let (recipient, identity) = generate(false);
        let writer = writer(&[&recipient]).unwrap();
        writer.sealer.as_ref().unwrap().current.lock().blocks = BLOCKS_MAX - 2;
        let [one, last, next] = [(); 3].map(|()| {
            let block = writer.seal(b"record".to_vec(), b"place").unwrap();
            let opened = reader(&identity).open("f", block.clone().into(), b"place");
            assert_eq!(opened.unwrap(), "record");
            parts(&block).unwrap().2.to_vec()
        });
        assert!(one == last && last != next);
    }

    #[test]
    fn writer_needs_exactly_the_recipients_of_the_backup() {
        let [(one, _), (two, _)] = [(); 2].map(|()| generate(false));
        let both = writer(&[&one, &two]).unwrap();
        let check = |cipher: &Cipher| cipher.check_writer("b", both.recipients());
        check(&writer(&[&two, &one, &two]).unwrap()).unwrap();
        assert!(check(&writer(&[&one]).unwrap()).is_err());
        assert!(check(&Cipher::default()).is_err());
        assert!(both.check_writer("b", &[]).is_err());
        let mixed = writer(&[&one, &generate(true).0]).unwrap_err();
        assert!(mixed.to_string().contains("cannot be mixed"));
    }

    #[test]
    fn recipients_and_remembered_keys_are_bounded() {
        let (recipient, identity) = generate(false);
        let named = |count: usize| -> Vec<AgeRecipient> {
            let labels = (0..count).map(|number| number.to_string());
            labels
                .map(|label| AgeRecipient {
                    label,
                    ..recipient.clone()
                })
                .collect()
        };
        Cipher::default()
            .encrypt_for(named(RECIPIENTS_MAX))
            .unwrap();
        assert!(
            Cipher::default()
                .encrypt_for(named(RECIPIENTS_MAX + 1))
                .is_err()
        );

        let reader = reader(&identity);
        let remembered = &reader.opener.as_ref().unwrap().remembered;
        let key = Arc::new(key_of(&[0; KEY_LEN]).unwrap());
        let full = (0..REMEMBERED_MAX).map(|length| (vec![0; length], Arc::clone(&key)));
        remembered.lock().extend(full);
        let block = writer(&[&recipient])
            .unwrap()
            .seal(Vec::new(), b"")
            .unwrap();
        reader.open("f", block.into(), b"").unwrap();
        assert_eq!(remembered.lock().len(), 1);
    }
}
