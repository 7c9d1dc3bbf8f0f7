//! The connection phase with a client. The proxy only obtains the password, and the server judges it.
//!
//! A scramble is valid for one challenge, and a new primary with a cold cache demands the password itself. The proxy
//! therefore requests the full authentication of `caching_sha2_password`, unless it [remembers](crate::passwords) the password.

use bloodraven_mysql_protocol::CapabilityFlags as Flags;
use bloodraven_mysql_protocol::login::{CACHING_SHA2, Greeting, Login, Nonce, TLS_REQUEST_BYTES, encode_auth_switch};
use bloodraven_types::tls::TlsMode;
use tokio::time::Instant;

use crate::error::{ACCESS_DENIED, BAD_HANDSHAKE, Error, SECURE_TRANSPORT_REQUIRED, UNSUPPORTED_AUTH};
use crate::mutex::lock;
use crate::passwords::Recall;
use crate::rsa::Secret;
use crate::shared::Shared;
use crate::upstream::{Credentials, FAST_AUTHENTICATION, FULL_AUTHENTICATION, MORE_DATA, REQUEST_PUBLIC_KEY};
use crate::wire::Wire;

/// The limit on packets until the server has accepted the client.
pub(crate) const MAX_LOGIN_BYTES: usize = 32 * 1024;
/// The connection attribute with the connection ID that the client knows.
pub(crate) const ID_ATTRIBUTE: &str = "proxy_connection_id";

/// Every capability up to `CLIENT_DEPRECATE_EOF`, except compression. The later ones change the layout of packets.
const SUPPORTED: Flags =
    Flags::from_bits_truncate((Flags::CLIENT_DEPRECATE_EOF.bits() << 1) - 1).difference(Flags::CLIENT_COMPRESS);

/// Greets a client as `server` would, and reads its credentials.
pub(crate) async fn accept(
    shared: &Shared,
    client: &mut Wire,
    id: u32,
    server: Greeting,
) -> Result<Credentials, Error> {
    let greeting = Greeting {
        connection_id: id,
        nonce: random_nonce()?,
        capabilities: server.capabilities & SUPPORTED | Flags::CLIENT_SSL,
        ..server
    };
    client.send(&greeting.encode()).await?;
    let mut packet = Secret::new(client.read_frame_unbuffered().await?);
    let is_encrypted = packet.len() == TLS_REQUEST_BYTES;
    if is_encrypted {
        let acceptor = lock(&shared.tls).acceptor.clone();
        client.start_tls(|stream| acceptor.accept(stream)).await?;
        packet = Secret::new(client.read_packet().await?);
    }
    let mut login = Login::parse(&packet).map_err(|error| BAD_HANDSHAKE.with(error))?;
    let tls = &shared.options.tls;
    if !is_encrypted && tls.server_mode != TlsMode::Disabled && !tls.allow_unencrypted_clients {
        let message = "connect with TLS, or set proxy.allow-unencrypted-clients";
        return Err(SECURE_TRANSPORT_REQUIRED.with(message).into());
    }
    // mysqlnd and Connector/Python compress even if the greeting does not offer it, and both sides would then hang.
    if login.capabilities.contains(Flags::CLIENT_COMPRESS) {
        return Err(BAD_HANDSHAKE
            .with("compression is not supported; disable it in the driver")
            .into());
    }
    login.capabilities &= greeting.capabilities;
    login.capabilities.set(Flags::CLIENT_SSL, is_encrypted);
    read_credentials(shared, client, id, login, &greeting.nonce).await
}

/// Reads the credentials that follow a `COM_CHANGE_USER` packet.
pub(crate) async fn change_user(
    shared: &Shared,
    client: &mut Wire,
    id: u32,
    login: Login,
) -> Result<Credentials, Error> {
    read_credentials(shared, client, id, login, &random_nonce()?).await
}

async fn read_credentials(
    shared: &Shared,
    client: &mut Wire,
    id: u32,
    mut login: Login,
    nonce: &Nonce,
) -> Result<Credentials, Error> {
    if !login.capabilities.contains(Flags::CLIENT_PLUGIN_AUTH) {
        return Err(UNSUPPORTED_AUTH
            .with("the client must support caching_sha2_password")
            .into());
    }
    let mut scramble = Secret::new(std::mem::take(&mut login.scramble));
    if login.plugin != CACHING_SHA2 {
        client.send(&encode_auth_switch(nonce)).await?;
        scramble = Secret::new(client.read_packet().await?);
    }
    let recall = if matches!(scramble.as_slice(), [] | [0]) {
        None
    } else {
        Some(shared.passwords.recall(&login.user, nonce, &scramble, Instant::now()))
    };
    let (password, mismatch) = match recall {
        None => (Secret::default(), None),
        Some(Recall::Proven(password)) => {
            // Sent together with the server's verdict.
            client.queue_frame(&[MORE_DATA, FAST_AUTHENTICATION]);
            (password, None)
        }
        Some(Recall::Unknown(mismatch)) => {
            let is_encrypted = login.capabilities.contains(Flags::CLIENT_SSL);
            (request_password(shared, client, is_encrypted, nonce).await?, mismatch)
        }
    };
    client.wipe();
    login.prepend_attribute(ID_ATTRIBUTE, &id.to_string());
    Ok(Credentials {
        login,
        password,
        mismatch,
    })
}

async fn request_password(
    shared: &Shared,
    client: &mut Wire,
    is_encrypted: bool,
    nonce: &Nonce,
) -> Result<Secret, Error> {
    client.send(&[MORE_DATA, FULL_AUTHENTICATION]).await?;
    let mut password = Secret::new(client.read_packet().await?);
    if !is_encrypted {
        if *password == [REQUEST_PUBLIC_KEY] {
            client
                .send(&[&[MORE_DATA], shared.rsa.public_pem.as_bytes()].concat())
                .await?;
            password = Secret::new(client.read_packet().await?);
        }
        password = shared.rsa.decrypt(&password, nonce).ok_or_else(|| {
            ACCESS_DENIED.with("cannot decrypt the password; use TLS, or let the driver request the public key")
        })?;
    }
    password.pop_if(|last| *last == 0);
    Ok(password)
}

/// Printable characters, because some drivers treat the challenge as a string.
fn random_nonce() -> Result<Nonce, Error> {
    let mut nonce = Nonce::default();
    aws_lc_rs::rand::fill(&mut nonce).map_err(|_| std::io::Error::other("no random numbers"))?;
    Ok(nonce.map(|byte| b'0' + byte % 64))
}
