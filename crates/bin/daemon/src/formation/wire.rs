//! One request and one response on a TCP connection, encrypted with a key from the shared secret.
//!
//! A message is its length as 16 bits, a random 96-bit nonce, and JSON sealed with ChaCha20-Poly1305 (RFC
//! 8439). A response has the request's nonce as associated data, so it cannot be replayed. A replayed request
//! is harmless, because all requests are idempotent.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SystemRandom, generate};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The associated data of a request.
pub const REQUEST: &[u8] = b"request";

/// The key that all machines with the secret share.
pub struct Key(LessSafeKey);

fn failed(_: ring::error::Unspecified) -> io::Error {
    io::Error::other("a cryptographic operation failed")
}

/// Returns random bytes.
pub fn random() -> io::Result<[u8; 32]> {
    generate(&SystemRandom::new()).map(|bytes| bytes.expose()).map_err(failed)
}

impl Key {
    pub fn new(secret: &str) -> io::Result<Self> {
        let root = Salt::new(HKDF_SHA256, b"gantry cluster formation 1").extract(secret.as_bytes());
        Ok(Self(LessSafeKey::new(root.expand(&[], &CHACHA20_POLY1305).map_err(failed)?.into())))
    }

    /// Sends a message, and returns its nonce.
    pub async fn send(
        &self,
        stream: &mut (impl AsyncWrite + Unpin),
        aad: &[u8],
        message: &(impl Serialize + Sync),
    ) -> io::Result<Vec<u8>> {
        let (nonce, mut body) = (random()?[..NONCE_LEN].to_vec(), serde_json::to_vec(message)?);
        let unique = Nonce::try_assume_unique_for_key(&nonce).map_err(failed)?;
        self.0.seal_in_place_append_tag(unique, Aad::from(aad), &mut body).map_err(failed)?;
        let length = u16::try_from(body.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes()[..], &nonce, &body].concat()).await?;
        Ok(nonce)
    }

    /// Receives a message, and returns it with its nonce.
    pub async fn receive<T: DeserializeOwned>(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        aad: &[u8],
    ) -> io::Result<(T, [u8; NONCE_LEN])> {
        let (mut nonce, mut body) = ([0; NONCE_LEN], vec![0; stream.read_u16().await?.into()]);
        stream.read_exact(&mut nonce).await?;
        stream.read_exact(&mut body).await?;
        let opened = self.0.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(aad), &mut body);
        let plain = opened.map_err(|_| io::Error::other("the peer has another cluster secret"))?;
        Ok((serde_json::from_slice(plain)?, nonce))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_needs_the_secret_and_its_own_request() {
        let (key, mut sent) = (Key::new("one").unwrap(), Vec::new());
        key.send(&mut sent, b"nonce", &"token").await.unwrap();
        assert!(!String::from_utf8_lossy(&sent).contains("token"));
        assert_eq!(key.receive::<String>(&mut &sent[..], b"nonce").await.unwrap().0, "token");
        assert!(key.receive::<String>(&mut &sent[..], b"other").await.is_err());
        assert!(Key::new("two").unwrap().receive::<String>(&mut &sent[..], b"nonce").await.is_err());
    }
}
