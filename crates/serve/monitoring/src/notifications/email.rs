//! Email over SMTP.

use super::error::DeliveryError;
use super::text::{Sender, Text};
use gantry_http_client::{Config, is_loopback};
use gantry_planner::notification::Message;
use http::Uri;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::extension::ClientId;

/// The maximum size of the body, in bytes.
const MAX_LEN: usize = 64 << 10;
/// The ports for message submission, with STARTTLS and with implicit TLS (RFC 8314).
const STARTTLS_PORT: u16 = 587;
const TLS_PORT: u16 = 465;

/// Sends a message. It uses STARTTLS if the server offers that, and never sends a password without TLS.
pub async fn send(
    message: &Message,
    password: &str,
    sender: Sender<'_>,
    config: &Config,
) -> Result<(), DeliveryError> {
    let (channel, email) = (&message.channel, compose(message, sender)?);
    let url: Uri = channel.url.parse().map_err(|_| DeliveryError::Invalid("SMTP URL"))?;
    let is_implicit = url.scheme_str() == Some("smtps");
    let host = url.host().unwrap_or_default();
    let port = url.port_u16().unwrap_or(if is_implicit { TLS_PORT } else { STARTTLS_PORT });
    let (server, host) = (format!("{host}:{port}"), host.trim_matches(['[', ']']));
    let failed = |step| {
        let host = server.clone();
        move |cause| DeliveryError::Smtp { step, host, cause }
    };
    let stream = gantry_http_client::connect(host, port, config).await;
    let stream = stream.map_err(|error| DeliveryError::Connect(server.clone(), error))?;
    let hello = stream.local_addr().map_or_else(
        |_| ClientId::default(),
        |it| match it.ip() {
            std::net::IpAddr::V4(address) => ClientId::Ipv4(address),
            std::net::IpAddr::V6(address) => ClientId::Ipv6(address),
        },
    );
    let tls = || tls(host, &server, config);
    let connection = if is_implicit {
        // lettre cannot start TLS on an existing stream. Its address has been checked.
        let address =
            stream.peer_addr().map_err(|error| DeliveryError::Broken(server.clone(), error.into()))?;
        drop(stream);
        AsyncSmtpConnection::connect_tokio1(address, None, &hello, Some(tls()?), None).await
    } else {
        AsyncSmtpConnection::connect_with_transport(Box::new(stream), &hello).await
    };
    let mut connection = connection.map_err(failed("start a session"))?;
    if connection.can_starttls() {
        connection.starttls(tls()?, &hello).await.map_err(failed("start TLS"))?;
    }
    if !password.is_empty() {
        if !connection.is_encrypted() {
            return Err(DeliveryError::NoTls(server));
        }
        let credentials = Credentials::new(channel.username.clone(), password.to_owned());
        connection
            .auth(&[Mechanism::Plain, Mechanism::Login], &credentials)
            .await
            .map_err(failed("log in"))?;
    }
    connection.send(email.envelope(), &email.formatted()).await.map_err(failed("send the email"))?;
    // The server has accepted the email, so nothing that follows may cause a second one.
    gantry_task::spawn(tokio::time::timeout(config.timeouts.connect, async move {
        drop(connection.quit().await)
    }));
    Ok(())
}

/// Trusts the system's CAs, and those in `certs.d/HOST:PORT`.
fn tls(host: &str, server: &str, config: &Config) -> Result<TlsParameters, DeliveryError> {
    let authorities = gantry_http_client::tls::authorities(&config.cert_dirs, server);
    let authorities = authorities.map_err(|error| DeliveryError::Trust(server.to_owned(), error))?;
    // A mail server on the same machine usually has a self-signed certificate. HTTPS has the same exception.
    let is_unverified = authorities.is_empty() && is_loopback(server);
    let builder = TlsParameters::builder(host.to_owned()).dangerous_accept_invalid_certs(is_unverified);
    let builder = authorities.iter().try_fold(builder, |builder, it| {
        Certificate::from_der(it.to_vec()).map(|it| builder.add_root_certificate(it))
    });
    let built = builder.and_then(|builder| builder.build_rustls());
    built.map_err(|cause| DeliveryError::Smtp { step: "set up TLS", host: server.to_owned(), cause })
}

fn compose(message: &Message, sender: Sender<'_>) -> Result<lettre::Message, DeliveryError> {
    let mailbox = |text: &String| text.parse::<Mailbox>().map_err(|_| DeliveryError::Address(text.clone()));
    let (from, Text { title, body, .. }) =
        (mailbox(&message.channel.from)?, Text::new(message, sender, MAX_LEN));
    // Some providers reject an email without an ID.
    let id = format!(
        "<{}.{}@{}>",
        jiff::Timestamp::now().as_nanosecond(),
        message.metadata.id,
        from.email.domain()
    );
    // RFC 3834: prevents automatic replies.
    let automatic =
        HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
    let mut email =
        lettre::Message::builder().from(from).subject(title).message_id(Some(id)).raw_header(automatic);
    for recipient in &message.channel.to {
        email = email.to(mailbox(recipient)?);
    }
    email.header(ContentType::TEXT_PLAIN).body(body).map_err(DeliveryError::Compose)
}
