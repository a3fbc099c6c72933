//! Encryption with age, to its hybrid post-quantum recipients.
//!
//! Nodes and managers have only the public key, so none of them can read a backup.

use std::io::{self, BufReader, Read, Write};
use std::sync::Arc;

use age::secrecy::ExposeSecret;
use age::stream::StreamWriter;
use age::{DecryptError, pq};
use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Result, SecretFormat};
use zeroize::Zeroizing;

/// The key that objects are encrypted to.
#[derive(Clone)]
pub struct PublicKey(Arc<pq::Recipient>);

/// The key that decrypts objects. Only the administrator's client sees it.
#[derive(Clone)]
pub struct SecretKey(Arc<pq::Identity>);

/// Encrypts one object, piece by piece.
pub struct Encryptor {
    writer: StreamWriter<Output>,
    output: Output,
}

/// The ciphertext that has not been taken yet.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl PublicKey {
    /// Parses a public key. The error does not repeat the text, which could be a secret key.
    pub fn parse(text: &str) -> Result<Self> {
        let text = first_entry(text);
        let key = text.parse::<pq::Recipient>().map_err(|_| {
            let message = match text.starts_with(SecretFormat::BACKUP_KEY.prefix) {
                true => "the recipient is a secret key; the swarm must get only the public key",
                false => "the recipient is not a public key of the form `age1pq1...`",
            };
            Error::invalid(message).hint("`skep backup keygen -o FILE` prints a public key")
        })?;
        Ok(Self(Arc::new(key)))
    }

    /// Starts to encrypt an object.
    pub fn encryptor(&self) -> Result<Encryptor> {
        let recipient: &dyn age::Recipient = &*self.0;
        let encryptor = age::Encryptor::with_recipients(std::iter::once(recipient));
        let output = Output::default();
        let writer = encryptor.map_err(not_encrypted)?.wrap_output(output.clone());
        Ok(Encryptor { writer: writer.map_err(not_encrypted)?, output })
    }
}

impl std::fmt::Display for PublicKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl SecretKey {
    /// The message for an object that is encrypted to another key.
    pub const WRONG: &'static str = "the key cannot decrypt this backup";

    /// Creates a key.
    pub fn generate() -> Self {
        Self(Arc::new(pq::Identity::generate()))
    }

    /// Parses a key file in age's format. The error does not repeat the text.
    pub fn parse(text: &str) -> Result<Self> {
        let key = first_entry(text).parse::<pq::Identity>().map_err(|_| {
            Error::invalid("it has no secret key of the form `AGE-SECRET-KEY-PQ-1...`")
                .hint("use the file that `skep backup keygen` wrote")
        })?;
        Ok(Self(Arc::new(key)))
    }

    /// The content of a key file in age's format.
    pub fn to_file(&self) -> Zeroizing<String> {
        let comment = format!("# public key: {}\n", self.public());
        let secret = pq::Identity::to_string(&self.0);
        let secret: &str = secret.expose_secret();
        Zeroizing::new([comment.as_str(), secret, "\n"].concat())
    }

    /// The matching public key.
    pub fn public(&self) -> PublicKey {
        PublicKey(Arc::new(self.0.to_public()))
    }

    /// Reads an object's header, and returns its plaintext. The reader fails where the object is
    /// damaged or truncated. Another key gives [`ErrorKind::PermissionDenied`].
    pub fn decrypt(&self, object: Box<dyn Read + Send>) -> Result<Box<dyn Read + Send>> {
        let identity: &dyn age::Identity = &*self.0;
        let opened = age::Decryptor::new_buffered(BufReader::new(object))
            .and_then(|decryptor| decryptor.decrypt(std::iter::once(identity)));
        match opened {
            Ok(reader) => Ok(Box::new(reader)),
            Err(DecryptError::NoMatchingKeys) => {
                Err(Error::new(ErrorKind::PermissionDenied, Self::WRONG)
                    .hint("use the key file whose public key was given to `skep backup enable`"))
            }
            Err(DecryptError::Io(error)) if error.kind() != io::ErrorKind::UnexpectedEof => {
                Err(Error::new(ErrorKind::Unavailable, error.to_string()))
            }
            Err(_) => {
                Err(Error::new(ErrorKind::FailedPrecondition, "its header is damaged or truncated"))
            }
        }
    }
}

impl Encryptor {
    /// Adds plaintext, and returns the ciphertext that is complete so far.
    pub fn push(&mut self, plaintext: &[u8]) -> Result<Vec<u8>> {
        self.writer.write_all(plaintext).map_err(not_encrypted)?;
        Ok(self.output.take())
    }

    /// Returns the rest of the ciphertext.
    pub fn finish(self) -> Result<Vec<u8>> {
        Ok(self.writer.finish().map_err(not_encrypted)?.take())
    }
}

impl Output {
    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl Write for Output {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The first line that is neither empty nor a comment.
fn first_entry(text: &str) -> &str {
    let mut lines = text.lines().map(str::trim);
    lines.find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default()
}

fn not_encrypted(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("cannot encrypt the backup: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(key: &SecretKey, object: &[u8]) -> std::result::Result<Vec<u8>, String> {
        let object = Box::new(io::Cursor::new(object.to_vec()));
        let mut reader = key.decrypt(object).map_err(|error| error.message)?;
        let mut plaintext = Vec::new();
        reader.read_to_end(&mut plaintext).map_err(|error| error.to_string())?;
        Ok(plaintext)
    }

    #[test]
    fn only_the_secret_key_reads_an_object_and_only_a_complete_one() {
        let key = SecretKey::parse(&SecretKey::generate().to_file()).unwrap();
        let mut encryptor =
            PublicKey::parse(&key.public().to_string()).unwrap().encryptor().unwrap();
        let plaintext = vec![7; 200_000];
        let mut object = Vec::new();
        plaintext.chunks(9000).for_each(|piece| object.extend(encryptor.push(piece).unwrap()));
        let unfinished = object.clone();
        object.extend(encryptor.finish().unwrap());

        let found = [&*String::from_utf8_lossy(&object), &key.to_file()].map(SecretFormat::find);
        assert_eq!(found, [SecretFormat::BACKUP_OBJECT, SecretFormat::BACKUP_KEY].map(Some));
        assert!(!object.windows(16).any(|window| window == [7; 16]));
        assert_eq!(read(&key, &object), Ok(plaintext));
        let other = read(&SecretKey::generate(), &object);
        assert_eq!(other, Err("the key cannot decrypt this backup".to_owned()));
        assert!(read(&key, &unfinished).is_err() && read(&key, &object[..100]).is_err());
        object[100_000] ^= 1;
        assert!(read(&key, &object).is_err());
    }

    #[test]
    fn a_secret_key_is_refused_as_a_recipient_and_not_repeated() {
        let file = SecretKey::generate().to_file();
        let error = PublicKey::parse(&file).map(drop).unwrap_err();
        assert!(error.message.contains("is a secret key") && !error.message.contains("AGE-"));
        assert!(PublicKey::parse("age1xyz").is_err() && SecretKey::parse("# empty").is_err());
    }
}
