//! Encrypts to public age keys (recipients), and decrypts with private ones (identities).

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::str::FromStr;

use age::{DecryptError, Decryptor, Encryptor, IdentityFile};

use crate::error::FileError;
use crate::settings::SettingsError;
use crate::settings::read_small_file;

/// A post-quantum key has about 2,000 characters. This is the length of a classic one.
const RECIPIENT_NAME_CHARACTERS: usize = 62;

/// A private key.
type Identity = Box<dyn age::Identity + Send + Sync>;

/// A public key.
struct Recipient {
    name: String,
    key: Box<dyn age::Recipient + Send + Sync>,
}

/// The keys with which an archive is written or read. The default has none.
#[derive(Default)]
pub struct Keys {
    recipients: Vec<Recipient>,
    identities: Vec<Identity>,
}

impl Keys {
    /// Parses public keys.
    ///
    /// # Errors
    /// A key is invalid, or the keys cannot be combined.
    pub fn for_writing(recipients: &[String]) -> Result<Keys, SettingsError> {
        let recipients = recipients.iter().map(|text| parse_recipient(text.trim()));
        let keys = Keys { recipients: recipients.collect::<Result<_, _>>()?, ..Keys::default() };
        if keys.encrypts() && keys.encrypt(&[], &mut Vec::new()).is_err() {
            return Err(SettingsError::new("--recipient has both classic and post-quantum keys")
                .detail("age refuses that, because the classic key would weaken the other")
                .hint("use only keys that start with age1pq1, or only the others"));
        }
        Ok(keys)
    }

    /// Reads files of private keys.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub fn for_reading(files: &[PathBuf]) -> Result<Keys, SettingsError> {
        let mut keys = Keys::default();
        for path in files {
            if path.to_string_lossy().starts_with("AGE-SECRET-KEY-") {
                return Err(SettingsError::new("--identity takes a file, not the key itself"));
            }
            let text = read_small_file(path).map_err(SettingsError::new)?;
            keys.identities.extend(parse_identities(&text).map_err(|problem| {
                SettingsError::new(format!("{} is not a file of private age keys", path.display()))
                    .detail(problem)
                    .hint("use the file that age-keygen wrote; its keys start with AGE-SECRET-KEY-")
            })?);
        }
        Ok(keys)
    }

    pub(crate) fn encrypts(&self) -> bool {
        !self.recipients.is_empty()
    }

    pub(crate) fn decrypts(&self) -> bool {
        !self.identities.is_empty()
    }

    pub(crate) fn recipient_names(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.recipients.iter().map(|it| it.name.clone()));
        names.sort();
        names
    }

    pub(crate) fn encrypt(&self, plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        let recipients = self.recipients.iter().map(|it| &*it.key as _);
        let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
        let mut writer = encryptor.wrap_output(out)?;
        writer.write_all(plain)?;
        writer.finish().map(drop)
    }

    pub(crate) fn decrypt(&self, body: &[u8], location: &str) -> Result<Vec<u8>, FileError> {
        if !self.decrypts() {
            return Err(FileError::NoKey(location.to_owned()));
        }
        let damaged = |why: String| FileError::Damaged(location.to_owned(), why);
        let identities = self.identities.iter().map(|it| &**it as _);
        let mut reader = match Decryptor::new_buffered(body).and_then(|it| it.decrypt(identities)) {
            Ok(reader) => reader,
            Err(DecryptError::NoMatchingKeys) => {
                return Err(FileError::WrongKey(location.to_owned()));
            }
            Err(error) => return Err(damaged(error.to_string())),
        };
        let mut plain = Vec::with_capacity(body.len());
        reader.read_to_end(&mut plain).map_err(|error| damaged(error.to_string()))?;
        Ok(plain)
    }
}

/// The error does not repeat a line, which may be most of a private key.
fn parse_identities(text: &str) -> Result<Vec<Identity>, String> {
    let mut identities = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        let file = IdentityFile::from_buffer(line.as_bytes()).ok();
        let problem = match line {
            _ if line.starts_with("age1") => "is a public key",
            _ if line.starts_with("AGE-SECRET-KEY-") => "is a truncated or mistyped private key",
            _ if line.starts_with("AGE-PLUGIN-") => "needs a plugin, which kvctl does not support",
            _ if line.contains("age-encryption.org") || line.contains("AGE ENCRYPTED FILE") => {
                "begins an encrypted file; decrypt it with `age --decrypt`"
            }
            _ => "is neither a key nor a comment",
        };
        let found = file.and_then(|it| it.into_identities().ok());
        identities.extend(found.ok_or_else(|| format!("line {number} {problem}"))?);
    }
    if identities.is_empty() { Err("it has no key".to_owned()) } else { Ok(identities) }
}

/// The error does not repeat the text, which may be a private key.
#[expect(deprecated, reason = "most existing keys of age are classic ones")]
fn parse_recipient(text: &str) -> Result<Recipient, SettingsError> {
    let classic = age::x25519::Recipient::from_str(text).map(|it| Box::new(it) as _);
    let key =
        classic.ok().or_else(|| Some(Box::new(text.parse::<age::pq::Recipient>().ok()?) as _));
    let key = key.ok_or_else(|| {
        SettingsError::new("--recipient is not a public age key, which starts with age1")
            .hint("print the public key of a key file: age-keygen -y FILE")
    })?;
    Ok(Recipient { name: text.chars().take(RECIPIENT_NAME_CHARACTERS).collect(), key })
}

#[cfg(test)]
mod tests {
    use super::Keys;

    #[test]
    fn classic_and_post_quantum_recipients_are_refused_together() {
        let classic = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj".to_owned();
        let post_quantum = age::pq::Identity::generate().to_public().to_string();
        assert!(Keys::for_writing(std::slice::from_ref(&post_quantum)).is_ok());
        let failure = Keys::for_writing(&[classic, post_quantum]).err().unwrap();
        assert!(failure.to_string().contains("both classic and post-quantum"), "{failure}");
    }
}
